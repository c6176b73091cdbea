import jakarta.jms.*;
import java.util.List;
import java.util.Map;
import org.springframework.jms.connection.CachingConnectionFactory;
import org.springframework.jms.connection.JmsTransactionManager;
import org.springframework.jms.core.JmsTemplate;
import org.springframework.transaction.support.TransactionTemplate;

/** JmsTemplate. Without a caching factory, each call has its own connection. */
final class SpringTemplates extends Fixture {
    private JmsTemplate template(ConnectionFactory factory) {
        JmsTemplate template = new JmsTemplate(factory);
        template.setDefaultDestinationName(name("queue"));
        template.setReceiveTimeout(PATIENCE_MS);
        return template;
    }

    private ConnectionFactory caching() {
        CachingConnectionFactory factory = new CachingConnectionFactory(factory());
        closeLater(factory::destroy);
        return factory;
    }

    public void sendAndThenReceive() throws Exception {
        sendsAndReceives(template(factory()));
    }

    public void cachingFactory() throws Exception {
        sendsAndReceives(template(caching()));
    }

    /** There are more messages than the delivery limit, and each receive may prefetch all that are left. */
    private void sendsAndReceives(JmsTemplate template) {
        for (String body : numbers(0, 15)) {
            template.convertAndSend(body);
        }
        template.convertAndSend(Map.of("id", 7));
        for (String body : numbers(0, 15)) {
            expect("message", template.receiveAndConvert(), body);
        }
        expect("map", template.receiveAndConvert(), Map.of("id", 7));
        template.setReceiveTimeout(JmsTemplate.RECEIVE_TIMEOUT_NO_WAIT);
        expect("a further message", template.receiveAndConvert(), null);
    }

    public void receiveSelected() throws Exception {
        send(queue(), text("0", "n", 0), text("1", "n", 1), text("2", "n", 2));
        JmsTemplate template = template(factory());
        expect("n = 2", body(template.receiveSelected("n = 2")), "2");
        expect("n = 0", body(template.receiveSelected("n = 0")), "0");
        expectQueue(queue(), "1");
    }

    public void sendAndReceive() throws Exception {
        Session server = session();
        // The requester deletes its queue as soon as it has the reply, so no link may remain attached to it.
        MessageProducer replies = server.createProducer(null);
        listen(server.createConsumer(queue()),
                request -> replies.send(request.getJMSReplyTo(), server.createTextMessage("re: " + body(request))));
        for (JmsTemplate template : List.of(template(factory()), template(caching()))) {
            for (String body : numbers(0, 10)) {
                expect("reply", body(template.sendAndReceive(session -> session.createTextMessage(body))), "re: " + body);
            }
        }
    }

    public void browse() throws Exception {
        send(queue(), text("0", "n", 0), text("1", "n", 1), text("2", "n", 2));
        JmsTemplate template = template(factory());
        expect("all", template.browse((session, browser) -> bodies(browser)), List.of("0", "1", "2"));
        expect("selected", template.browseSelected("n > 0", (session, browser) -> bodies(browser)), List.of("1", "2"));
        expectQueue(queue(), "0", "1", "2");
    }

    public void transactionManager() throws Exception {
        ConnectionFactory factory = factory();
        JmsTemplate template = template(factory);
        TransactionTemplate transactions = new TransactionTemplate(new JmsTransactionManager(factory));
        send(queue(), "job");
        for (String result : List.of("rolled back", "committed")) {
            transactions.executeWithoutResult(status -> {
                expect("message", template.receiveAndConvert(), "job");
                template.convertAndSend(name("out"), result);
                if (result.equals("rolled back")) {
                    status.setRollbackOnly();
                }
            });
        }
        expectQueue(queue());
        expectQueue(queue("out"), "committed");
    }
}
