import java.util.*;
import java.util.stream.Collectors;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.server.common.MetadataVersion;

/** Translates the broker properties that a test asks for. Properties that are not named here are ignored. */
record Settings(ClusterConfig config, String testClass) {
    /** Kafka's property and Ottla's configuration key. */
    private static final Map<String, String> KEYS = pairs("""
            auto.create.topics.enable              topics.auto_create
            num.partitions                         topics.partitions
            default.replication.factor             topics.replication_factor
            log.retention.ms                       topics.retention_ms
            transaction.max.timeout.ms             transactions.timeout_max_ms
            group.initial.rebalance.delay.ms       groups.initial_rebalance_delay_ms
            group.consumer.session.timeout.ms      groups.consumer_session_timeout_ms
            group.consumer.heartbeat.interval.ms   groups.consumer_heartbeat_interval_ms
            """);

    /** The same for lower bounds. If several properties have one key, the lowest value is used. */
    private static final Map<String, String> LOWER_BOUNDS = pairs("""
            group.min.session.timeout.ms               groups.session_timeout_min_ms
            group.consumer.min.session.timeout.ms      queues.session_timeout_min_ms
            group.share.min.session.timeout.ms         queues.session_timeout_min_ms
            group.streams.min.session.timeout.ms       queues.session_timeout_min_ms
            group.consumer.min.heartbeat.interval.ms   queues.heartbeat_interval_min_ms
            group.share.min.heartbeat.interval.ms      queues.heartbeat_interval_min_ms
            group.streams.min.heartbeat.interval.ms    queues.heartbeat_interval_min_ms
            group.share.min.record.lock.duration.ms    queues.lock_duration_min_ms
            """);

    /** The same for upper bounds. If several properties have one key, the highest value is used. */
    private static final Map<String, String> UPPER_BOUNDS = pairs("""
            group.max.session.timeout.ms                 groups.session_timeout_max_ms
            group.consumer.max.session.timeout.ms        queues.session_timeout_max_ms
            group.share.max.session.timeout.ms           queues.session_timeout_max_ms
            group.streams.max.session.timeout.ms         queues.session_timeout_max_ms
            group.consumer.max.heartbeat.interval.ms     queues.heartbeat_interval_max_ms
            group.share.max.heartbeat.interval.ms        queues.heartbeat_interval_max_ms
            group.streams.max.heartbeat.interval.ms      queues.heartbeat_interval_max_ms
            group.share.max.record.lock.duration.ms      queues.lock_duration_max_ms
            group.share.max.delivery.count.limit         queues.delivery_count_max
            group.share.max.partition.max.record.locks   queues.record_locks_max
            group.max.size                               groups.members
            group.consumer.max.size                      groups.members
            group.streams.max.size                       groups.members
            group.share.max.size                         queues.members
            group.share.max.share.sessions               queues.sessions
            """);

    /** Set as cluster-wide dynamic configs once the brokers are up. */
    private static final Set<String> DYNAMIC = Set.of(
            "delete.topic.enable",
            "group.consumer.migration.policy",
            "group.share.delivery.count.limit",
            "group.share.heartbeat.interval.ms",
            "group.share.partition.max.record.locks",
            "group.share.record.lock.duration.ms",
            "group.share.session.timeout.ms",
            "group.streams.acceptable.recovery.lag",
            "group.streams.heartbeat.interval.ms",
            "group.streams.initial.rebalance.delay.ms",
            "group.streams.num.standby.replicas",
            "group.streams.num.warmup.replicas",
            "group.streams.rack.aware.assignment.tags",
            "group.streams.session.timeout.ms",
            "group.streams.task.offset.interval.ms",
            "log.cleanup.policy",
            "log.flush.interval.messages",
            "log.message.timestamp.type",
            "log.segment.bytes",
            "log.segment.delete.delay.ms",
            "max.connection.creation.rate",
            "max.connections",
            "max.connections.per.ip",
            "max.connections.per.ip.overrides",
            "message.max.bytes",
            "min.insync.replicas",
            "producer.id.expiration.ms",
            "transaction.partition.verification.enable");

    /** Properties that name Java classes for the broker to load. */
    private static final Set<String> PLUGINS = Set.of(
            "alter.config.policy.class.name",
            "client.quota.callback.class",
            "create.topic.policy.class.name",
            "group.consumer.assignors",
            "group.share.assignors",
            "group.streams.assignors",
            "group.streams.topology.description.plugin.class",
            "metric.reporters",
            "principal.builder.class");

    private static final String PROTOCOLS = "group.coordinator.rebalance.protocols";
    private static final String TRANSACTION_VERSION = "transaction.version";

    private static Map<String, String> pairs(String lines) {
        return lines.lines()
                .map(line -> line.split(" +"))
                .collect(Collectors.toMap(words -> words[0], words -> words[1]));
    }

    Map<String, String> properties(int broker) {
        Map<String, String> all = new TreeMap<>(config.serverProperties());
        all.putAll(config.perServerOverrideProperties().getOrDefault(broker, Map.of()));
        return all;
    }

    boolean sasl() {
        return config.brokerSecurityProtocol() == SecurityProtocol.SASL_PLAINTEXT;
    }

    /** Whether the test's clients reach the brokers through the proxy that signs them in to a tenant. */
    boolean tenant() {
        return System.getProperty("ottla.front") != null;
    }

    /** Whether the runner sets the cluster up through a second listener, which has no authentication. */
    boolean signsIn() {
        return sasl() || tenant();
    }

    boolean tiered() {
        return Boolean.parseBoolean(properties(0).get("remote.log.storage.system.enable"));
    }

