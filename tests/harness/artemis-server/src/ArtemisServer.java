import java.io.File;
import java.io.OutputStream;
import org.apache.activemq.artemis.api.core.SimpleString;
import org.apache.activemq.artemis.core.config.impl.ConfigurationImpl;
import org.apache.activemq.artemis.core.server.JournalType;
import org.apache.activemq.artemis.core.server.embedded.EmbeddedActiveMQ;
import org.apache.activemq.artemis.core.settings.impl.AddressSettings;

/** Runs Artemis until standard input ends. Arguments: data directory, port, journal type, journal buffer timeout in ns. */
public final class ArtemisServer {
    /** The acceptor's options in the configuration that `artemis create` writes. */
    private static final String ACCEPTOR = "protocols=AMQP;tcpSendBufferSize=1048576;tcpReceiveBufferSize=1048576;"
            + "useEpoll=true;amqpCredits=1000;amqpLowCredits=300;"
            + "amqpMinLargeMessageSize=102400;amqpDuplicateDetection=true";

    public static void main(String[] args) throws Exception {
        // Only the ready line is read from standard output.
        var output = System.out;
        System.setOut(System.err);

        var config = new ConfigurationImpl();
        config.setBrokerInstance(new File(args[0]));
        config.addAcceptorConfiguration("amqp", "tcp://127.0.0.1:" + args[1] + "?" + ACCEPTOR);
        config.setSecurityEnabled(false).setJMXManagementEnabled(false).setMaxDiskUsage(-1);
        config.setPersistenceEnabled(true).setJournalDatasync(true);
        config.setJournalSyncTransactional(true).setJournalSyncNonTransactional(true);
        config.setJournalType(JournalType.valueOf(args[2])).setJournalPoolFiles(10);
        if (args.length > 3) {
            int timeout = Integer.parseInt(args[3]);
            config.setJournalBufferTimeout_NIO(timeout).setJournalBufferTimeout_AIO(timeout);
        }
        config.addAddressSetting("#", new AddressSettings()
                .setAutoCreateAddresses(true)
                .setAutoCreateQueues(true)
                .setAutoDeleteAddresses(false)
                .setAutoDeleteQueues(false)
                .setMaxDeliveryAttempts(10)
                .setDeadLetterAddress(SimpleString.of("DLQ"))
                .setAutoCreateDeadLetterResources(true));
        // Temporary destinations are named by UUIDs. A late reply must not create a deleted one again.
        config.setUuidNamespace("temporary");
        config.addAddressSetting("temporary.#",
                new AddressSettings().setAutoCreateAddresses(false).setAutoCreateQueues(false));

        var broker = new EmbeddedActiveMQ().setConfiguration(config).start();
        // A failed start is only logged.
        var server = broker.getActiveMQServer();
        if (!server.isActive() || !server.getRemotingService().getAcceptor("amqp").isStarted()) {
            System.exit(1);
        }
        // Without its native library, Artemis switches to NIO, and a benchmark would name the wrong journal.
        if (server.getConfiguration().getJournalType() != JournalType.valueOf(args[2])) {
            System.err.println(args[2] + " needs libaio, and libartemis-native on java.library.path");
            System.exit(1);
        }
        output.println("ready");
        System.in.transferTo(OutputStream.nullOutputStream());
        broker.stop();
        System.exit(0);
    }
}
