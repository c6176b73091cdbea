package ottla;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A producer and a member of a group with the same login: see `secured/pairs.py`. */
final class Pair implements Calls {
    private static final Duration WAIT = Duration.ofSeconds(60);

    private KafkaProducer<String, String> producer;
    private KafkaConsumer<String, String> consumer;
    private String topic;

    @Override
    public Object answer(String kind, Request request) throws Exception {
        switch (kind) {
            case "open" -> open(request);
            case "send" -> send(request.values());
            case "receive" -> {
                return receive(request.count());
            }
            case "leave" -> leave();
            default -> throw new IllegalArgumentException("unknown call " + kind);
        }
        return null;
    }

    private void open(Request request) {
        var config = new HashMap<>(request.config());
        if (config.get("sasl.oauthbearer.token.endpoint.url") instanceof String url) {
            System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);
        }
        topic = request.topic();
        producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        config.put("group.id", request.group());
        config.put("auto.offset.reset", "earliest");
        config.put("enable.auto.commit", false);
        config.put("fetch.max.wait.ms", 50);
        consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
    }

    private void send(List<String> values) throws Exception {
        for (String value : values) {
            producer.send(new ProducerRecord<>(topic, value)).get(WAIT.toSeconds(), TimeUnit.SECONDS);
        }
    }

    private List<String> receive(int count) throws TimeoutException {
        List<String> got = new ArrayList<>();
        Instant deadline = Instant.now().plus(WAIT);
        while (got.size() < count) {
            if (Instant.now().isAfter(deadline)) {
                throw new TimeoutException(got.size() + " of " + count + " records");
            }
            consumer.poll(Duration.ofMillis(100)).forEach(record -> got.add(record.value()));
        }
        consumer.commitSync(WAIT);
        return got;
    }

    private void leave() {
        producer.close(Duration.ZERO);
        consumer.close();
    }
}
