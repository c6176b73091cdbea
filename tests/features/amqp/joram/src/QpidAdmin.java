import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import javax.naming.Context;
import javax.naming.InitialContext;
import javax.naming.NameNotFoundException;
import javax.naming.NamingException;
import org.apache.qpid.jms.JmsConnectionFactory;
import org.apache.qpid.jms.JmsQueue;
import org.apache.qpid.jms.JmsTopic;
import org.objectweb.jtests.jms.admin.Admin;

/** Binds each destination to a fresh name, which the broker creates on first use. Tests therefore share no messages. */
public final class QpidAdmin implements Admin {
    private final Map<String, Object> bound = new ConcurrentHashMap<>();

    @Override
    public String getName() {
        return "Qpid JMS";
    }

    @Override
    public Context createContext() throws NamingException {
        return new InitialContext(true) {
            @Override
            public Object lookup(String name) throws NamingException {
                if (!bound.containsKey(name)) {
                    throw new NameNotFoundException(name);
                }
                return bound.get(name);
            }
        };
    }

    @Override
    public void createConnectionFactory(String name) {
        bound.put(name, new JmsConnectionFactory(System.getProperty("amqp.url")));
    }

    @Override
    public void createQueueConnectionFactory(String name) {
        createConnectionFactory(name);
    }

    @Override
    public void createTopicConnectionFactory(String name) {
        createConnectionFactory(name);
    }

    @Override
    public void createQueue(String name) {
        bound.put(name, new JmsQueue(name + "-" + UUID.randomUUID()));
    }

    @Override
    public void createTopic(String name) {
        bound.put(name, new JmsTopic(name + "-" + UUID.randomUUID()));
    }

    @Override
    public void deleteQueue(String name) {
        bound.remove(name);
    }

    @Override
    public void deleteTopic(String name) {
        bound.remove(name);
    }

    @Override
    public void deleteConnectionFactory(String name) {
        bound.remove(name);
    }

    @Override
    public void deleteQueueConnectionFactory(String name) {
        bound.remove(name);
    }

    @Override
    public void deleteTopicConnectionFactory(String name) {
        bound.remove(name);
    }

    @Override
    public void startServer() {}

    @Override
    public void stopServer() {}

    @Override
    public void start() {}

    @Override
    public void stop() {}
}
