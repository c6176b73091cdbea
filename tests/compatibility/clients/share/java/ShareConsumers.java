import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.Executors;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Share consumers and Kafka's tools, driven by the calls that `consumers.py` lists. */
public final class ShareConsumers {
    private static final PrintStream RESPONSES = System.out;
    private static final ByteArrayOutputStream TOOL_OUTPUT = new ByteArrayOutputStream();

    private final String bootstrap;
    private final String name;
    private final List<ConsumerRecord<String, String>> held = new ArrayList<>();
    private KafkaShareConsumer<String, String> consumer;

    private ShareConsumers(String bootstrap, String name) {
        this.bootstrap = bootstrap;
        this.name = name;
    }

    public static void main(String[] arguments) {
        System.setOut(new PrintStream(TOOL_OUTPUT, true));
        // A tool that fails prints the reason and exits the JVM.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> System.err.print(TOOL_OUTPUT)));
        Map<String, ShareConsumers> actors = new HashMap<>();
        var threads = Executors.newCachedThreadPool();
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
            List<String> words = List.of(line.split(" "));
            ShareConsumers actor = actors.computeIfAbsent(words.get(0), name -> new ShareConsumers(arguments[1], name));
            threads.execute(() -> actor.respond(words.get(1), words.subList(2, words.size())));
        });
        System.exit(0);
    }

    private synchronized void respond(String call, List<String> words) {
        try {
            List<String> result = List.of();
            switch (call) {
                case "join" -> join(words.get(0), words.get(1), words.get(2), "record_limit");
                case "join-prefetch" -> join(words.get(0), words.get(1), words.get(2), "batch_optimized");
                case "poll" -> result = poll();
                case "acknowledge" -> acknowledge(words);
                case "renew" -> renew();
                case "close" -> consumer.close();
                case "tool" -> result = List.of(runTool(words.get(0), words.subList(1, words.size())));
                default -> throw new IllegalArgumentException("unknown call " + call);
            }
            RESPONSES.println(name + " ok " + String.join(" ", result));
        } catch (Exception error) {
            RESPONSES.println(name + " error " + (error + ", caused by " + error.getCause()).replace('\n', ' '));
        }
    }

    private void join(String group, String topic, String maxRecords, String acquireMode) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "client.id", name, "metric.reporters", "",
                "group.id", group, "share.acknowledgement.mode", "explicit", "share.acquire.mode", acquireMode,
                "max.poll.records", maxRecords);
        consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
    }

    private List<String> poll() {
        held.clear();
        consumer.poll(Duration.ofMillis(200)).forEach(held::add);
        return held.stream()
                .map(it -> it.partition() + ":" + it.offset() + ":" + it.deliveryCount().orElseThrow() + ":" + it.value())
                .toList();
    }

    private void acknowledge(List<String> outcomes) {
        for (int index = 0; index < held.size(); index++) {
            consumer.acknowledge(held.get(index), AcknowledgeType.valueOf(outcomes.get(index).toUpperCase(Locale.ROOT)));
        }
        commit();
    }

    /** The client accepts another acknowledgement of a renewed record only after a poll has returned it again. */
    private void renew() {
        held.forEach(record -> consumer.acknowledge(record, AcknowledgeType.RENEW));
        commit();
        do {
            poll();
        } while (held.isEmpty());
    }

    private void commit() {
        for (var error : consumer.commitSync().values()) {
            if (error.isPresent()) {
                throw error.get();
            }
        }
    }

    /** Tools share this JVM because starting one takes longer than they run. */
    private static synchronized String runTool(String main, List<String> arguments) throws Exception {
        TOOL_OUTPUT.reset();
        Class.forName(main).getMethod("main", String[].class).invoke(null, (Object) arguments.toArray(String[]::new));
        return Base64.getEncoder().encodeToString(TOOL_OUTPUT.toByteArray());
    }
}
