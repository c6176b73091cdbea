package ottla;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A transactional producer and its consumer, driven by the calls that `actors.py` lists. */
final class Actor {
    private static final Duration POLL = Duration.ofMillis(500);
    private final String bootstrap;
    private final String name;
    private final Map<TopicPartition, OffsetAndMetadata> taken = new HashMap<>();
    private KafkaProducer<String, String> producer;
    private KafkaConsumer<String, String> consumer;
    private boolean aborted;

    private Actor(String bootstrap, String name) {
        this.bootstrap = bootstrap;
        this.name = name;
    }

    static void serve(String bootstrap) {
        // The scenarios cause errors on purpose, and get them as answers.
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "off");
        Map<String, Actor> actors = new HashMap<>();
        var threads = Executors.newCachedThreadPool();
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
            List<String> words = List.of(line.split(" "));
            Actor actor = actors.computeIfAbsent(words.get(0), name -> new Actor(bootstrap, name));
            threads.execute(() -> actor.answer(words.get(1), words.subList(2, words.size())));
        });
        System.exit(0);
    }

    private synchronized void answer(String call, List<String> words) {
        try {
            List<String> said = List.of();
            switch (call) {
                case "init" -> init(words);
                case "begin" -> producer.beginTransaction();
                case "send" -> said = send(words.get(0), words.subList(1, words.size()));
                case "take" -> said = take(Integer.parseInt(words.get(0)));
                case "resume" -> said = resume(words.get(0), Integer.parseInt(words.get(1)), words.get(2));
                case "poll" -> said = poll();
                case "offsets" -> {
                    sendOffsets();
                    taken.clear();
                }
                case "commit" -> commit();
                case "abort" -> abort();
                case "close" -> close();
                case "read" -> said = read(words);
                default -> throw new IllegalArgumentException("unknown call " + call);
            }
            System.out.println(name + " ok " + String.join(" ", said));
        } catch (Exception error) {
            System.out.println(name + " error " + (error + ", caused by " + error.getCause()).replace('\n', ' '));
        }
    }

    private Map<String, Object> config(Map<String, Object> own) {
        Map<String, Object> config = new HashMap<>(own);
        config.putAll(Map.of("bootstrap.servers", bootstrap, "client.id", name, "metric.reporters", ""));
        for (String line : System.getenv().getOrDefault("CLIENT_SETTINGS", "").lines().toList()) {
            String[] setting = line.split("=", 2);
            config.put(setting[0], setting[1]);
        }
        return config;
    }

    private void init(List<String> words) {
        var own = config(Map.of("transactional.id", words.get(0), "transaction.timeout.ms", words.get(1)));
        producer = new KafkaProducer<>(own, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        if (words.size() > 2) {
            subscribe(words.get(2), words.get(3), words.get(0));
        }
    }

    private void subscribe(String topic, String way, String instance) {
        var config = config(Map.of("group.id", topic, "enable.auto.commit", false, "auto.offset.reset", "earliest",
                "isolation.level", "read_committed", "max.poll.records", 1));
        config.putAll(switch (way) {
            case "consumer" -> Map.of("group.protocol", "consumer");
            case "static" -> Map.of("session.timeout.ms", 60_000, "group.instance.id", instance);
            default -> Map.of("session.timeout.ms", 6000, "heartbeat.interval.ms", 500);
        });
        consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
    }

    private List<String> send(String topic, List<String> records) throws Exception {
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        for (String record : records) {
            String[] parts = record.split(":");
            sent.add(producer.send(new ProducerRecord<>(topic, Integer.valueOf(parts[0]), null, parts[1])));
        }
        producer.flush();
        List<String> offsets = new ArrayList<>();
        for (var acknowledged : sent) {
            offsets.add(Long.toString(acknowledged.get().offset()));
        }
        return offsets;
    }

    private List<String> resume(String topic, int partitions, String group) {
        var places = IntStream.range(0, partitions).mapToObj(at -> new TopicPartition(topic, at)).toList();
        if (consumer == null) {
            var config = config(Map.of("group.id", group, "enable.auto.commit", false, "auto.offset.reset", "none",
                    "isolation.level", "read_committed", "fetch.max.wait.ms", 50));
            consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
            consumer.assign(places);
        }
        var committed = consumer.committed(Set.copyOf(places));
        List<String> offsets = new ArrayList<>();
        for (var place : places) {
            long offset = committed.get(place) == null ? 0 : committed.get(place).offset();
            consumer.seek(place, offset);
            offsets.add(Long.toString(offset));
        }
        taken.clear();
        return offsets;
    }

    private List<String> poll() {
        List<String> got = new ArrayList<>();
        for (var record : consumer.poll(Duration.ofMillis(20))) {
            got.add(record.partition() + ":" + record.offset() + ":" + record.value());
            noteTaken(record);
        }
        return got;
    }

    private void noteTaken(ConsumerRecord<?, ?> record) {
        taken.put(new TopicPartition(record.topic(), record.partition()), new OffsetAndMetadata(record.offset() + 1));
    }

    private List<String> take(int count) {
        if (aborted) {
            consumer.committed(taken.keySet()).forEach(consumer::seek);
            taken.clear();
            aborted = false;
        }
        List<String> values = new ArrayList<>();
        while (values.size() < count) {
            for (var record : consumer.poll(POLL)) {
                values.add(record.value());
                noteTaken(record);
            }
        }
        return values;
    }

    private void sendOffsets() {
        if (!taken.isEmpty()) {
            producer.sendOffsetsToTransaction(taken, consumer.groupMetadata());
        }
    }

    private void commit() {
        sendOffsets();
        producer.commitTransaction();
        taken.clear();
    }

    private void abort() {
        producer.abortTransaction();
        aborted = true;
    }

    private void close() {
        producer.close();
        if (consumer != null) {
            consumer.close();
        }
    }

    private List<String> read(List<String> words) {
        var place = new TopicPartition(words.get(0), Integer.parseInt(words.get(1)));
        // Closing waits for the last fetch.
        var config = config(Map.of(
                "isolation.level", words.get(3), "max.partition.fetch.bytes", 200_000, "fetch.max.wait.ms", 100));
        try (var reader = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            reader.assign(List.of(place));
            reader.seek(place, Long.parseLong(words.get(2)));
            List<String> got = new ArrayList<>();
            while (true) {
                for (var record : reader.poll(POLL)) {
                    if (record.value().equals(words.get(4))) {
                        return got;
                    }
                    got.add(record.offset() + ":" + record.value());
                }
            }
        }
    }
}
