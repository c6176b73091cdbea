package ottla;

import java.io.ByteArrayOutputStream;
import java.io.PrintStream;

/** Runs Kafka's command-line tools one after the other in this JVM. Each answer is what the tool has printed. */
final class Tools implements Calls {
    private final ByteArrayOutputStream printed = new ByteArrayOutputStream();

    Tools() {
        System.setOut(new PrintStream(printed, true));
        // A tool that fails prints why, and ends the JVM.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> System.err.print(printed)));
    }

    @Override
    public Object answer(String kind, Request request) throws Exception {
        Object arguments = request.values().toArray(String[]::new);
        Class.forName(request.main()).getMethod("main", String[].class).invoke(null, arguments);
        String text = printed.toString();
        printed.reset();
        return text;
    }
}
