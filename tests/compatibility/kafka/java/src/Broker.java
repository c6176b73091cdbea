import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import kafka.network.SocketServer;
import kafka.server.*;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.internals.Topic;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponseTopic;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.metadata.*;
import org.apache.kafka.server.IntegrationTestUtils;
import org.mockito.*;

/** One Ottla process, and a stand-in for Kafka's broker object that is backed by the process's Metadata responses. */
class Broker {
    private static final AtomicInteger PORTS = new AtomicInteger();

    final int id;
    final int peerPort = nextPort();
    /** The port without authentication. It differs from {@link #port} only if the clients sign in. */
    final int plainPort = nextPort();
    final Map<String, String> properties;
    final KafkaBroker standIn = standIn(BrokerServer.class);
    int port;

    private final OttlaCluster cluster;
    private volatile Process process;
    private KafkaConfig config;

    Broker(OttlaCluster cluster, int id) {
        this.cluster = cluster;
        this.id = id;
        properties = cluster.settings.properties(id);
        port = cluster.settings.signsIn() ? nextPort() : plainPort;
    }

    /** The tests have a network namespace of their own, so every port below the ephemeral range is free. */
    private static int nextPort() {
        return 13000 + PORTS.getAndIncrement() % 19000;
    }

    private Path file(String suffix) {
        return cluster.dir.resolve(id + suffix);
    }

    boolean running() {
        return process != null && process.isAlive();
    }

