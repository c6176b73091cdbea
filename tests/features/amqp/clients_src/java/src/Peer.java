import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import jakarta.jms.BytesMessage;
import jakarta.jms.MapMessage;
import jakarta.jms.Message;
import jakarta.jms.MessageEOFException;
import jakarta.jms.ObjectMessage;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import jakarta.jms.StreamMessage;
import jakarta.jms.TextMessage;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.ObjectInputStream;
import java.io.ObjectOutputStream;
import java.io.Serializable;
import java.lang.reflect.Array;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.Date;
import java.util.Enumeration;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.qpid.jms.JmsConnectionFactory;
import org.apache.qpid.jms.message.JmsMessage;
import org.apache.qpid.jms.provider.amqp.message.AmqpJmsMessageFacade;
import org.apache.qpid.proton.amqp.Binary;
import org.apache.qpid.proton.amqp.Decimal128;
import org.apache.qpid.proton.amqp.Decimal32;
import org.apache.qpid.proton.amqp.Decimal64;
import org.apache.qpid.proton.amqp.DescribedType;

/** The Qpid JMS client. peers.py describes the protocol, and messages.py the notation. */
public final class Peer {
    private static final HexFormat HEX = HexFormat.of();
    private static final Gson JSON = new GsonBuilder().serializeNulls().create();

    record Spec(List<?> body, Map<String, List<?>> properties, Map<String, List<?>> fields, Map<String, List<?>> annotations) {}

    public static void main(String[] args) throws Exception {
        try (var connection = new JmsConnectionFactory("amqp://" + args[1]).createConnection()) {
            var session = connection.createSession(Session.AUTO_ACKNOWLEDGE);
            var queue = session.createQueue(args[2]);
            if (args[0].equals("send")) {
                var producer = session.createProducer(queue);
                for (var spec : JSON.fromJson(new InputStreamReader(System.in, StandardCharsets.UTF_8), Spec[].class)) {
                    producer.send(messageOf(session, spec));
                }
            } else {
                var consumer = session.createConsumer(queue);
                connection.start();
                var specs = new ArrayList<Spec>();
                while (specs.size() < Integer.parseInt(args[3])) {
                    specs.add(specOf(consumer.receive()));
                }
                System.out.writeBytes(JSON.toJson(specs).getBytes(StandardCharsets.UTF_8));
                System.out.flush();
            }
        }
    }

    static Object plain(Object notation) {
        var value = (List<?>) notation;
        var content = value.get(1);
        return switch ((String) value.get(0)) {
            case "byte" -> Byte.valueOf((String) content);
            case "short" -> Short.valueOf((String) content);
            case "int", "uint" -> Integer.valueOf((String) content);
            case "long" -> Long.valueOf((String) content);
            case "float" -> Float.valueOf(((Double) content).floatValue());
            case "binary" -> HEX.parseHex((String) content);
            default -> content;
        };
    }

    static List<?> of(String kind, Object content) {
        return Arrays.asList(kind, content);
    }

    static List<?> all(String kind, Stream<?> items) {
        return of(kind, items.map(Peer::noted).toList());
    }

    static List<?> noted(Object value) {
        if (value == null) return of("null", null);
        if (value instanceof byte[] it) return of("binary", HEX.formatHex(it));
        if (value instanceof Binary it) {
            return of("binary", HEX.formatHex(it.getArray(), it.getArrayOffset(), it.getArrayOffset() + it.getLength()));
        }
        if (value instanceof Date it) return of("timestamp", Long.toString(it.getTime()));
        if (value instanceof Decimal32 it) return of("decimal32", HEX.toHexDigits(it.getBits()));
        if (value instanceof Decimal64 it) return of("decimal64", HEX.toHexDigits(it.getBits()));
        if (value instanceof Decimal128 it) return of("decimal128", HEX.formatHex(it.asBytes()));
        if (value instanceof List<?> it) return all("list", it.stream());
        if (value instanceof Map<?, ?> it) {
            return all("map", it.entrySet().stream().flatMap(entry -> Stream.of(entry.getKey(), entry.getValue())));
        }
        if (value instanceof DescribedType it) return all("described", Stream.of(it.getDescriptor(), it.getDescribed()));
        if (value.getClass().isArray()) {
            return all("array", IntStream.range(0, Array.getLength(value)).mapToObj(at -> Array.get(value, at)));
        }
        var name = value.getClass().getSimpleName().toLowerCase(Locale.ROOT);
        var kind = name.replace("unsigned", "u").replace("integer", "int").replace("character", "char");
        boolean isJson = value instanceof Boolean || value instanceof Float || value instanceof Double;
        return of(kind, isJson ? value : value.toString());
    }

