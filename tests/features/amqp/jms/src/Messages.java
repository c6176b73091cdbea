import jakarta.jms.*;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;

/** Bodies, properties and headers arrive unchanged, with their types. */
final class Messages extends Fixture {
    private static final List<Object> VALUES = List.of(
            true, false, Byte.MIN_VALUE, Short.MIN_VALUE, 0, Integer.MIN_VALUE, 1L, Long.MAX_VALUE,
            0.1f, Float.NaN, -0.0, Double.MAX_VALUE, "", "17", "true", "grüße, 世界 🚀", "x".repeat(1000));

    private MessageConsumer consumer;

    private <T extends Message> T roundTrip(Message message, Class<T> type) throws JMSException {
        if (consumer == null) {
            consumer = session().createConsumer(queue());
        }
        send(queue(), message);
        Message got = next(consumer);
        check(type.isInstance(got), "got a " + got.getClass().getSimpleName() + ", wanted a " + type.getSimpleName());
        return type.cast(got);
    }

    private static byte[] random(int length) {
        byte[] bytes = new byte[length];
        new Random(length).nextBytes(bytes);
        return bytes;
    }

    private static List<Object> bodyValues() {
        List<Object> values = new ArrayList<>(VALUES);
        Collections.addAll(values, 'ß', random(300), null);
        return values;
    }

    private void carriesBytes(byte[] bytes) throws JMSException {
        BytesMessage message = sending().createBytesMessage();
        message.writeBytes(bytes);
        BytesMessage got = roundTrip(message, BytesMessage.class);
        byte[] read = new byte[(int) got.getBodyLength()];
        got.readBytes(read);
        expect("body", read, bytes);
    }

    public void textBody() throws Exception {
        for (String body : new String[] {"plain", "grüße, 世界 🚀", "x".repeat(256), "", null}) {
            expect("body", roundTrip(text(body), TextMessage.class).getText(), body);
        }
    }

    public void bytesBody() throws Exception {
        for (int length : new int[] {0, 1, 255, 256}) {
            carriesBytes(random(length));
        }
    }

    public void mapBody() throws Exception {
        List<Object> values = bodyValues();
        MapMessage message = sending().createMapMessage();
        for (int i = 0; i < values.size(); i++) {
            message.setObject("v" + i, values.get(i));
        }
        MapMessage got = roundTrip(message, MapMessage.class);
        expect("entries", Collections.list(got.getMapNames()).size(), values.size());
        for (int i = 0; i < values.size(); i++) {
            expect("entry " + i, got.getObject("v" + i), values.get(i));
        }
    }

    public void streamBody() throws Exception {
        StreamMessage message = sending().createStreamMessage();
        for (Object value : bodyValues()) {
            message.writeObject(value);
        }
        StreamMessage got = roundTrip(message, StreamMessage.class);
        for (Object value : bodyValues()) {
            expect("element", got.readObject(), value);
        }
        refused("reading past the end", MessageEOFException.class, got::readObject);
    }

    public void objectBody() throws Exception {
        HashMap<String, Object> order = new HashMap<>(Map.of("id", 7L, "items", new ArrayList<>(List.of("a", "b"))));
        expect("object", roundTrip(sending().createObjectMessage(order), ObjectMessage.class).getObject(), order);
    }

    public void noBody() throws Exception {
        Message got = roundTrip(sending().createMessage(), Message.class);
        expect("class", got.getClass(), sending().createMessage().getClass());
    }

    public void large() throws Exception {
        carriesBytes(random(900_000));
        String body = "0123456789".repeat(90_000);
        expect("body", roundTrip(text(body), TextMessage.class).getText(), body);
    }

    public void largeInSmallFrames() throws Exception {
        consumer = session("amqp.maxFrameSize=4096").createConsumer(queue());
        carriesBytes(random(900_000));
    }

    public void properties() throws Exception {
        Message message = text("body", "nothing", null);
        for (int i = 0; i < VALUES.size(); i++) {
            message.setObjectProperty("p" + i, VALUES.get(i));
        }
        Message got = roundTrip(message, Message.class);
        for (int i = 0; i < VALUES.size(); i++) {
            expect("property " + i, got.getObjectProperty("p" + i), VALUES.get(i));
        }
        expect("a null property", got.getObjectProperty("nothing"), null);
        expect("names", propertyNames(got), propertyNames(message));
    }

    private static List<String> propertyNames(Message message) throws JMSException {
        List<?> names = Collections.list(message.getPropertyNames());
        return names.stream().map(String::valueOf).filter(name -> !name.startsWith("JMSX")).sorted().toList();
    }

    public void headers() throws Exception {
        Message message = text("body", "JMSXGroupID", "group", "JMSXGroupSeq", 3);
        message.setJMSType("order");
        message.setJMSCorrelationID("request-1");
        message.setJMSReplyTo(topic());
        Message got = roundTrip(message, Message.class);
        expect("JMSMessageID", got.getJMSMessageID(), message.getJMSMessageID());
        expect("JMSTimestamp", got.getJMSTimestamp(), message.getJMSTimestamp());
        expect("JMSType", got.getJMSType(), "order");
        expect("JMSCorrelationID", got.getJMSCorrelationID(), "request-1");
        expect("JMSReplyTo", got.getJMSReplyTo(), topic());
        expect("JMSDestination", got.getJMSDestination(), queue());
        expect("JMSDeliveryMode", got.getJMSDeliveryMode(), DeliveryMode.PERSISTENT);
        expect("JMSXGroupID", got.getStringProperty("JMSXGroupID"), "group");
        expect("JMSXGroupSeq", got.getIntProperty("JMSXGroupSeq"), 3);
    }

    public void binaryCorrelationId() throws Exception {
        Message message = text("body");
        message.setJMSCorrelationIDAsBytes(random(24));
        expect("JMSCorrelationID", roundTrip(message, Message.class).getJMSCorrelationIDAsBytes(), random(24));
    }

    public void priority() throws Exception {
        MessageProducer producer = sending().createProducer(queue());
        consumer = session().createConsumer(queue());
        for (int priority = 0; priority <= 9; priority++) {
            producer.send(text("body"), DeliveryMode.PERSISTENT, priority, 0);
            expect("JMSPriority", next(consumer).getJMSPriority(), priority);
        }
    }
}
