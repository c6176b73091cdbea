import jakarta.jms.*;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;

/** Connections, credit and the ways to send. */
final class Links extends Fixture {
    public void duplicateClientId() throws Exception {
        Connection first = connectAs("client");
        Connection second = closeLater(factory().createConnection());
        refused("a client id in use", InvalidClientIDException.class, () -> second.setClientID(name("client")));
        send(first.createSession(), queue(), "from the holder");
        first.close();
        receive(connectAs("client").createSession().createConsumer(queue()), "from the holder");
    }

    public void receiveNoWait() throws Exception {
        receivesAtOnce(session().createConsumer(queue()), queue());
    }

    public void receiveNoWaitTopic() throws Exception {
        receivesAtOnce(session().createConsumer(topic()), topic());
    }

    public void receiveNoWaitWithoutPrefetch() throws Exception {
        receivesAtOnce(session(NO_PREFETCH).createConsumer(queue()), queue());
    }

    private void receivesAtOnce(MessageConsumer consumer, Destination destination) throws Exception {
        MessageProducer producer = sending().createProducer(destination);
        for (String body : numbers(0, 20)) {
            expectNothing(consumer);
            producer.send(text(body));
            expect("receiveNoWait after a send", body(consumer.receiveNoWait()), body);
        }
    }

    public void receiveNoWaitNewConsumer() throws Exception {
        Session session = session();
        for (String body : numbers(0, 10)) {
            send(queue(), body);
            try (MessageConsumer consumer = session.createConsumer(queue())) {
                expect("receiveNoWait of a new consumer", body(consumer.receiveNoWait()), body);
            }
        }
    }

    public void prefetchZero() throws Exception {
        List<MessageConsumer> consumers =
                List.of(session(NO_PREFETCH).createConsumer(queue()), session(NO_PREFETCH).createConsumer(queue()));
        // A receive that times out must leave no credit behind.
        expect("a message of an empty queue", consumers.get(1).receive(100), null);
        send(queue(), numbers(0, 10));
        for (int i = 0; i < 10; i++) {
            receiveDelivery(1, consumers.get(i % 2), Integer.toString(i));
        }
        expectEnd(consumers.get(0), queue());
    }

    public void competingConsumers() throws Exception {
        BlockingQueue<String> seen = new LinkedBlockingQueue<>();
        for (int i = 0; i < 3; i++) {
            listen(session("jms.prefetchPolicy.all=5").createConsumer(queue()), message -> seen.add(body(message)));
        }
        send(queue(), numbers(0, 100));
        expectAnyOrder("messages", take(seen, 100), numbers(0, 100));
    }

    public void topicSubscribers() throws Exception {
        MessageConsumer early = session().createConsumer(topic());
        send(topic(), "0");
        MessageConsumer late = session().createConsumer(topic());
        send(topic(), "1", "2");
        receive(early, "0", "1", "2");
        receive(late, "1", "2");
    }

    public void noLocal() throws Exception {
        Connection connection = connect();
        MessageConsumer others = connection.createSession().createConsumer(topic(), null, true);
        MessageConsumer all = connection.createSession().createConsumer(topic());
        send(connection.createSession(), topic(), "local");
        send(topic(), "remote");
        receive(others, "remote");
        receive(all, "local", "remote");
    }

    public void anonymousProducer() throws Exception {
        MessageConsumer subscriber = session().createConsumer(topic());
        MessageProducer producer = sending().createProducer(null);
        for (String body : numbers(0, 3)) {
            producer.send(queue("a"), text("a" + body));
            producer.send(queue("b"), text("b" + body));
            producer.send(topic(), text(body));
        }
        expectQueue(queue("a"), "a0", "a1", "a2");
        expectQueue(queue("b"), "b0", "b1", "b2");
        expect("JMSDestination", receive(subscriber, numbers(0, 3)).get(0).getJMSDestination(), topic());
    }

    public void completionListener() throws Exception {
        BlockingQueue<Object> completed = new LinkedBlockingQueue<>();
        MessageProducer producer = sending().createProducer(queue());
        // More messages than a first grant of credit.
        String[] bodies = numbers(0, 2500);
        for (String body : bodies) {
            producer.send(text(body), new CompletionListener() {
                @Override
                public void onCompletion(Message message) {
                    completed.add(body);
                }

                @Override
                public void onException(Message message, Exception error) {
                    completed.add(error);
                }
            });
        }
        for (String body : bodies) {
            expect("completion", take(completed, 1).get(0), body);
        }
        expectQueue(queue(), bodies);
    }

    public void nonPersistent() throws Exception {
        sendsWithoutWaiting();
    }

    public void presettledSends() throws Exception {
        sendsWithoutWaiting("jms.presettlePolicy.presettleProducers=true");
    }

    private void sendsWithoutWaiting(String... options) throws Exception {
        MessageProducer producer = session(options).createProducer(queue());
        producer.setDeliveryMode(DeliveryMode.NON_PERSISTENT);
        for (String body : numbers(0, 2500)) {
            producer.send(text(body));
        }
        MessageConsumer consumer = session().createConsumer(queue());
        for (Message message : receive(consumer, numbers(0, 2500))) {
            expect("JMSDeliveryMode", message.getJMSDeliveryMode(), DeliveryMode.NON_PERSISTENT);
        }
        expectEnd(consumer, queue());
    }

    public void simplifiedApi() throws Exception {
        JMSContext context = closeLater(factory().createContext());
        context.createProducer().setProperty("kind", "other").send(queue(), "skipped");
        context.createProducer().setProperty("kind", "order").send(queue(), "wanted");
        JMSConsumer consumer = context.createConsumer(queue(), "kind = 'order'");
        expect("body", consumer.receiveBody(String.class, PATIENCE_MS), "wanted");
    }
}
