import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The load of benches/defaults: a producer and a consumer group with default settings.
 *
 * <p>Arguments: bootstrap servers, topic, records per second, seconds of warm-up, seconds to measure. It prints a line
 * when the measurement begins, and the result as JSON.
 */
public final class DefaultClients {
    private static final int RECORD_BYTES = 300;
    private static final long SECOND = 1_000_000_000L;
    private static final long JOIN_TIMEOUT = 120 * SECOND;
    private static final long DRAIN_TIMEOUT = 30 * SECOND;
    private static final Duration POLL_TIMEOUT = Duration.ofMillis(100);

    /** Records are numbered from the start of the measurement, so those of the warm-up are negative. */
    private record Schedule(long start, int rate, int first, int end) {
        long due(int number) {
            return start + number * SECOND / rate;
        }
    }

    public static void main(String[] args) {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> exitOnError(error));
        String bootstrap = args[0], topic = args[1];
        int rate = Integer.parseInt(args[2]), warmup = Integer.parseInt(args[3]), seconds = Integer.parseInt(args[4]);

        var serializer = new ByteArraySerializer();
        var producer = new KafkaProducer<>(Map.of("bootstrap.servers", bootstrap), serializer, serializer);
        producer.partitionsFor(topic);
        try (var consumer = join(bootstrap, topic)) {
            var schedule = new Schedule(System.nanoTime() + warmup * SECOND, rate, -warmup * rate, seconds * rate);
            var sender = new Thread(() -> produce(producer, topic, schedule));
            sender.setDaemon(true);
            sender.start();
            consume(consumer, schedule);
        }
    }

    private static KafkaConsumer<byte[], byte[]> join(String bootstrap, String topic) {
        var deserializer = new ByteArrayDeserializer();
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "group.id", topic + System.nanoTime());
        var consumer = new KafkaConsumer<>(config, deserializer, deserializer);
        consumer.subscribe(List.of(topic));
        long began = System.nanoTime();
        while (consumer.assignment().isEmpty()) {
            if (System.nanoTime() - began > JOIN_TIMEOUT) {
                throw new IllegalStateException("the consumer got no assignment");
            }
            consumer.poll(POLL_TIMEOUT);
        }
        // A new group starts at the log end, which must be known before the first record is sent.
        consumer.assignment().forEach(consumer::position);
        return consumer;
    }

    private static void produce(KafkaProducer<byte[], byte[]> producer, String topic, Schedule schedule) {
        var value = new byte[RECORD_BYTES];
        new Random(0).nextBytes(value);
        for (int number = schedule.first(); number < schedule.end(); number++) {
            while (schedule.due(number) - System.nanoTime() > 0) {
                // Waking for each record would take CPU time from the brokers.
                LockSupport.parkNanos(SECOND / 2000);
            }
            var key = ByteBuffer.allocate(Integer.BYTES).putInt(number).array();
            producer.send(new ProducerRecord<>(topic, key, value), (metadata, error) -> exitOnError(error));
        }
    }

    private static void consume(KafkaConsumer<byte[], byte[]> consumer, Schedule schedule) {
        var millis = new double[schedule.end()];
        Arrays.fill(millis, Double.POSITIVE_INFINITY);
        long end = schedule.due(schedule.end());
        int received = 0, inTime = 0;
        boolean measuring = false;
        while (received < millis.length && System.nanoTime() - end < DRAIN_TIMEOUT) {
            var records = consumer.poll(POLL_TIMEOUT);
            long now = System.nanoTime();
            if (!measuring && now - schedule.start() >= 0) {
                measuring = true;
                System.out.println("measuring");
            }
            for (var record : records) {
                int number = ByteBuffer.wrap(record.key()).getInt();
                if (number >= 0 && Double.isInfinite(millis[number])) {
                    millis[number] = (now - schedule.due(number)) / 1e6;
                    received++;
                    inTime += now - end < SECOND ? 1 : 0;
                }
            }
        }

        Arrays.sort(millis);
        double p50 = millis[millis.length / 2], p99 = millis[(int) (millis.length * 0.99)];
        System.out.printf("{\"p50\": %s, \"p99\": %s, \"in_time\": %s}%n", p50, p99, (double) inTime / millis.length);
    }

    private static void exitOnError(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
