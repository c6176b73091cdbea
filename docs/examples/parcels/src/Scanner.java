import jakarta.jms.JMSContext;
import org.apache.qpid.jms.JmsConnectionFactory;

/** Publishes each line of standard input, "PARCEL,DEPOT,STATUS", to a JMS topic. The only argument is the URL. */
void main(String[] args) throws InterruptedException {
    try (JMSContext context = new JmsConnectionFactory(args[0]).createContext()) {
        var topic = context.createTopic("example.parcels");
        for (String line; (line = IO.readln()) != null; ) {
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
