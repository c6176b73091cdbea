import jakarta.jms.*;
import org.apache.qpid.jms.JmsOperationTimedOutException;

/** Shared subscriptions. Without a client id, a name is global. */
final class SharedSubscriptions extends Fixture {
    private MessageConsumer join(Connection connection, boolean durable) throws JMSException {
        Session session = connection.createSession();
        return durable
                ? session.createSharedDurableConsumer(topic(), name("shared"))
                : session.createSharedConsumer(topic(), name("shared"));
    }

    private Connection withClientId() throws JMSException {
        return connect(NO_PREFETCH, "jms.clientID=" + name("client"));
    }

    public void withoutClientId() throws Exception {
        shares(connect(NO_PREFETCH), connect(NO_PREFETCH), false);
    }

    public void durableWithoutClientId() throws Exception {
        shares(connect(NO_PREFETCH), connect(NO_PREFETCH), true);
    }

    public void clientId() throws Exception {
        Connection connection = withClientId();
        shares(connection, connection, false);
    }

    public void durableClientId() throws Exception {
        Connection connection = withClientId();
        shares(connection, connection, true);
    }

    private void shares(Connection one, Connection two, boolean durable) throws Exception {
        send(topic(), "before the subscription");
        MessageConsumer first = join(one, durable);
        MessageConsumer second = join(two, durable);
        send(topic(), numbers(0, 8));
        receive(first, "0", "1");
        receive(second, "2", "3");
        receive(first, "4");
        first.close();
        receive(second, "5", "6", "7");
        expectEnd(second, topic());

        // Only a durable subscription outlives its last consumer.
        send(topic(), "unread");
        second.close();
        send(topic(), "offline");
        MessageConsumer third = join(one, durable);
        if (durable) {
            receive(third, "unread", "offline");
        }
        expectEnd(third, topic());
    }

    public void clientIdsAreSeparate() throws Exception {
        MessageConsumer[] consumers = {join(connectAs("a"), true), join(connectAs("b"), true), join(connect(), true)};
        send(topic(), numbers(0, 4));
        for (MessageConsumer consumer : consumers) {
            receive(consumer, numbers(0, 4));
        }
    }

    public void durableAndNonDurableAreSeparate() throws Exception {
        MessageConsumer[] consumers = {join(connect(), true), join(connect(), false)};
        send(topic(), numbers(0, 4));
        for (MessageConsumer consumer : consumers) {
            receive(consumer, numbers(0, 4));
        }
    }

    public void endsWithItsConnection() throws Exception {
        try (Connection connection = connect(NO_PREFETCH)) {
            join(connection, false);
            send(topic(), "unread");
        }
        expectEnd(join(connect(), false), topic());
    }

    public void unsubscribeWithoutClientId() throws Exception {
        unsubscribes(connect());
    }

    public void unsubscribeClientId() throws Exception {
        unsubscribes(withClientId());
    }

    private void unsubscribes(Connection connection) throws Exception {
        join(connection, true).close();
        send(topic(), "dropped");
        connection.createSession().unsubscribe(name("shared"));
        expectEnd(join(connection, true), topic());
    }

    /** The consumer is on another connection, so only the broker can protect the subscription. */
    public void unsubscribeActive() throws Exception {
        MessageConsumer consumer = join(connect(NO_PREFETCH), true);
        send(topic(), "kept");
        Session other = session();
        try {
            other.unsubscribe(name("shared"));
        } catch (JMSException refusal) {
            // Optional: Artemis ignores the request without an error.
            check(!(refusal instanceof JmsOperationTimedOutException), "unsubscribing timed out");
        }
        receive(consumer, "kept");
        send(topic(), "offline");
        consumer.close();
        receive(join(connect(), true), "offline");
    }

    public void selector() throws Exception {
        MessageConsumer first = session(NO_PREFETCH).createSharedConsumer(topic(), name("shared"), "n > 1");
        MessageConsumer second = session(NO_PREFETCH).createSharedConsumer(topic(), name("shared"), "n > 1");
        send(topic(), text("1", "n", 1), text("2", "n", 2), text("0", "n", 0), text("3", "n", 3));
        receive(first, "2");
        receive(second, "3");
        expectNothing(first);
    }

    public void changedSelectorWhileActive() throws Exception {
        MessageConsumer consumer = session(NO_PREFETCH).createSharedDurableConsumer(topic(), name("shared"), "n > 1");
        send(topic(), text("kept", "n", 2));
        Session other = session();
        refused("another selector", JMSException.class,
                () -> other.createSharedDurableConsumer(topic(), name("shared"), "n > 5"));
        receive(consumer, "kept");
    }
}