    static Message withBody(Session session, Spec spec) throws Exception {
        var content = (List<?>) spec.body.get(1);
        if (spec.body.get(0).equals("data")) {
            var bytes = HEX.parseHex((String) content.get(0));
            if (spec.fields.containsKey("content-type")) {
                return session.createObjectMessage((Serializable) new ObjectInputStream(new ByteArrayInputStream(bytes)).readObject());
            }
            var message = session.createBytesMessage();
            message.writeBytes(bytes);
            return message;
        }
        if (spec.body.get(0).equals("sequence")) {
            var message = session.createStreamMessage();
            for (var item : (List<?>) content.get(0)) {
                message.writeObject(plain(item));
            }
            return message;
        }
        if (content.get(0).equals("map")) {
            var message = session.createMapMessage();
            for (var items = ((List<?>) content.get(1)).iterator(); items.hasNext(); ) {
                message.setObject((String) plain(items.next()), plain(items.next()));
            }
            return message;
        }
        return session.createTextMessage((String) plain(content));
    }

    static Message messageOf(Session session, Spec spec) throws Exception {
        var message = withBody(session, spec);
        for (var property : spec.properties.entrySet()) {
            message.setObjectProperty(property.getKey(), plain(property.getValue()));
        }
        for (var field : spec.fields.entrySet()) {
            var value = plain(field.getValue());
            switch (field.getKey()) {
                case "correlation-id" -> message.setJMSCorrelationID(jmsId(field.getValue()));
                case "subject" -> message.setJMSType((String) value);
                case "reply-to" -> message.setJMSReplyTo(session.createQueue((String) value));
                case "group-id" -> message.setObjectProperty("JMSXGroupID", value);
                case "group-sequence" -> message.setObjectProperty("JMSXGroupSeq", value);
                default -> {}
            }
        }
        return message;
    }

    /** The JMS mapping writes an id that is not a string as ID:AMQP_TYPE:CONTENT. */
    static String jmsId(List<?> id) {
        var kind = (String) id.get(0);
        return kind.equals("string") ? (String) id.get(1) : "ID:AMQP_" + kind.toUpperCase(Locale.ROOT) + ":" + id.get(1);
    }

    static List<?> notedId(String id) {
        if (id == null || !id.startsWith("ID:AMQP_")) return noted(id);
        var parts = id.substring("ID:AMQP_".length()).toLowerCase(Locale.ROOT).split(":", 2);
        return of(parts[0], parts[1]);
    }

    static List<?> bodyOf(Message message) throws Exception {
        if (message instanceof TextMessage it) return of("value", noted(it.getText()));
        if (message instanceof MapMessage it) {
            var entries = new HashMap<Object, Object>();
            for (var name : Collections.list((Enumeration<?>) it.getMapNames())) {
                entries.put(name, it.getObject((String) name));
            }
            return of("value", noted(entries));
        }
        if (message instanceof StreamMessage it) {
            var items = new ArrayList<>();
            try {
                while (true) items.add(it.readObject());
            } catch (MessageEOFException end) {
                return of("value", noted(items));
            }
        }
        var bytes = new ByteArrayOutputStream();
        if (message instanceof ObjectMessage it) {
            if (it.getBooleanProperty("JMS_AMQP_TYPED_ENCODING")) return of("value", noted(typedBody(it)));
            try (var output = new ObjectOutputStream(bytes)) {
                output.writeObject(it.getObject());
            }
        } else if (((BytesMessage) message).getBodyLength() > 0) {
            bytes.writeBytes(message.getBody(byte[].class));
        }
        return of("data", List.of(HEX.formatHex(bytes.toByteArray())));
    }

    /** getObject() fails for AMQP types whose Java class is not Serializable, such as the unsigned ones. */
    static Object typedBody(ObjectMessage message) throws Exception {
        var getBody = AmqpJmsMessageFacade.class.getDeclaredMethod("getBody");
        getBody.setAccessible(true);
        var section = getBody.invoke(((JmsMessage) message).getFacade());
        return section.getClass().getMethod("getValue").invoke(section);
    }

    static Spec specOf(Message message) throws Exception {
        var spec = new Spec(bodyOf(message), new HashMap<>(), new HashMap<>(), new HashMap<>());
        for (var name : Collections.list((Enumeration<?>) message.getPropertyNames())) {
            if (!name.toString().startsWith("JMS")) {
                spec.properties.put(name.toString(), noted(message.getObjectProperty(name.toString())));
            }
        }
        spec.fields.put("message-id", notedId(message.getJMSMessageID()));
        spec.fields.put("correlation-id", notedId(message.getJMSCorrelationID()));
        spec.fields.put("subject", noted(message.getJMSType()));
        spec.fields.put("reply-to", noted(message.getJMSReplyTo() instanceof Queue it ? it.getQueueName() : null));
        spec.fields.put("group-id", noted(message.getStringProperty("JMSXGroupID")));
        spec.fields.put("group-sequence", of("uint", message.getStringProperty("JMSXGroupSeq")));
        spec.fields.put("creation-time", noted(new Date(message.getJMSTimestamp())));
        spec.fields.put("absolute-expiry-time", noted(new Date(message.getJMSExpiration())));
        // JMS has no API for annotations.
        ((JmsMessage) message).getFacade().filterTracingAnnotations((name, it) -> spec.annotations.put(name, noted(it)));
        return spec;
    }
}
