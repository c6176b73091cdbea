import jakarta.jms.*;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.Deque;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.apache.qpid.jms.JmsConnectionFactory;
import org.apache.qpid.jms.JmsOperationTimedOutException;
import org.apache.qpid.jms.JmsQueue;
import org.apache.qpid.jms.JmsTopic;

/** One scenario's names, connections and assertions. A connection that the broker ends fails the scenario. */
abstract class Fixture implements AutoCloseable {
    static final long PATIENCE_MS = 15_000;
    static final String NO_PREFETCH = "jms.prefetchPolicy.all=0";

    interface Action {
        void run() throws Exception;
    }

    interface Listener {
        void accept(Message message) throws Exception;
    }

    String scenario;
    private final String run = UUID.randomUUID().toString().substring(0, 8);
    private final Deque<AutoCloseable> resources = new ArrayDeque<>();
    private final List<Throwable> backgroundErrors = new CopyOnWriteArrayList<>();
    private Session sending;

    /** A name that no other scenario or run uses. */
    String name(String suffix) {
        return scenario.replace('.', '-') + "-" + run + "-" + suffix;
    }

    Queue queue() {
        return queue("queue");
    }

    Queue queue(String suffix) {
        return new JmsQueue(name(suffix));
    }

    Topic topic() {
        return topic("topic");
    }

    Topic topic(String suffix) {
        return new JmsTopic(name(suffix));
    }

    <T extends AutoCloseable> T closeLater(T resource) {
        resources.push(resource);
        return resource;
    }

    static ConnectionFactory factory(String... options) {
        return new JmsConnectionFactory(String.join("&", System.getProperty("amqp.url"), String.join("&", options)));
    }

    Connection connect(String... options) throws JMSException {
        Connection connection = closeLater(factory(options).createConnection());
        connection.setExceptionListener(backgroundErrors::add);
        connection.start();
        return connection;
    }

    /** A connection with a client id. */
    Connection connectAs(String client) throws JMSException {
        return connect("jms.clientID=" + name(client));
    }

    /** A session on a new connection. */
    Session session(int mode, String... options) throws JMSException {
        return connect(options).createSession(mode);
    }

    Session session(String... options) throws JMSException {
        return session(Session.AUTO_ACKNOWLEDGE, options);
    }

    /** The session of `send`, whose connection has no consumers. */
    Session sending() throws JMSException {
        if (sending == null) {
            sending = session();
        }
        return sending;
    }

    /** A text message with properties, given as names and values in turn. */
    Message text(String body, Object... properties) throws JMSException {
        Message message = sending().createTextMessage(body);
        for (int i = 0; i < properties.length; i += 2) {
            message.setObjectProperty((String) properties[i], properties[i + 1]);
        }
        return message;
    }

    void send(Destination destination, Message... messages) throws JMSException {
        try (MessageProducer producer = sending().createProducer(destination)) {
            for (Message message : messages) {
                producer.send(message);
            }
        }
    }

    void send(Destination destination, String... bodies) throws JMSException {
        send(sending(), destination, bodies);
    }

    static void send(Session session, Destination destination, String... bodies) throws JMSException {
        try (MessageProducer producer = session.createProducer(destination)) {
            for (String body : bodies) {
                producer.send(session.createTextMessage(body));
            }
        }
    }

    /** The numbers from `from` up to, but without, `to`. */
    static String[] numbers(int from, int to) {
        return IntStream.range(from, to).mapToObj(Integer::toString).toArray(String[]::new);
    }

    void listen(MessageConsumer consumer, Listener listener) throws JMSException {
        consumer.setMessageListener(message -> {
            try {
                listener.accept(message);
            } catch (Exception | AssertionError error) {
                backgroundErrors.add(error);
            }
        });
    }

    static String body(Message message) throws JMSException {
        return message == null ? null : message.getBody(String.class);
    }

    static Message next(MessageConsumer consumer) throws JMSException {
        Message message = consumer.receive(PATIENCE_MS);
        check(message != null, "no message arrived");
        return message;
    }

