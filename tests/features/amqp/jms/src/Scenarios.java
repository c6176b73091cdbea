import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Collectors;

/** Runs the named scenarios, or else lists them. Each public method of a group is a scenario. */
public final class Scenarios {
    private static final int CONCURRENCY = 3;
    private static final long TIMEOUT_SECONDS = 90;
    private static final Map<String, Class<? extends Fixture>> GROUPS = Map.ofEntries(
            Map.entry("jms.acknowledgment", Acknowledgments.class),
            Map.entry("jms.browser", Browsers.class),
            Map.entry("jms.durable", DurableSubscriptions.class),
            Map.entry("jms.group", MessageGroups.class),
            Map.entry("jms.link", Links.class),
            Map.entry("jms.message", Messages.class),
            Map.entry("jms.selector", Selectors.class),
            Map.entry("jms.shared", SharedSubscriptions.class),
            Map.entry("jms.temporary", TemporaryDestinations.class),
            Map.entry("jms.time", Times.class),
            Map.entry("jms.transaction", Transactions.class),
            Map.entry("spring.listener", SpringListeners.class),
            Map.entry("spring.template", SpringTemplates.class));

    public static void main(String[] names) throws Exception {
        Map<String, Method> scenarios = new TreeMap<>();
        GROUPS.forEach((group, type) -> {
            for (Method method : type.getDeclaredMethods()) {
                if (Modifier.isPublic(method.getModifiers())) {
                    String words = method.getName().replaceAll("([A-Z])", "-$1").toLowerCase(Locale.ROOT);
                    scenarios.put(group + "." + words, method);
                }
            }
        });
        if (names.length == 0) {
            scenarios.keySet().forEach(System.out::println);
        }
        ExecutorService pool = Executors.newFixedThreadPool(CONCURRENCY);
        for (String name : names) {
            pool.execute(() -> {
                long began = System.nanoTime();
                String failure = attempt(name, scenarios.get(name)).replaceAll("\\s+", " ");
                System.out.println("RESULT\t" + name + "\t" + (System.nanoTime() - began) / 1e9 + "\t" + failure);
            });
        }
        pool.shutdown();
        pool.awaitTermination(Long.MAX_VALUE, TimeUnit.SECONDS);
        System.exit(0);
    }

    /** Returns the failure, or an empty string. */
    private static String attempt(String name, Method scenario) {
        FutureTask<Object> task = new FutureTask<>(() -> {
            try (Fixture fixture = (Fixture) scenario.getDeclaringClass().getDeclaredConstructor().newInstance()) {
                fixture.scenario = name;
                return scenario.invoke(fixture);
            }
        });
        Thread thread = new Thread(task, name);
        thread.start();
        try {
            task.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
            return "";
        } catch (TimeoutException | InterruptedException error) {
            String place = place(thread.getStackTrace());
            thread.interrupt();
            return place + ": no result after " + TIMEOUT_SECONDS + " s";
        } catch (ExecutionException error) {
            error.printStackTrace();
            Throwable cause = error.getCause() instanceof InvocationTargetException it ? it.getCause() : error.getCause();
            return place(cause.getStackTrace()) + ": " + (cause instanceof AssertionError ? cause.getMessage() : cause);
        }
    }

    /** The lines of the scenario in a stack trace. */
    private static String place(StackTraceElement[] stack) {
        List<String> groups = GROUPS.values().stream().map(Class::getName).toList();
        String lines = Arrays.stream(stack)
                .filter(frame -> groups.contains(frame.getClassName()))
                .map(frame -> frame.getFileName() + ":" + frame.getLineNumber())
                .collect(Collectors.joining(" < "));
        return lines.isEmpty() ? "on closing" : lines;
    }
}