    /** Whether the test runs with access checks, but expects every user to pass them. */
    boolean allowsEveryone() {
        return checksAccess(properties(0)) && Boolean.parseBoolean(properties(0).get("allow.everyone.if.no.acl.found"));
    }

    /** With SASL, the test kit configures an authorizer even if the test does not. */
    private boolean checksAccess(Map<String, String> properties) {
        return sasl() || properties.containsKey("authorizer.class.name");
    }

    /** Returns Ottla's keys with their values in TOML syntax. */
    Map<String, String> keys(Map<String, String> properties) {
        // As in Kafka, topics have one replica by default, and replicas stay where they were assigned.
        Map<String, String> keys = new TreeMap<>(Map.of("topics.replication_factor", "1", "cluster.balance", "false"));
        properties.forEach((name, value) -> {
            if (KEYS.containsKey(name)) {
                keys.put(KEYS.get(name), value);
            }
        });
        bounds(properties).forEach((key, value) -> keys.put(key, value.toString()));
        // Ottla does not accept 0.
        keys.replace("groups.session_timeout_min_ms", "0", "1");
        if (tenant()) {
            // A tenant may have a quarter of a broker's share sessions.
            keys.computeIfPresent("queues.sessions", (key, value) -> String.valueOf(4 * Long.parseLong(value)));
        }

        if (properties.containsKey("broker.rack")) {
            keys.put("broker.rack", quoted(properties.get("broker.rack")));
        }
        config.features().forEach((feature, level) -> {
            if (feature.featureName().equals(TRANSACTION_VERSION)) {
                keys.put("cluster.transaction_version", level < 2 ? "1" : "2");
            }
        });

        String superUsers = properties.getOrDefault("super.users", "User:plain-admin");
        if (signsIn()) {
            String mechanisms = properties.getOrDefault("sasl.enabled.mechanisms", "PLAIN");
            keys.put("kafka.protocol", quoted("SASL_PLAINTEXT"));
            keys.put("security.mechanisms", array(List.of(mechanisms.split(","))));
            superUsers += ";User:ANONYMOUS";
        }
        if (checksAccess(properties)) {
            keys.put("security.super_users", array(List.of(superUsers.split(";"))));
        }
        return keys;
    }

    private static Map<String, Long> bounds(Map<String, String> properties) {
        Map<String, Long> bounds = new TreeMap<>();
        properties.forEach((name, value) -> {
            if (LOWER_BOUNDS.containsKey(name)) {
                bounds.merge(LOWER_BOUNDS.get(name), Long.parseLong(value), Math::min);
            } else if (UPPER_BOUNDS.containsKey(name)) {
                bounds.merge(UPPER_BOUNDS.get(name), Long.parseLong(value), Math::max);
            }
        });
        return bounds;
    }

    static String quoted(Object value) {
        return "'" + value + "'";
    }

    static String array(List<String> values) {
        return values.stream().map(Settings::quoted).collect(Collectors.joining(", ", "[", "]"));
    }

    Map<String, String> dynamic() {
        Map<String, String> configs = properties(0);
        configs.keySet().retainAll(DYNAMIC);
        return configs;
    }

    /** Returns what the test needs and Ottla lacks, as far as its annotations show that. */
    Optional<String> unmetNeed() {
        if (config.brokerSecurityProtocol().name.contains("SSL")) {
            return Optional.of("the kit's TLS keystores");
        }
        if (sasl() && tenant()) {
            return Optional.of("its own SASL users");
        }
        if (config.metadataVersion().isLessThan(MetadataVersion.IBP_4_0_IV0)) {
            return Optional.of("an old metadata.version");
        }
        for (var feature : config.features().entrySet()) {
            String name = feature.getKey().featureName();
            if (feature.getValue() == 0 && !name.equals(TRANSACTION_VERSION)) {
                return Optional.of(name + "=0");
            }
        }

        Map<String, String> properties = properties(0);
        for (String name : properties.keySet()) {
            if (PLUGINS.contains(name)) {
                return Optional.of("a Java plugin: " + name);
            }
        }

        // Ottla cannot switch a protocol off. Kafka switches share groups with share.version, which is checked above.
        String protocols = properties.get(PROTOCOLS);
        String tested = testClass.contains("Streams") ? "streams" : "consumer";
        if (protocols != null && !protocols.toLowerCase(Locale.ROOT).contains(tested)) {
            return Optional.of(PROTOCOLS + "=" + protocols);
        }
        return Optional.empty();
    }

    /** Equal for the variants of a test that result in the same Ottla cluster. */
    String identity() {
        return List.of(config.numBrokers(), keys(properties(0)), dynamic(), tiered(), allowsEveryone(), unmetNeed())
                .toString();
    }

    /** Returns what a test sees when it reads the configuration from a broker object. */
    KafkaConfig asKafkaConfig(int broker, String dataDir) {
        Map<String, String> all = properties(broker);
        all.keySet().removeIf(name -> name.contains("listener"));

        // KafkaConfig is invalid without these. Nothing connects to the voter.
        all.put("process.roles", "broker");
        all.put("node.id", String.valueOf(broker));
        all.put("log.dirs", dataDir);
        all.put("controller.listener.names", "CONTROLLER");
        all.put("controller.quorum.voters", "3000@127.0.0.1:1");

        // Ottla has no unstable APIs, and computes assignments without a delay.
        all.put("unstable.api.versions.enable", "false");
        all.put("group.consumer.assignment.interval.ms", "0");
        all.put("group.share.assignment.interval.ms", "0");
        return new KafkaConfig(all, false);
    }
}
