import java.io.FileReader;
import java.io.IOException;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.processor.StateRestoreListener;

/**
 * Counts the words of the topic `in` into `out`, and prints how many records each task restores. Its argument is a
 * properties file. It shuts down cleanly when its standard input ends, so that its state directory stays valid.
 */
public final class WordCount implements StateRestoreListener {
    public static void main(String[] arguments) throws IOException {
        Properties config = new Properties();
        try (var file = new FileReader(arguments[0])) {
            config.load(file);
        }
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("in")
                .flatMapValues(line -> List.of(line.split(" ")))
                .groupBy((key, word) -> word)
                .count(Materialized.as("words"))
                .toStream()
                .mapValues((word, count) -> word + " " + count)
                .to("out");
        try (var streams = new KafkaStreams(builder.build(), config)) {
            streams.setGlobalStateRestoreListener(new WordCount());
            streams.setStateListener((now, before) -> {
                if (now == KafkaStreams.State.ERROR) {
                    Runtime.getRuntime().halt(1);
                }
            });
            streams.start();
            System.in.readAllBytes();
        }
    }

    @Override
    public void onRestoreStart(TopicPartition partition, String store, long start, long end) {}

    @Override
    public void onBatchRestored(TopicPartition partition, String store, long end, long records) {}

    @Override
    public void onRestoreEnd(TopicPartition partition, String store, long records) {
        System.out.println(records);
    }
}
