import java.io.*;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.nio.charset.StandardCharsets;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.regex.Pattern;
import java.util.zip.ZipEntry;
import java.util.zip.ZipFile;
import org.junit.platform.commons.support.HierarchyTraversalMode;
import org.junit.platform.commons.support.ReflectionSupport;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.reporting.ReportEntry;
import org.junit.platform.launcher.*;
import org.junit.platform.launcher.core.*;
import org.opentest4j.TestAbortedException;

/** {@code Main FOLDER LANES REGEX} runs the cluster tests whose Class.method matches, and prints a line for each. */
public class Main {
    private static final long TEST_TIMEOUT_MS = 180_000;
    private static final long INTERRUPT_TIMEOUT_MS = 20_000;
    private static final PrintStream RESULTS = System.out;
    private static Path folder;

    public static void main(String[] args) throws Exception {
        folder = Path.of(args[0]);
        int laneCount = Integer.parseInt(args[1]);
        Pattern wanted = Pattern.compile(args[2]);

        System.setOut(new PrintStream(folder.resolve("stdout.txt").toFile()));
        System.setErr(System.out);
        Runtime.getRuntime().addShutdownHook(new Thread(Main::killBrokers));

        // The tests of the tools capture System.out, so only one of them runs at a time.
        ExecutorService toolLane = Executors.newSingleThreadExecutor(Main::daemon);
        ExecutorService lanes = laneCount > 1 ? Executors.newFixedThreadPool(laneCount - 1, Main::daemon) : toolLane;
        List<Future<?>> runs = new ArrayList<>();
        for (Class<?> type : testClasses()) {
            ExecutorService lane = type.getName().contains(".tools.") ? toolLane : lanes;
            var methods = ReflectionSupport.findMethods(type, Main::isClusterTest, HierarchyTraversalMode.TOP_DOWN);
            for (Method method : methods) {
                String name = type.getSimpleName() + "." + method.getName();
                if (wanted.matcher(name).find()) {
                    runs.add(lane.submit(() -> run(type, method, name)));
                }
            }
        }

        for (Future<?> run : runs) {
            run.get();
        }
        Files.writeString(folder.resolve("complete"), "");
        System.exit(0);
    }

    /** With daemon threads, an exception in {@code main} ends the JVM instead of leaving it idle forever. */
    private static Thread daemon(Runnable task) {
        Thread thread = new Thread(task);
        thread.setDaemon(true);
        return thread;
    }

    private static void killBrokers() {
        ProcessHandle.current().children().forEach(ProcessHandle::destroyForcibly);
    }

    /** Matches ClusterTest, ClusterTests and ClusterTemplate. */
    private static boolean isClusterTest(Method method) {
        return Arrays.stream(method.getAnnotations())
                .anyMatch(annotation -> annotation.annotationType().getSimpleName().startsWith("ClusterTe"));
    }

    private static List<Class<?>> testClasses() throws Exception {
        List<Class<?>> found = new ArrayList<>();
        for (String jar : System.getProperty("java.class.path").split(File.pathSeparator)) {
            if (jar.endsWith("-test.jar")) {
                found.addAll(testClassesIn(jar));
            }
        }
        found.removeIf(type -> Modifier.isAbstract(type.getModifiers()));
        found.sort(Comparator.comparing(Class::getName));
        return found;
    }

    private static List<Class<?>> testClassesIn(String jar) throws Exception {
        List<Class<?>> found = new ArrayList<>();
        try (ZipFile zip = new ZipFile(jar)) {
            for (ZipEntry entry : Collections.list(zip.entries())) {
                // Nested classes only repeat their tests with a setting that Ottla does not have.
                if (!entry.getName().matches("[^$]*\\.class")) {
                    continue;
                }
                // Searching the bytes avoids loading other classes, whose dependencies may be missing.
                String bytes = new String(zip.getInputStream(entry).readAllBytes(), StandardCharsets.ISO_8859_1);
                if (bytes.contains("test/api/ClusterTe")) {
                    String name = entry.getName().replace(".class", "").replace('/', '.');
                    found.add(Class.forName(name, false, Main.class.getClassLoader()));
                }
            }
        }
        return found;
    }

    private static Void run(Class<?> type, Method method, String name) throws InterruptedException {
        LauncherDiscoveryRequest request = LauncherDiscoveryRequestBuilder.request()
                .selectors(DiscoverySelectors.selectMethod(type, method))
                .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
                .configurationParameter("junit.jupiter.extensions.autodetection.include", "OttlaTests")
                .build();
        Report report = new Report(name);
        Thread thread = new Thread(() -> LauncherFactory.create().execute(request, report));
        thread.setUncaughtExceptionHandler((ended, failure) -> report.print(failure));

        thread.start();
        thread.join(TEST_TIMEOUT_MS);
        thread.interrupt();
        thread.join(INTERRUPT_TIMEOUT_MS);
        if (thread.isAlive()) {
            report.print(new TimeoutException("the test does not end"));
        }
        return null;
    }

    /** Prints the result of each variant of one test method. */
    private static class Report implements TestExecutionListener {
        private final String method;
        private String logs = "";
        private int variant;
        private long startNanos = System.nanoTime();

        Report(String method) {
            this.method = method;
        }

        @Override
        public void reportingEntryPublished(TestIdentifier id, ReportEntry entry) {
            logs = entry.getKeyValuePairs().getOrDefault("logs", logs);
        }

        @Override
        public void executionSkipped(TestIdentifier id, String reason) {
            print(new NotApplicable("to be enabled in Kafka"));
        }

        @Override
        public void executionFinished(TestIdentifier id, TestExecutionResult result) {
            if (id.isTest() || result.getThrowable().isPresent()) {
                print(result.getThrowable().orElse(null));
            }
        }

        void print(Throwable failure) {
            variant++;
            String name = variant > 1 ? method + "#" + variant : method;
            String status = failure == null ? "PASS" : "FAIL";
            String reason = Objects.toString(failure, "");
            for (Throwable cause = failure; cause != null; cause = cause.getCause()) {
                if (cause instanceof NotApplicable || cause instanceof TestAbortedException) {
                    status = "SKIP";
                    reason = "needs " + cause.getMessage();
                }
            }
            if (status.equals("FAIL")) {
                save(name, failure);
            }

            long seconds = TimeUnit.NANOSECONDS.toSeconds(System.nanoTime() - startNanos);
            RESULTS.printf("%s\t%s\t%d s\t%.300s%n", status, name, seconds, reason.replaceAll("\\s+", " "));
            startNanos = System.nanoTime();
        }

        private void save(String name, Throwable failure) {
            try (PrintStream file = new PrintStream(folder.resolve(name + ".txt").toFile())) {
                failure.printStackTrace(file);
                file.print(logs);
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }
    }
}
