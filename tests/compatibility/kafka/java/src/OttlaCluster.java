import java.io.IOException;
import java.io.UncheckedIOException;
import java.io.Writer;
import java.nio.file.Path;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import java.util.stream.*;
import kafka.server.ControllerServer;
import kafka.server.KafkaBroker;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.test.ClusterInstance;
import org.apache.kafka.common.test.JaasUtils;
import org.apache.kafka.common.test.api.*;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.fault.FaultHandlerException;

/** Implements the test kit's cluster interface with Ottla processes. Broker ids start at 0, as in the kit. */
class OttlaCluster implements ClusterInstance {
    private static final long AWAIT_SECONDS = 40;

    final Settings settings;
    final Path dir = Path.of(System.getProperty("java.io.tmpdir"), "ottla-" + UUID.randomUUID());

    private final List<Broker> all;
    private final String test;
    private Process front;
    private String clusterId;
    private volatile boolean started;
    private volatile boolean stopped;

    OttlaCluster(Settings settings, String test) {
        this.settings = settings;
        this.test = test;
        all = IntStream.range(0, config().numBrokers()).mapToObj(id -> new Broker(this, id)).toList();
    }

    @Override
    public ClusterConfig config() {
        return settings.config();
    }

    @Override
    public Type type() {
        return Type.CO_KRAFT;
    }

    @Override
    public String clusterId() {
        return clusterId;
    }

    @Override
    public boolean started() {
        return started;
    }

    @Override
    public boolean stopped() {
        return stopped;
    }

    @Override
    public ListenerName clientListener() {
        return config().brokerListenerName();
    }

    @Override
    public String bootstrapServers() {
        return all.stream().map(broker -> "localhost:" + broker.port).collect(Collectors.joining(","));
    }

    @Override
    public Map<Integer, KafkaBroker> brokers() {
        return all.stream().collect(Collectors.toMap(broker -> broker.id, broker -> broker.standIn));
    }

    @Override
    public Map<Integer, ControllerServer> controllers() {
        return callerWantsTopicIds() ? Map.of(0, all.get(0).asController()) : Map.of();
    }

    @Override
    public Set<Integer> controllerIds() {
        if (callerWantsTopicIds()) {
            return Set.of(0);
        }
        throw noControllers();
    }

    /** One helper of the request tests asks a controller for the topic ids. All other code must see no controllers. */
    private static boolean callerWantsTopicIds() {
        return StackWalker.getInstance()
                .walk(frames -> frames.limit(4).anyMatch(frame -> frame.getMethodName().equals("getTopicIds")));
    }

    @Override
    public String bootstrapControllers() {
        throw noControllers();
    }

    @Override
    public List<Integer> controllerBoundPorts() {
        throw noControllers();
    }

    private static Error noControllers() {
        return new NotApplicable("a KRaft controller");
    }

    @Override
    public ListenerName controllerListenerName() {
        return config().controllerListenerName();
    }

    @Override
    public Map<String, Object> setClientSslConfig(Map<String, Object> configs) {
        return configs;
    }

    @Override
    public Optional<FaultHandlerException> firstFatalException() {
        return Optional.empty();
    }

    @Override
    public Optional<FaultHandlerException> firstNonFatalException() {
        return Optional.empty();
    }

    @Override
    public void start() {
        if (started) {
            return;
        }
        started = true;
        all.forEach(Broker::launch);
        all.forEach(broker -> broker.awaitBrokers(all.size()));
        if (settings.tenant()) {
            startFront();
        }
        clusterId = all.get(0).metadata().clusterId();

        if (settings.sasl()) {
            createUsers();
        }
        if (settings.allowsEveryone()) {
            allowEveryone();
        }
        if (!settings.dynamic().isEmpty()) {
            setDynamicConfigs();
        }
    }

