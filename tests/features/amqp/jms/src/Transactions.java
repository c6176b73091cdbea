import jakarta.jms.*;
import java.util.Arrays;

/** Local transactions. */
final class Transactions extends Fixture {
    private Session transacted() throws JMSException {
        return session(Session.SESSION_TRANSACTED);
    }

    public void oneQueue() throws Exception {
        sendsAtCommit(queue());
    }

    public void twoQueues() throws Exception {
        sendsAtCommit(queue("a"), queue("b"));
    }

    public void queueAndTopic() throws Exception {
        sendsAtCommit(queue(), topic());
    }

    private void sendsAtCommit(Destination... destinations) throws Exception {
        Session reader = session();
        MessageConsumer[] consumers = new MessageConsumer[destinations.length];
        Session session = transacted();
        for (int i = 0; i < destinations.length; i++) {
            consumers[i] = reader.createConsumer(destinations[i]);
            send(session, destinations[i], "rolled back");
        }
        session.rollback();
        for (int round = 0; round < 3; round++) {
            String[] bodies = numbers(round * 3, round * 3 + 3);
            for (int i = 0; i < destinations.length; i++) {
                send(session, destinations[i], bodies);
                // An open transaction shows nothing, and holds up no other sender.
                expectEnd(consumers[i], destinations[i]);
            }
            session.commit();
            for (MessageConsumer consumer : consumers) {
                receiveDelivery(1, consumer, bodies);
            }
        }
    }

    public void anonymousProducer() throws Exception {
        Session session = transacted();
        MessageProducer producer = session.createProducer(null);
        producer.send(queue("a"), text("rolled back"));
        session.rollback();
        producer.send(queue("a"), text("a"));
        producer.send(queue("b"), text("b"));
        session.commit();
        expectQueue(queue("a"), "a");
        expectQueue(queue("b"), "b");
    }

    public void empty() throws Exception {
        Session session = transacted();
        session.commit();
        session.rollback();
        send(session, queue(), "after");
        session.commit();
        expectQueue(queue(), "after");
    }

    public void consumeAndSend() throws Exception {
        send(queue("in"), "0", "1");
        try (Session session = transacted()) {
            MessageConsumer consumer = session.createConsumer(queue("in"));
            receiveDelivery(1, consumer, "0");
            send(session, queue("out"), "rolled back");
            session.rollback();
            receiveDelivery(2, consumer, "0");
            send(session, queue("out"), "result 0");
            session.commit();
            receiveDelivery(1, consumer, "1");
            send(session, queue("out"), "result 1");
            session.commit();
        }
        expectQueue(queue("in"));
        expectQueue(queue("out"), "result 0", "result 1");
    }

    public void orderAfterRollback() throws Exception {
        keepsOrder(queue());
    }

    public void orderAfterRollbackTopic() throws Exception {
        keepsOrder(topic());
    }

    private void keepsOrder(Destination destination) throws Exception {
        Session session = transacted();
        MessageConsumer consumer = session.createConsumer(destination);
        send(destination, numbers(0, 20));
        receiveDelivery(1, consumer, numbers(0, 5));
        session.rollback();
        receiveDelivery(2, consumer, numbers(0, 5));
        receiveDelivery(1, consumer, numbers(5, 20));
        session.commit();
        expectEnd(consumer, destination);
    }

    public void repeatedRollback() throws Exception {
        send(queue(), "job");
        Session session = transacted();
        MessageConsumer consumer = session.createConsumer(queue());
        for (int count = 1; count <= 2; count++) {
            receiveDelivery(count, consumer, "job");
            session.rollback();
        }
        receiveDelivery(3, consumer, "job");
        session.commit();
        session.close();
        expectQueue(queue());
    }

    public void closeRollsBack() throws Exception {
        send(queue("in"), "job");
        try (Connection connection = connect()) {
            Session session = connection.createSession(Session.SESSION_TRANSACTED);
            receive(session.createConsumer(queue("in")), "job");
            send(session, queue("out"), "rolled back");
        }
        receiveDelivery(2, session().createConsumer(queue("in")), "job");
        expectQueue(queue("out"));
    }

    public void commitAfterConsumerClose() throws Exception {
        send(queue(), numbers(0, 4));
        Session session = transacted();
        try (MessageConsumer consumer = session.createConsumer(queue())) {
            receive(consumer, "0", "1");
        }
        session.commit();
        expectQueue(queue(), "2", "3");
    }

    public void twoSessions() throws Exception {
        Connection connection = connect();
        Session kept = connection.createSession(Session.SESSION_TRANSACTED);
        Session dropped = connection.createSession(Session.SESSION_TRANSACTED);
        send(dropped, queue(), "dropped");
        send(kept, queue(), "kept");
        kept.commit();
        dropped.rollback();
        expectQueue(queue(), "kept");
    }

    public void manyReceives() throws Exception {
        commitsWhole(numbers(0, 3000));
    }

    /** 4 MB in total, which is more than one record batch. */
    public void large() throws Exception {
        commitsWhole(Arrays.stream(numbers(0, 80)).map(n -> n + "x".repeat(50_000)).toArray(String[]::new));
    }

    private void commitsWhole(String[] bodies) throws Exception {
        try (Session session = transacted()) {
            send(session, queue(), bodies);
            session.rollback();
            send(session, queue(), bodies);
            session.commit();
            receiveDelivery(1, session.createConsumer(queue()), bodies);
            session.commit();
        }
        expectQueue(queue());
    }
}