    static <T> List<T> take(BlockingQueue<T> queue, int count) throws InterruptedException {
        List<T> taken = new ArrayList<>();
        while (taken.size() < count) {
            T item = queue.poll(PATIENCE_MS, TimeUnit.MILLISECONDS);
            check(item != null, "only " + taken.size() + " of " + count + " arrived: " + shorten(taken));
            taken.add(item);
        }
        return taken;
    }

    /** Receives these bodies in order, and returns their messages. */
    static List<Message> receive(MessageConsumer consumer, String... bodies) throws JMSException {
        List<Message> messages = new ArrayList<>();
        for (String wanted : bodies) {
            Message message = consumer.receive(PATIENCE_MS);
            expect("message " + (messages.size() + 1) + " of " + bodies.length, body(message), wanted);
            messages.add(message);
        }
        return messages;
    }

    /** Receives these bodies in order, each with this delivery count, and returns the last message. */
    static Message receiveDelivery(int count, MessageConsumer consumer, String... bodies) throws JMSException {
        List<Message> messages = receive(consumer, bodies);
        for (Message message : messages) {
            String of = " of " + shorten(body(message));
            expect("JMSXDeliveryCount" + of, message.getIntProperty("JMSXDeliveryCount"), count);
            expect("JMSRedelivered" + of, message.getJMSRedelivered(), count > 1);
        }
        return messages.get(messages.size() - 1);
    }

    /** Shows that nothing is left for a consumer without a selector: a new message is its next and last one. */
    void expectEnd(MessageConsumer consumer, Destination destination) throws JMSException {
        send(destination, "end");
        receive(consumer, "end");
        expectNothing(consumer);
    }

    /** Shows that a queue without consumers holds exactly these messages, and removes them. */
    void expectQueue(Queue queue, String... bodies) throws JMSException {
        try (Connection connection = connect()) {
            MessageConsumer consumer = connection.createSession().createConsumer(queue);
            receive(consumer, bodies);
            expectEnd(consumer, queue);
        }
    }

    /** Qpid JMS drains the link for this, so the answer is the broker's. */
    static void expectNothing(MessageConsumer consumer) throws JMSException {
        expect("a further message", body(consumer.receiveNoWait()), null);
    }

    static void expectAnyOrder(String what, List<String> got, String... wanted) {
        expect(what, got.stream().sorted().toList(), Arrays.stream(wanted).sorted().toList());
    }

    static List<String> bodies(QueueBrowser browser) throws JMSException {
        List<String> bodies = new ArrayList<>();
        for (Object message : Collections.list(browser.getEnumeration())) {
            bodies.add(body((Message) message));
        }
        return bodies;
    }

    /** Expects a refusal. A timeout is none. */
    static void refused(String what, Class<? extends Exception> type, Action action) {
        try {
            action.run();
        } catch (Exception error) {
            boolean matches = type.isInstance(error) && !(error instanceof JmsOperationTimedOutException);
            check(matches, what + ": got " + error + ", wanted " + type.getSimpleName());
            return;
        }
        throw new AssertionError(what + " was not refused");
    }

    static void expect(String what, Object got, Object wanted) {
        if (!Objects.deepEquals(got, wanted)) {
            boolean sameType = got == null || wanted == null || got.getClass() == wanted.getClass() || got instanceof List;
            String type = sameType ? "" : " (" + got.getClass().getSimpleName() + ")";
            throw new AssertionError(what + ": got " + shorten(got) + type + ", wanted " + shorten(wanted));
        }
    }

    static void check(boolean condition, String failure) {
        if (!condition) {
            throw new AssertionError(failure);
        }
    }

    private static String shorten(Object value) {
        String text = value instanceof byte[] bytes ? Arrays.toString(bytes) : String.valueOf(value);
        return text.length() > 100 ? text.substring(0, 100) + "..." : text;
    }

    @Override
    public void close() throws Exception {
        for (AutoCloseable resource : resources) {
            resource.close();
        }
        if (!backgroundErrors.isEmpty()) {
            throw new AssertionError("in the background: " + backgroundErrors.get(0), backgroundErrors.get(0));
        }
    }
}