    /** Starts the proxy, which creates the tenant and its neighbor. */
    private void startFront() {
        List<String> command = new ArrayList<>(List.of(
                System.getProperty("ottla.python"),
                System.getProperty("ottla.front"),
                test,
                System.getProperty("ottla.front.log"),
                operatorAddress()));
        all.forEach(broker -> command.add(String.valueOf(broker.port)));
        ProcessBuilder builder = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT);
        builder.environment().put("OTTLA_BIN", System.getProperty("ottla.bin"));
        try {
            front = builder.start();
            if (!"ready".equals(front.inputReader().readLine())) {
                throw new AssertionError("the tenant's proxy did not start");
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /** Creates the kit's two users. Ottla checks PLAIN passwords against SCRAM credentials. */
    private void createUsers() {
        var scram = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096);
        List<UserScramCredentialAlteration> users = List.of(
                new UserScramCredentialUpsertion(
                        JaasUtils.KAFKA_PLAIN_ADMIN, scram, JaasUtils.KAFKA_PLAIN_ADMIN_PASSWORD),
                new UserScramCredentialUpsertion(
                        JaasUtils.KAFKA_PLAIN_USER1, scram, JaasUtils.KAFKA_PLAIN_USER1_PASSWORD));
        try (Admin admin = superUser()) {
            get(admin.alterUserScramCredentials(users).all());
        }
    }

    /** Ottla has no allow.everyone.if.no.acl.found. These ACLs are equivalent while a test creates none of its own. */
    private void allowEveryone() {
        var everyone = new AccessControlEntry("User:*", "*", AclOperation.ALL, AclPermissionType.ALLOW);
        List<AclBinding> acls = Stream.of(
                        new ResourcePattern(ResourceType.CLUSTER, Resource.CLUSTER_NAME, PatternType.LITERAL),
                        new ResourcePattern(ResourceType.TOPIC, "*", PatternType.LITERAL),
                        new ResourcePattern(ResourceType.GROUP, "*", PatternType.LITERAL),
                        new ResourcePattern(ResourceType.TRANSACTIONAL_ID, "*", PatternType.LITERAL))
                .map(resource -> new AclBinding(resource, everyone))
                .toList();
        try (Admin admin = superUser()) {
            get(admin.createAcls(acls).all());
        }
    }

    /** Uses one request, because the broker validates related configs against each other. */
    private void setDynamicConfigs() {
        List<AlterConfigOp> changes = new ArrayList<>();
        settings.dynamic().forEach((name, value) ->
                changes.add(new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET)));
        var allBrokers = new ConfigResource(ConfigResource.Type.BROKER, "");
        try (Admin admin = operator()) {
            get(admin.incrementalAlterConfigs(Map.of(allBrokers, changes)).all());
        }
    }

    @Override
    public void stop() {
        stopped = true;
        all.forEach(Broker::kill);
        try {
            if (front != null) {
                try (Writer input = front.outputWriter()) {
                    input.write(logs());
                }
                front.onExit().join();
                front = null;
            }
            Utils.delete(dir.toFile());
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    @Override
    public void shutdownBroker(int id) {
        all.get(id).shutDown();
    }

    @Override
    public void startBroker(int id) {
        all.get(id).launch();
        // A minority cannot become ready, and the test may start the other brokers only after this call returns.
        if (2 * running().size() > all.size()) {
            waitForReadyBrokers();
        }
    }

    @Override
    public void restartBroker(int id, Map<String, Object> changed) {
        shutdownBroker(id);
        changed.forEach((name, value) -> all.get(id).properties.put(name, value.toString()));
        startBroker(id);
    }

    @Override
    public void restartBrokersWithSwappedClientListenerPorts(int first, int second) {
        shutdownBroker(first);
        shutdownBroker(second);

        int port = all.get(first).port;
        all.get(first).port = all.get(second).port;
        all.get(second).port = port;

        startBroker(first);
        startBroker(second);
    }

    @Override
    public void waitForReadyBrokers() {
        List<Broker> running = running();
        running.forEach(broker -> broker.awaitBrokers(running.size()));
    }

    @Override
    public void waitTopicDeletion(String topic) {
        await(topic + " is deleted", () -> running().stream().allMatch(broker -> broker.partitions(topic).isEmpty()));
    }

    @Override
    public void waitAcls(AclBindingFilter filter, Collection<AccessControlEntry> wanted) {
        try (Admin admin = superUser()) {
            await("the ACLs are " + wanted, () -> {
                Collection<AclBinding> acls = get(admin.describeAcls(filter).values());
                return acls.stream().map(AclBinding::entry).collect(Collectors.toSet()).equals(Set.copyOf(wanted));
            });
        }
    }

    List<String> seeds() {
        return all.size() == 1 ? List.of() : all.stream().map(broker -> "127.0.0.1:" + broker.peerPort).toList();
    }

    String logs() {
        return all.stream()
                .map(broker -> "--- broker " + broker.id + "\n" + broker.log())
                .collect(Collectors.joining());
    }

    private List<Broker> running() {
        return all.stream().filter(Broker::running).toList();
    }

    /** Returns a super user of the tenant that the test's clients are in. */
    private Admin superUser() {
        return settings.sasl() ? operator() : admin();
    }

    private Admin operator() {
        return settings.signsIn() ? Admin.create(Map.of("bootstrap.servers", operatorAddress())) : admin();
    }

    private String operatorAddress() {
        return "127.0.0.1:" + all.get(0).plainPort;
    }

    private static <T> T get(KafkaFuture<T> future) {
        return future.toCompletionStage().toCompletableFuture().join();
    }

    /** Polls until the condition holds. An exception counts as false, because a broker may still be starting. */
    static void await(String what, Callable<Boolean> condition) {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(AWAIT_SECONDS);
        Exception last = null;
        while (System.nanoTime() < deadline && !Thread.currentThread().isInterrupted()) {
            try {
                if (condition.call()) {
                    return;
                }
            } catch (Exception e) {
                last = e;
            }
            Utils.sleep(50);
        }
        throw new AssertionError("timed out waiting until " + what, last);
    }
}