    void launch() {
        if (running() || cluster.stopped()) {
            return;
        }
        String binary = System.getProperty("ottla.bin");
        ProcessBuilder command = new ProcessBuilder(binary, "serve", "--config", file(".toml").toString())
                .redirectErrorStream(true)
                .redirectOutput(ProcessBuilder.Redirect.appendTo(file(".log").toFile()));
        // These variables would override the file.
        command.environment().keySet().removeIf(name -> name.startsWith("OTTLA"));
        try {
            Files.createDirectories(cluster.dir.resolve("store"));
            Files.writeString(file(".toml"), toml());
            process = command.start();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private String toml() {
        Map<String, String> keys = cluster.settings.keys(properties);
        keys.put("broker.id", String.valueOf(id));
        keys.put("broker.data_dir", Settings.quoted(file(".data")));
        keys.put("cluster.seeds", Settings.array(cluster.seeds()));
        keys.put("cluster.listen", Settings.quoted("127.0.0.1:" + peerPort));
        // The tenant's proxy has this port of 127.0.0.1.
        keys.put("kafka.listen", Settings.quoted((cluster.settings.tenant() ? "127.0.0.2:" : "127.0.0.1:") + port));
        keys.put("kafka.advertise", Settings.quoted("localhost:" + port));
        for (String unused : List.of("admin", "registry", "gateway")) {
            keys.put(unused + ".listen", Settings.quoted(""));
        }
        if (cluster.settings.tiered()) {
            keys.put("storage.url", Settings.quoted("file://" + cluster.dir.resolve("store")));
            keys.put("storage.upload_interval_seconds", "1");
        }

        // The keys are sorted, so those of a section are adjacent.
        StringBuilder toml = new StringBuilder();
        String section = "";
        for (var key : keys.entrySet()) {
            String[] parts = key.getKey().split("\\.");
            if (!parts[0].equals(section)) {
                section = parts[0];
                toml.append("[" + section + "]\n");
            }
            toml.append(parts[1] + " = " + key.getValue() + "\n");
        }
        if (cluster.settings.signsIn()) {
            toml.append("[[kafka.listener]]\nprotocol = 'PLAINTEXT'\nlisten = '127.0.0.1:" + plainPort + "'\n");
        }
        return toml.toString();
    }

    void awaitBrokers(int count) {
        OttlaCluster.await("broker " + id + " lists " + count + " brokers", () -> {
            if (!running()) {
                throw new AssertionError("broker " + id + " exited: " + log());
            }
            return metadata(cluster.settings.signsIn() ? plainPort : port).brokers().size() >= count;
        });
    }

    void shutDown() {
        if (process != null) {
            process.destroy();
            process.onExit().completeOnTimeout(process, 30, TimeUnit.SECONDS).join();
        }
        kill();
    }

    void kill() {
        if (process != null) {
            process.destroyForcibly().onExit().join();
        }
    }

    String log() {
        try {
            return Files.readString(file(".log"));
        } catch (IOException neverStarted) {
            return "";
        }
    }

    MetadataResponse metadata() {
        return metadata(cluster.settings.sasl() ? plainPort : port);
    }

    private MetadataResponse metadata(int at) {
        try (Socket socket = new Socket("127.0.0.1", at)) {
            socket.setSoTimeout(10_000);
            socket.setTcpNoDelay(true);
            return IntegrationTestUtils.sendAndReceive(MetadataRequest.Builder.allTopics().build((short) 12), socket);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /** Uses the listing of all topics, because a request that names __consumer_offsets would create it. */
    List<MetadataResponsePartition> partitions(String topic) {
        // Only the operator sees internal topics.
        boolean isHidden = cluster.settings.tenant() && Topic.isInternal(topic);
        MetadataResponseTopic found = (isHidden ? metadata(plainPort) : metadata()).data().topics().find(topic);
        return found == null ? List.of() : found.partitions();
    }

    ControllerServer asController() {
        return standIn(ControllerServer.class);
    }

    private <T> T standIn(Class<T> type) {
        MockSettings settings = Mockito.withSettings()
                .mockMaker(MockMakers.SUBCLASS)
                .stubOnly()
                .defaultAnswer(call -> invoke(call.getMethod().getName(), call.getArguments()));
        return Mockito.mock(type, settings);
    }

    /** Implements the methods of all stand-ins. A test that calls any other method is skipped. */
    private Object invoke(String method, Object[] arguments) {
        return switch (method) {
            case "config" -> kafkaConfig();
            case "clusterId" -> cluster.clusterId();
            case "boundPort" -> port;
            case "brokerId" -> id;
            case "isShutdown" -> !running();
            case "brokerState" -> running() ? BrokerState.RUNNING : BrokerState.NOT_RUNNING;
            case "startup" -> {
                cluster.startBroker(id);
                yield null;
            }
            case "shutdown", "awaitShutdown" -> {
                cluster.shutdownBroker(id);
                yield null;
            }
            case "socketServer" -> standIn(SocketServer.class);
            case "dataPlaneRequestProcessor" -> standIn(KafkaApis.class);
            case "groupCoordinator" -> standIn(GroupCoordinator.class);
            case "metadataCache" -> standIn(KRaftMetadataCache.class);
            case "controller" -> standIn(Controller.class);
            case "findAllTopicIds" -> CompletableFuture.completedFuture(topicIds());
            case "isConsumerGroupProtocolEnabled" -> true;
            case "groupMetadataTopicConfigs" -> Map.of();
            case "getAliveBrokerNodes" -> List.copyOf(metadata().brokers());
            case "hasAliveBroker" -> metadata().brokersById().containsKey(arguments[0]);
            case "numPartitions" -> Optional.of(partitions((String) arguments[0]).size()).filter(count -> count > 0);
            case "getLeaderAndIsr" -> leaderAndIsr((String) arguments[0], (Integer) arguments[1]);
            case "toString" -> "Ottla broker " + id;
            default -> throw new NotApplicable("the broker's internals: " + method);
        };
    }

    private KafkaConfig kafkaConfig() {
        if (config == null) {
            config = cluster.settings.asKafkaConfig(id, file(".data").toString());
        }
        return config;
    }

    private Map<String, Uuid> topicIds() {
        return metadata().data().topics().stream()
                .collect(Collectors.toMap(MetadataResponseTopic::name, MetadataResponseTopic::topicId));
    }

    private Optional<LeaderAndIsr> leaderAndIsr(String topic, int index) {
        return partitions(topic).stream()
                .filter(partition -> partition.partitionIndex() == index)
                .findAny()
                .map(found -> new LeaderAndIsr(
                        found.leaderId(), found.leaderEpoch(), found.isrNodes(), LeaderRecoveryState.RECOVERED, 0));
    }
}
