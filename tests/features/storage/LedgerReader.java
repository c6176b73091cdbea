import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Checks the committed values that `ledger.py` wrote, and prints their partitions, sequence numbers and offsets:
 * BOOTSTRAP TOPIC PAD_FILE END_OFFSET...
 */
public class LedgerReader {
    private static final int SHIFTS = 65_521;
    private static final Duration PATIENCE = Duration.ofSeconds(120);

    public static void main(String[] arguments) throws IOException {
        byte[] pad = Files.readAllBytes(Path.of(arguments[2]));
        int size = pad.length - SHIFTS;
        Map<TopicPartition, Long> ends = new HashMap<>();
        for (int at = 3; at < arguments.length; at++) {
            ends.put(new TopicPartition(arguments[1], at - 3), Long.parseLong(arguments[at]));
        }
        Map<String, Object> config = Map.of(
            "bootstrap.servers", arguments[0],
            "isolation.level", "read_committed",
            "auto.offset.reset", "none");

        var output = new StringBuilder();
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(ends.keySet());
            ends.keySet().forEach(partition -> consumer.seek(partition, 0));
            Instant deadline = Instant.now().plus(PATIENCE);
            while (ends.entrySet().stream().anyMatch(end -> consumer.position(end.getKey()) < end.getValue())) {
                if (Instant.now().isAfter(deadline)) {
                    throw new IllegalStateException("no more records arrive before " + ends);
                }
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    byte[] value = record.value();
                    long sequence = ByteBuffer.wrap(value).getLong();
                    int shift = (int) (sequence % SHIFTS);
                    if (!Arrays.equals(value, 8, value.length, pad, shift, shift + size - 8)) {
                        throw new IllegalStateException("a wrong value at " + record.partition() + "@" + record.offset());
                    }
                    output.append("RECORD " + record.partition() + " " + sequence + " " + record.offset() + "\n");
                    deadline = Instant.now().plus(PATIENCE);
                }
            }
        }
        System.out.print(output);
    }
}
