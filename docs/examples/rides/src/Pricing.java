import java.time.Duration;
import java.util.Locale;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.CloseOptions.GroupMembershipOperation;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.Suppressed;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.kstream.Windowed;
import org.apache.kafka.streams.state.Stores;

/** Counts the ride requests of each district in one-minute windows, and publishes a price for each window. */
public class Pricing {
    static final Duration WINDOW = Duration.ofMinutes(1);
    static final Duration GRACE = Duration.ofSeconds(10);

    /** The base fare covers five requests a minute. Each further request adds 10%, up to three times the fare. */
    static int priceInCents(long requests) {
        return (int) Math.min(1500, 500 + 50 * Math.max(0, requests - 5));
    }

    static KeyValue<String, String> price(Windowed<String> district, long requests) {
        String json = String.format(Locale.ROOT, "{\"minute\": \"%s\", \"requests\": %d, \"cents\": %d}",
                district.window().startTime(), requests, priceInCents(requests));
        return KeyValue.pair(district.key(), json);
    }

    static Topology topology() {
        var builder = new StreamsBuilder();
        builder.stream("example.rides", Consumed.with(Serdes.String(), Serdes.String()))
                .groupByKey()
                .windowedBy(TimeWindows.ofSizeAndGrace(WINDOW, GRACE))
                .count(Materialized.as(Stores.inMemoryWindowStore("demand", WINDOW.plus(GRACE), WINDOW, false)))
                // Emit one final count for each window, instead of an update for each request.
                .suppress(Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded()).withName("final"))
                .toStream()
                .map(Pricing::price)
                .to("example.prices", Produced.with(Serdes.String(), Serdes.String()));
        return builder.build();
    }

    /** The only argument is a directory for local state. */
    public static void main(String[] args) {
        var config = new Properties();
        config.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, System.getenv("OTTLA_BROKERS"));
        config.put(StreamsConfig.APPLICATION_ID_CONFIG, "example.pricing");
        config.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        config.put(StreamsConfig.STATE_DIR_CONFIG, args[0]);

        var streams = new KafkaStreams(topology(), config);
        // Leaving the group lets the next run start without waiting for this member's session to expire.
        var leave = CloseOptions.groupMembershipOperation(GroupMembershipOperation.LEAVE_GROUP);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> streams.close(leave)));
        streams.start();
    }
}
