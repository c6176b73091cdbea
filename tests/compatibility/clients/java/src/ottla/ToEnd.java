package ottla;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.StringJoiner;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Prints a topic's first partition in the lines of `cleaned.py`, until the consumer's position is at the end. */
final class ToEnd {
    private ToEnd() {}

    static void print(String bootstrap, String topic, long start) {
        var place = new TopicPartition(topic, 0);
        Map<String, Object> config =
                Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed", "fetch.max.wait.ms", 50);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(place));
            consumer.seek(place, start);
            long end = consumer.endOffsets(List.of(place)).get(place);
            while (consumer.position(place) < end) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    var headers = new StringJoiner(",");
                    for (var header : record.headers()) {
                        headers.add(header.key() + "=" + new String(header.value(), StandardCharsets.UTF_8));
                    }
                    System.out.printf("%d %d %s %s %s%n", record.offset(), record.timestamp(), record.key(),
                            Objects.toString(record.value(), "NULL"), headers);
                }
            }
        }
    }
}
