import jakarta.jms.*;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;

/** Acknowledgment modes, redelivery and the order after it. */
final class Acknowledgments extends Fixture {
    // Extensions of Qpid JMS.
    private static final int NO_ACKNOWLEDGE = 100;
    private static final int INDIVIDUAL_ACKNOWLEDGE = 101;

    public void auto() throws Exception {
        consumesAll(Session.AUTO_ACKNOWLEDGE);
    }

    public void dupsOk() throws Exception {
        consumesAll(Session.DUPS_OK_ACKNOWLEDGE);
    }

    public void presettled() throws Exception {
        consumesAll(NO_ACKNOWLEDGE);
    }

    private void consumesAll(int mode) throws Exception {
        send(queue(), numbers(0, 10));
        try (Session session = session(mode)) {
            receiveDelivery(1, session.createConsumer(queue()), numbers(0, 10));
        }
        expectQueue(queue());
    }

    public void client() throws Exception {
        send(queue(), numbers(0, 5));
        try (Session session = session(Session.CLIENT_ACKNOWLEDGE)) {
            MessageConsumer consumer = session.createConsumer(queue());
            // Any message acknowledges all that the session has consumed.
            receive(consumer, "0", "1", "2").get(0).acknowledge();
            receive(consumer, "3", "4");
        }
        MessageConsumer consumer = session().createConsumer(queue());
        receiveDelivery(2, consumer, "3", "4");
        expectEnd(consumer, queue());
    }

    public void clientAfterConsumerClose() throws Exception {
        send(queue(), numbers(0, 3));
        try (Session session = session(Session.CLIENT_ACKNOWLEDGE)) {
            MessageConsumer consumer = session.createConsumer(queue());
            Message first = receiveDelivery(1, consumer, "0");
            consumer.close();
            first.acknowledge();
        }
        expectQueue(queue(), "1", "2");
    }

    public void individual() throws Exception {
        send(queue(), numbers(0, 4));
        try (Session session = session(INDIVIDUAL_ACKNOWLEDGE)) {
            List<Message> messages = receive(session.createConsumer(queue()), numbers(0, 4));
            messages.get(3).acknowledge();
            messages.get(1).acknowledge();
        }
        expectQueue(queue(), "0", "2");
    }

    public void recover() throws Exception {
        recovers(queue());
    }

    public void recoverTopic() throws Exception {
        recovers(topic());
    }

    private void recovers(Destination destination) throws Exception {
        Session session = session(Session.CLIENT_ACKNOWLEDGE);
        MessageConsumer consumer = session.createConsumer(destination);
        send(destination, numbers(0, 5));
        receiveDelivery(1, consumer, "0").acknowledge();
        receiveDelivery(1, consumer, "1", "2");
        session.recover();
        receiveDelivery(2, consumer, "1", "2");
        receiveDelivery(1, consumer, "3", "4").acknowledge();
        session.recover();
        expectEnd(consumer, destination);
    }

    public void deliveryCountAcrossConnections() throws Exception {
        send(queue(), "job");
        for (int count = 1; count <= 3; count++) {
            try (Connection connection = connect()) {
                Session session = connection.createSession(Session.CLIENT_ACKNOWLEDGE);
                receiveDelivery(count, session.createConsumer(queue()), "job");
            }
        }
    }

    public void listenerException() throws Exception {
        BlockingQueue<Message> seen = new LinkedBlockingQueue<>();
        try (Session session = session()) {
            boolean[] failed = {false};
            session.createConsumer(queue()).setMessageListener(message -> {
                seen.add(message);
                if (!failed[0]) {
                    failed[0] = true;
                    throw new RuntimeException("the first attempt fails");
                }
            });
            send(queue(), "job");
            // Qpid JMS releases the message, which counts no delivery.
            expect("the second delivery", body(take(seen, 2).get(1)), "job");
        }
        expectQueue(queue());
    }

    public void orderAfterConsumerClose() throws Exception {
        send(queue(), numbers(0, 20));
        Session session = session();
        try (MessageConsumer first = session.createConsumer(queue())) {
            receive(first, numbers(0, 5));
        }
        MessageConsumer second = session.createConsumer(queue());
        receive(second, numbers(5, 20));
        expectEnd(second, queue());
    }

    public void orderAfterConnectionClose() throws Exception {
        send(queue(), numbers(0, 20));
        try (Connection connection = connect()) {
            receive(connection.createSession(Session.CLIENT_ACKNOWLEDGE).createConsumer(queue()), numbers(0, 5));
        }
        MessageConsumer consumer = session().createConsumer(queue());
        receiveDelivery(2, consumer, numbers(0, 5));
        receive(consumer, numbers(5, 20));
        expectEnd(consumer, queue());
    }

    /** The last messages are prefetched more often than the delivery limit allows, but never seen. */
    public void prefetchIsNoDelivery() throws Exception {
        send(queue(), numbers(0, 15));
        Session session = session();
        for (String body : numbers(0, 15)) {
            try (MessageConsumer consumer = session.createConsumer(queue())) {
                receiveDelivery(1, consumer, body);
            }
        }
    }
}
