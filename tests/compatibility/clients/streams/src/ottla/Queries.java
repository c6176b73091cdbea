package ottla;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.List;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyQueryMetadata;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.errors.StreamsException;
import org.apache.kafka.streams.state.HostInfo;
import org.apache.kafka.streams.state.QueryableStoreTypes;

/** Interactive queries. `GET /KEY` returns where a key is stored and its count in this instance, as JSON. */
final class Queries {
    private Queries() {}

    static void serve(KafkaStreams streams, String store, HostInfo own) throws IOException {
        HttpServer server = HttpServer.create(new InetSocketAddress(own.host(), own.port()), 0);
        server.createContext("/", exchange -> {
            String key = exchange.getRequestURI().getPath().substring(1);
            byte[] body = query(streams, store, key).getBytes(StandardCharsets.UTF_8);
            exchange.sendResponseHeaders(200, body.length);
            try (var out = exchange.getResponseBody()) {
                out.write(body);
            }
        });
        server.start();
    }

    /** Returns an empty object during a rebalance. */
    private static String query(KafkaStreams streams, String store, String key) {
        try {
            KeyQueryMetadata place = streams.queryMetadataForKey(store, key, new StringSerializer());
            if (place == null) {
                return "{}";
            }
            List<String> standbys = place.standbyHosts().stream().map(Queries::quoted).sorted().toList();
            var local = StoreQueryParameters.fromNameAndType(store, QueryableStoreTypes.<String, Long>keyValueStore());
            Long count = streams.store(local.enableStaleStores()).get(key);
            return "{\"partition\": %d, \"active\": %s, \"standbys\": %s, \"count\": %s}"
                    .formatted(place.partition(), quoted(place.activeHost()), standbys, count);
        } catch (StreamsException | IllegalStateException rebalancing) {
            return "{}";
        }
    }

    private static String quoted(HostInfo host) {
        return "\"" + host.host() + ":" + host.port() + "\"";
    }
}
