package ottla;

import java.io.FileReader;
import java.io.IOException;
import java.util.Properties;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.processor.StateRestoreListener;

/**
 * Counts the keys of the topic `in`, and prints what it restores. Its arguments are a file of properties, and the
 * lowest count that goes to `out`.
 */
public final class KeyCount implements StateRestoreListener {
    private long began;

    private KeyCount() {}

    public static void main(String[] arguments) throws IOException {
        Properties config = new Properties();
        try (var file = new FileReader(arguments[0])) {
            config.load(file);
        }
        long lowest = Long.parseLong(arguments[1]);
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("in")
                .groupByKey()
                .count(Materialized.as("keys"))
                .toStream()
                .filter((key, count) -> count >= lowest)
                .mapValues((key, count) -> key + " " + count)
                .to("out");
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        streams.setGlobalStateRestoreListener(new KeyCount());
        streams.setStateListener((now, before) -> {
            if (now == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        streams.start();
    }

    @Override
    public void onRestoreStart(TopicPartition partition, String store, long start, long end) {
        began = System.nanoTime();
    }

    @Override
    public void onBatchRestored(TopicPartition partition, String store, long end, long records) {}

    @Override
    public void onRestoreEnd(TopicPartition partition, String store, long records) {
        System.out.println("RESTORED " + records + " " + (System.nanoTime() - began) / 1_000_000);
    }
}
