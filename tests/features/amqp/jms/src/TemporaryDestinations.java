import jakarta.jms.*;
import java.util.List;

/** Temporary queues and topics. */
final class TemporaryDestinations extends Fixture {
    public void queueReply() throws Exception {
        Session session = session();
        requests(session, session.createTemporaryQueue());
    }

    public void topicReply() throws Exception {
        Session session = session();
        requests(session, session.createTemporaryTopic());
    }

    private void requests(Session client, Destination replyTo) throws Exception {
        Session server = session();
        MessageProducer replies = server.createProducer(null);
        listen(server.createConsumer(queue()), request -> {
            expect("JMSReplyTo", request.getJMSReplyTo(), replyTo);
            Message reply = server.createTextMessage("re: " + body(request));
            reply.setJMSCorrelationID(request.getJMSMessageID());
            replies.send(request.getJMSReplyTo(), reply);
        });
        MessageConsumer consumer = client.createConsumer(replyTo);
        for (String body : numbers(0, 5)) {
            Message request = text(body);
            request.setJMSReplyTo(replyTo);
            send(queue(), request);
            Message reply = receiveDelivery(1, consumer, "re: " + body);
            expect("JMSCorrelationID", reply.getJMSCorrelationID(), request.getJMSMessageID());
        }
        // Waits for the last reply's send, which needs the destination.
        server.close();
    }

    public void queueKeepsMessages() throws Exception {
        Connection connection = connect();
        TemporaryQueue queue;
        // The destination belongs to the connection, and outlives its session.
        try (Session creator = connection.createSession()) {
            queue = creator.createTemporaryQueue();
        }
        send(queue, text("0"), text("1", "n", 1), text("2"));
        Session session = connection.createSession();
        expect("browsed messages", bodies(session.createBrowser(queue)), List.of("0", "1", "2"));
        receive(session.createConsumer(queue, "n = 1"), "1");
        MessageConsumer rest = session.createConsumer(queue);
        receive(rest, "0", "2");
        expectEnd(rest, queue);
    }

    public void topicSubscribers() throws Exception {
        Session session = session();
        TemporaryTopic topic = session.createTemporaryTopic();
        send(topic, "before the subscribers");
        MessageConsumer all = session.createConsumer(topic);
        MessageConsumer some = session.createConsumer(topic, "n = 1");
        send(topic, text("0"), text("1", "n", 1));
        receive(all, "0", "1");
        receive(some, "1");
    }

    public void transacted() throws Exception {
        Session session = session(Session.SESSION_TRANSACTED);
        TemporaryQueue queue = session.createTemporaryQueue();
        MessageConsumer consumer = session.createConsumer(queue);
        send(session, queue, "rolled back");
        session.rollback();
        send(session, queue, "0", "1");
        session.commit();
        receiveDelivery(1, consumer, "0");
        session.rollback();
        receiveDelivery(2, consumer, "0");
        receive(consumer, "1");
        session.commit();
        expectEnd(consumer, queue);
    }

    public void deletedQueue() throws Exception {
        TemporaryQueue queue = session().createTemporaryQueue();
        send(queue, "unread");
        queue.delete();
        expectGone(queue);
    }

    public void deletedTopic() throws Exception {
        TemporaryTopic topic = session().createTemporaryTopic();
        send(topic, "unread");
        topic.delete();
        expectGone(topic);
    }

    public void endsWithItsConnection() throws Exception {
        TemporaryQueue queue;
        try (Connection connection = connect()) {
            queue = connection.createSession().createTemporaryQueue();
            send(queue, "unread");
        }
        expectGone(queue);
    }

    /** Uses a copy of the destination, as a responder has it. The client itself would refuse the deleted original. */
    private void expectGone(Destination destination) throws Exception {
        Message request = text("request");
        request.setJMSReplyTo(destination);
        send(queue(), request);
        Session server = session();
        Destination copy = next(server.createConsumer(queue())).getJMSReplyTo();
        refused("a producer", InvalidDestinationException.class, () -> send(server, copy, "late"));
        refused("an anonymous send", JMSException.class, () -> server.createProducer(null).send(copy, text("late")));
    }
}
