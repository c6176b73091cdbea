import java.lang.reflect.Field;
import java.util.*;
import java.util.stream.Stream;
import org.apache.kafka.common.test.ClusterInstance;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.test.junit.ClusterTestExtensions;
import org.junit.jupiter.api.extension.*;

/** Lets Kafka's test kit read a test's annotations, then gives the test an {@link OttlaCluster}. */
public class OttlaTests implements TestTemplateInvocationContextProvider {
    private static final boolean ON_KAFKA = Boolean.getBoolean("ottla.on.kafka");

    @Override
    public boolean supportsTestTemplate(ExtensionContext test) {
        return true;
    }

    @Override
    public Stream<TestTemplateInvocationContext> provideTestTemplateInvocationContexts(ExtensionContext test) {
        // Variants that differ only in what Ottla does not have (dedicated controllers, the share persister) run once.
        Map<String, TestTemplateInvocationContext> variants = new LinkedHashMap<>();
        new ClusterTestExtensions().provideTestTemplateInvocationContexts(test).forEach(original -> {
            String testClass = test.getRequiredTestClass().getSimpleName();
            Settings settings = new Settings(configOf(original), testClass);
            OttlaCluster cluster = new OttlaCluster(settings, testClass + "." + test.getRequiredTestMethod().getName());
            variants.putIfAbsent(settings.identity(), ON_KAFKA ? original : new Variant(cluster));
        });
        return variants.values().stream();
    }

    private static ClusterConfig configOf(Object original) {
        try {
            Field field = original.getClass().getDeclaredField("clusterConfig");
            field.setAccessible(true);
            return (ClusterConfig) field.get(original);
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException("the test kit has changed", e);
        }
    }

    private record Variant(OttlaCluster cluster)
            implements TestTemplateInvocationContext, BeforeEachCallback, AfterEachCallback, ParameterResolver {
        @Override
        public List<Extension> getAdditionalExtensions() {
            return List.of(this);
        }

        @Override
        public boolean supportsParameter(ParameterContext parameter, ExtensionContext test) {
            return parameter.getParameter().getType() == ClusterInstance.class;
        }

        @Override
        public Object resolveParameter(ParameterContext parameter, ExtensionContext test) {
            return cluster;
        }

        @Override
        public void beforeEach(ExtensionContext test) {
            Optional<String> need = cluster.settings.unmetNeed();
            if (need.isPresent()) {
                throw new NotApplicable(need.get());
            }
            if (cluster.config().isAutoStart()) {
                cluster.start();
            }
        }

        @Override
        public void afterEach(ExtensionContext test) {
            String logs = cluster.logs();
            cluster.stop();
            test.publishReportEntry("logs", "broker logs:\n" + logs);
            if (logs.contains("panicked at")) {
                throw new AssertionError("a broker panicked");
            }
        }
    }
}
