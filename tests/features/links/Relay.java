import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java client's version of relay.py. */
public final class Relay {
    public static void main(String[] arguments) {
        for (String name : List.of(arguments).subList(1, arguments.length)) {
            new Thread(() -> {
                try {
                    relay(arguments[0], name);
                } catch (Exception error) {
                    throw new IllegalStateException(error);
                }
            }, name).start();
        }
    }

    private static void relay(String bootstrap, String name) throws Exception {
        Map<String, Object> writing = Map.of("bootstrap.servers", bootstrap, "client.id", name);
        Map<String, Object> reading = Map.of("bootstrap.servers", bootstrap, "group.id", name,
                "group.protocol", name.endsWith("-consumer") ? "consumer" : "classic",
                "enable.auto.commit", false, "auto.offset.reset", "earliest");
        var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer());
        var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer());
        if (name.endsWith("-assign")) {
            consumer.assign(consumer.partitionsFor("in").stream().map(it -> new TopicPartition("in", it.partition())).toList());
        } else {
            consumer.subscribe(List.of("in"));
        }

        boolean mustCommit = false;
        while (true) {
            for (var record : consumer.poll(Duration.ofMillis(500))) {
                producer.send(new ProducerRecord<>(name, record.partition(), null, record.value())).get();
                System.out.println(name + " " + record.value());
                mustCommit = true;
            }
            try {
                if (mustCommit) {
                    consumer.commitSync();
                    mustCommit = false;
                }
            } catch (CommitFailedException | RebalanceInProgressException | RetriableException error) {
                error.printStackTrace();
            }
        }
    }
}
