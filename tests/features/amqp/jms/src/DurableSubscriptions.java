import jakarta.jms.*;

/** Unshared durable subscriptions. */
final class DurableSubscriptions extends Fixture {
    private static final String NAME = "audit";

    /** Creates the subscription, and leaves it without a connection. */
    private void subscribe(String client, String selector) throws JMSException {
        try (Connection connection = connectAs(client)) {
            connection.createSession().createDurableConsumer(topic(), NAME, selector, false);
        }
    }

    private MessageConsumer resume(String client, String selector) throws JMSException {
        return connectAs(client).createSession().createDurableConsumer(topic(), NAME, selector, false);
    }

    public void offline() throws Exception {
        send(topic(), "before the subscription");
        subscribe("client", null);
        send(topic(), numbers(0, 6));
        try (Connection connection = connectAs("client")) {
            Session session = connection.createSession(Session.CLIENT_ACKNOWLEDGE);
            MessageConsumer consumer = session.createDurableConsumer(topic(), NAME);
            receiveDelivery(1, consumer, "0", "1").acknowledge();
            receive(consumer, "2");
        }
        MessageConsumer consumer = resume("client", null);
        receiveDelivery(2, consumer, "2");
        receive(consumer, numbers(3, 6));
        expectEnd(consumer, topic());
    }

    public void offlineWithSelector() throws Exception {
        subscribe("client", "n > 1");
        send(topic(), text("2", "n", 2), text("1", "n", 1), text("none"), text("3", "n", 3));
        MessageConsumer consumer = resume("client", "n > 1");
        receive(consumer, "2", "3");
        expectNothing(consumer);
    }

    public void oneForEachClientId() throws Exception {
        subscribe("a", null);
        subscribe("b", null);
        send(topic(), numbers(0, 3));
        receive(resume("a", null), numbers(0, 3));
        receive(resume("b", null), numbers(0, 3));
    }

    public void unsubscribe() throws Exception {
        subscribe("client", null);
        send(topic(), "before");
        try (Connection connection = connectAs("client")) {
            connection.createSession().unsubscribe(NAME);
        }
        send(topic(), "after");
        expectEnd(resume("client", null), topic());
    }

    public void unsubscribeUnknown() throws Exception {
        Session session = connectAs("client").createSession();
        refused("an unknown name", InvalidDestinationException.class, () -> session.unsubscribe(NAME));
        session.createDurableConsumer(topic(), NAME).close();
        session.unsubscribe(NAME);
        refused("a second unsubscribe", InvalidDestinationException.class, () -> session.unsubscribe(NAME));
    }

    public void unsubscribeActive() throws Exception {
        Connection connection = connectAs("client");
        MessageConsumer consumer = connection.createSession().createDurableConsumer(topic(), NAME);
        Session other = connection.createSession();
        refused("unsubscribing", JMSException.class, () -> other.unsubscribe(NAME));
        refused("a second consumer", JMSException.class, () -> other.createDurableConsumer(topic(), NAME));
        expectEnd(consumer, topic());
    }

    public void changedSelector() throws Exception {
        subscribe("client", "n > 0");
        send(topic(), text("matches both", "n", 9));
        MessageConsumer consumer = resume("client", "n > 5");
        send(topic(), text("matches the old one", "n", 1), text("new", "n", 6));
        receive(consumer, "new");
        expectNothing(consumer);
    }

    public void removedSelector() throws Exception {
        subscribe("client", "n > 0");
        send(topic(), text("old", "n", 1));
        expectEnd(resume("client", null), topic());
    }

    public void changedTopic() throws Exception {
        subscribe("client", null);
        send(topic(), "old");
        MessageConsumer consumer = connectAs("client").createSession().createDurableConsumer(topic("other"), NAME);
        send(topic(), "old topic");
        expectEnd(consumer, topic("other"));
    }

    /** Local means the same client id, on any connection. */
    public void noLocal() throws Exception {
        try (Connection connection = connectAs("client")) {
            Session session = connection.createSession();
            try (MessageConsumer consumer = session.createDurableConsumer(topic(), NAME, null, true)) {
                send(session, topic(), "local");
                expectEnd(consumer, topic());
            }
            send(session, topic(), "local, while inactive");
        }
        send(topic(), "remote");
        Session session = connectAs("client").createSession();
        send(session, topic(), "local, on a new connection");
        MessageConsumer consumer = session.createDurableConsumer(topic(), NAME, null, true);
        receive(consumer, "remote");
        expectEnd(consumer, topic());
    }

    public void nameWithPunctuation() throws Exception {
        String name = "Audit trail/2: größe.v1";
        Session session = connectAs("host:1/app").createSession();
        session.createDurableConsumer(topic(), name).close();
        send(topic(), "kept");
        try (MessageConsumer consumer = session.createDurableConsumer(topic(), name)) {
            receive(consumer, "kept");
        }
        session.unsubscribe(name);
    }
}
