import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Reads views with the Java client. `clients.py` describes the protocol. */
public final class ViewReader {
    public static void main(String[] arguments) throws Exception {
        var jobs = new BufferedReader(new InputStreamReader(System.in));
        for (String job; (job = jobs.readLine()) != null; ) {
            read(arguments, job.split(" "));
            System.out.println("done");
        }
    }

    private static void read(String[] login, String[] job) {
        String topic = job[0], mode = job[1];
        var config = new HashMap<String, Object>(Map.of(
                "bootstrap.servers", login[0],
                "security.protocol", "SASL_PLAINTEXT",
                "sasl.mechanism", "PLAIN",
                "sasl.jaas.config", "org.apache.kafka.common.security.plain.PlainLoginModule required"
                        + " username=\"%s\" password=\"%s\";".formatted(login[1], login[2]),
                "isolation.level", job[3],
                "auto.offset.reset", "earliest",
                "enable.auto.commit", false,
                "fetch.max.wait.ms", 50));
        boolean isMember = !mode.equals("assign");
        if (isMember) {
            config.putAll(Map.of("group.id", job[2], "group.protocol", mode));
        }
        var ends = new HashMap<TopicPartition, Long>();
        for (String end : job[4].split(",")) {
            ends.put(new TopicPartition(topic, ends.size()), Long.parseLong(end));
        }

        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            if (isMember) {
                consumer.subscribe(List.of(topic));
            } else {
                consumer.assign(ends.keySet());
            }
            while (!consumer.assignment().equals(ends.keySet())
                    || ends.keySet().stream().anyMatch(it -> consumer.position(it) < ends.get(it))) {
                for (var record : consumer.poll(Duration.ofMillis(50))) {
                    var headers = new StringJoiner(",");
                    for (var header : record.headers()) {
                        headers.add(header.key() + "=" + new String(header.value(), StandardCharsets.UTF_8));
                    }
                    System.out.printf("%d %d %d %s %s %s%n", record.partition(), record.offset(), record.timestamp(),
                            record.key(), record.value(), headers);
                }
            }
            if (isMember) {
                consumer.commitSync();
            }
        }
    }
}
