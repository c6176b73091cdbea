package ottla;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.List;
import java.util.Map;

/** Answers requests that come as lines of JSON: see `remote.py`. */
interface Calls {
    /** A request has the fields that its kind needs. */
    record Request(
            Map<String, Object> config, String topic, String group, String main, List<String> values, int count) {}

    Object answer(String kind, Request request) throws Exception;

    static void serve(Calls calls) {
        var json = new ObjectMapper();
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var answers = new PrintStream(new FileOutputStream(FileDescriptor.out), true, StandardCharsets.UTF_8);
        try {
            for (String line; (line = lines.readLine()) != null; ) {
                Map<?, ?> fields = json.readValue(line, Map.class);
                String kind = (String) fields.remove("do");
                answers.println(json.writeValueAsString(said(calls, kind, json.convertValue(fields, Request.class))));
            }
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static Map<String, Object> said(Calls calls, String kind, Request request) {
        try {
            return Collections.singletonMap("answer", calls.answer(kind, request));
        } catch (Exception error) {
            return Map.of("error", words(error));
        }
    }

    private static String words(Throwable error) {
        return error + (error.getCause() == null ? "" : ": " + words(error.getCause()));
    }
}
