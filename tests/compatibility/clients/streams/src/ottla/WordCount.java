package ottla;

import java.io.FileReader;
import java.io.IOException;
import java.util.Properties;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.HostInfo;

/** One instance that counts the words of the topic `in` into `out`. Its argument is a file of properties. */
public final class WordCount {
    private static final Pattern WORD = Pattern.compile("[A-Za-z]+");
    private static final String STORE = "counts";

    private WordCount() {}

    public static void main(String[] arguments) throws IOException {
        Properties config = new Properties();
        try (var file = new FileReader(arguments[0])) {
            config.load(file);
        }
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("in")
                .flatMapValues(line -> WORD.matcher(line).results().map(MatchResult::group).toList())
                .groupBy((key, word) -> word)
                .count(Materialized.as(STORE))
                .toStream()
                .mapValues((word, count) -> word + " " + count)
                .to("out");
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        // No thread is replaced: an error that Streams takes for fatal fails the test.
        streams.setStateListener((now, before) -> {
            if (now == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        String endpoint = config.getProperty("application.server");
        if (endpoint != null) {
            Queries.serve(streams, STORE, HostInfo.buildFromEndpoint(endpoint));
        }
        streams.start();
    }
}
