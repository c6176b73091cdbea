import jakarta.jms.JMSContext;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import org.apache.qpid.jms.JmsConnectionFactory;

/** Publishes each line of standard input, "PARCEL,DEPOT,STATUS", to a JMS topic. The only argument is the URL. */
public class Scanner {
    public static void main(String[] args) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (JMSContext context = new JmsConnectionFactory(args[0]).createContext()) {
            var topic = context.createTopic("example.parcels");
            for (String line; (line = input.readLine()) != null; ) {
                String[] fields = line.split(",");
                // send() returns once the message is synced and replicated.
                context.createProducer()
                        .setProperty("JMSXGroupID", fields[0]) // becomes the record's key
                        .setProperty("depot", fields[1]) // becomes a header
                        .send(topic, fields[2]); // becomes the value
                Thread.sleep(200); // leaves time to watch, and to kill a broker
            }
        }
    }
}
