import jakarta.jms.*;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/** Selectors, which the broker evaluates. */
final class Selectors extends Fixture {
    /** Each selector, and which messages of `sendSamples` it matches. */
    private static final String[][] CASES = {
        {"color = 'red'", "a"},
        {"color <> 'red'", "b c"},
        {"NOT (color = 'red')", "b c"},
        {"color IS NULL", "d"},
        {"color is not null and size > 1", "b c"},
        {"Color = 'red'", ""},
        {"color IN ('red', 'it''s')", "a c"},
        {"color NOT IN ('red')", "b c"},
        {"color LIKE 'r_d%'", "a b"},
        {"color LIKE '%!_%' ESCAPE '!'", "b"},
        {"color NOT LIKE 'r%'", "c"},
        {"size BETWEEN 2 AND 3", "b c"},
        {"size NOT BETWEEN 2 AND 3", "a"},
        {"size * 2 + 1 = 5", "b"},
        {"-weight < -2", "b"},
        {"weight / 2 > 1.0", "b"},
        {"weight > size", "a b"},
        {"size = 2.0", "b"},
        {"urgent", "a"},
        {"urgent = FALSE", "b"},
        {"urgent OR size = 3", "a c"},
        {"NOT (urgent AND size = 3)", "a b"},
        {"digits = '7'", "a"},
        {"digits = 7", ""},
        {"JMSType = 'order'", "a"},
        {"JMSCorrelationID = 'request-1'", "c"},
        {"JMSXGroupID = 'g'", "c"},
    };
    /** Artemis does not evaluate these headers on topics. */
    private static final String[][] QUEUE_CASES = {
        {"JMSPriority > 4", "b"},
        {"JMSDeliveryMode = 'NON_PERSISTENT'", "d"},
        {"JMSTimestamp > 0", "a b c d"},
    };

    private void sendSamples(Destination destination) throws JMSException {
        MessageProducer producer = session("jms.forceSyncSend=true").createProducer(destination);
        Message a = text("a", "color", "red", "size", 1, "weight", 1.5, "urgent", true, "digits", "7");
        a.setJMSType("order");
        producer.send(a);
        Message b = text("b", "color", "red_2", "size", 2L, "weight", 2.5f, "urgent", false);
        producer.send(b, DeliveryMode.PERSISTENT, 5, 0);
        Message c = text("c", "color", "it's", "size", (short) 3, "JMSXGroupID", "g");
        c.setJMSCorrelationID("request-1");
        producer.send(c);
        producer.send(text("d"), DeliveryMode.NON_PERSISTENT, 4, 0);
    }

    public void expressionsOnTopic() throws Exception {
        Session session = session();
        Map<String[], MessageConsumer> consumers = new LinkedHashMap<>();
        for (String[] sample : CASES) {
            consumers.put(sample, session.createConsumer(topic(), "(" + sample[0] + ") OR last = TRUE"));
        }
        sendSamples(topic());
        send(topic(), text("last", "last", true));
        for (var entry : consumers.entrySet()) {
            List<String> got = new ArrayList<>();
            for (String body; !(body = body(next(entry.getValue()))).equals("last"); ) {
                got.add(body);
            }
            expect(entry.getKey()[0], sorted(got), entry.getKey()[1]);
        }
    }

    public void expressionsOnQueue() throws Exception {
        sendSamples(queue());
        Session session = session();
        for (String[] sample : Stream.of(CASES, QUEUE_CASES).flatMap(Stream::of).toList()) {
            expect(sample[0], sorted(bodies(session.createBrowser(queue(), sample[0]))), sample[1]);
        }
    }

    /** Sorted, because a broker may reorder by priority. */
    private static String sorted(List<String> bodies) {
        return String.join(" ", bodies.stream().sorted().toList());
    }

    public void othersStayInQueue() throws Exception {
        for (int n = 0; n < 6; n++) {
            send(queue(), text(Integer.toString(n), "odd", n % 2 == 1));
        }
        MessageConsumer odd = session().createConsumer(queue(), "odd = TRUE");
        receiveDelivery(1, odd, "1", "3", "5");
        expectNothing(odd);
        MessageConsumer rest = session().createConsumer(queue());
        receiveDelivery(1, rest, "0", "2", "4");
        expectEnd(rest, queue());
    }

    public void waitingConsumers() throws Exception {
        MessageConsumer red = session().createConsumer(queue(), "color = 'red'");
        MessageConsumer blue = session().createConsumer(queue(), "color = 'blue'");
        for (String body : List.of("red 1", "green 1", "blue 1", "red 2", "blue 2")) {
            send(queue(), text(body, "color", body.split(" ")[0]));
        }
        receive(blue, "blue 1", "blue 2");
        receive(red, "red 1", "red 2");
        red.close();
        blue.close();
        expectQueue(queue(), "green 1");
    }

    public void behindLongBacklog() throws Exception {
        Session session = session(Session.SESSION_TRANSACTED);
        send(session, queue(), numbers(0, 5000));
        session.commit();
        send(queue(), text("wanted", "wanted", true));
        receive(session().createConsumer(queue(), "wanted = TRUE"), "wanted");
        receiveDelivery(1, session().createConsumer(queue()), numbers(0, 5000));
    }

    /** The message returns after the selecting consumer has passed it. */
    public void returnedMessage() throws Exception {
        send(queue(), text("first", "n", 1));
        Session holder = session(Session.CLIENT_ACKNOWLEDGE, NO_PREFETCH);
        receive(holder.createConsumer(queue()), "first");
        MessageConsumer selecting = session().createConsumer(queue(), "n = 1");
        send(queue(), text("second", "n", 1));
        receive(selecting, "second");
        holder.close();
        receiveDelivery(2, selecting, "first");
    }

    public void messageId() throws Exception {
        Message wanted = text("wanted");
        send(queue(), text("other"), wanted);
        receive(session().createConsumer(queue(), "JMSMessageID = '" + wanted.getJMSMessageID() + "'"), "wanted");
    }

    public void invalid() throws Exception {
        Session session = connect("jms.validateSelector=false", "jms.clientID=" + name("client")).createSession();
        for (String selector : List.of("color =", "color = 'red", "(n > 1", "n BETWEEN 1", "color LIKE 5", "a b")) {
            refused(selector + " on a queue", JMSException.class, () -> session.createConsumer(queue(), selector));
            refused(selector + " on a topic", JMSException.class, () -> session.createConsumer(topic(), selector));
            refused(selector + " on a subscription", JMSException.class,
                    () -> session.createDurableConsumer(topic(), "audit", selector, false));
        }
        expectEnd(session.createConsumer(queue()), queue());
    }
}
