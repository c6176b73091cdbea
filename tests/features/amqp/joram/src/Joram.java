import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import junit.framework.Test;
import junit.framework.TestCase;
import junit.framework.TestSuite;

/** Runs the named tests of the Joram suite, one at a time because they share client ids. Without names, lists them. */
public final class Joram {
    private static final long TIMEOUT_MS = 90_000;
    private static final List<String> CLASSES = List.of(
            "connection.ConnectionTest",
            "connection.TopicConnectionTest",
            "message.MessageBodyTest",
            "message.MessageDefaultTest",
            "message.MessageTypeTest",
            "message.headers.MessageHeaderTest",
            "message.properties.JMSXPropertyTest",
            "message.properties.MessagePropertyConversionTest",
            "message.properties.MessagePropertyTest",
            "queue.QueueBrowserTest",
            "queue.TemporaryQueueTest",
            "selector.SelectorSyntaxTest",
            "selector.SelectorTest",
            "session.QueueSessionTest",
            "session.SessionTest",
            "session.TopicSessionTest",
            "session.UnifiedSessionTest",
            "topic.TemporaryTopicTest");

    public static void main(String[] names) throws Exception {
        Map<String, TestCase> tests = new LinkedHashMap<>();
        for (String name : CLASSES) {
            Class<?> type = Class.forName("org.objectweb.jtests.jms.conform." + name);
            for (Test test : Collections.list(new TestSuite(type).tests())) {
                tests.put("joram." + type.getSimpleName() + "." + ((TestCase) test).getName(), (TestCase) test);
            }
        }
        if (names.length == 0) {
            tests.keySet().forEach(System.out::println);
        }
        for (String name : names) {
            long began = System.nanoTime();
            String failure = attempt(tests.get(name)).replaceAll("\\s+", " ");
            System.out.println("RESULT\t" + name + "\t" + (System.nanoTime() - began) / 1e9 + "\t" + failure);
        }
        System.exit(0);
    }

    /** Returns the failure, or an empty string. */
    private static String attempt(TestCase test) throws InterruptedException {
        String[] failure = {""};
        Thread thread = new Thread(() -> {
            try {
                test.runBare();
            } catch (Throwable error) {
                error.printStackTrace();
                failure[0] = error.toString();
            }
        });
        thread.start();
        thread.join(TIMEOUT_MS);
        if (thread.isAlive()) {
            thread.interrupt();
            return "no result after " + TIMEOUT_MS + " ms";
        }
        return failure[0];
    }
}
