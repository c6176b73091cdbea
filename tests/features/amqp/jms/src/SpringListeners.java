import jakarta.jms.*;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jms.annotation.EnableJms;
import org.springframework.jms.annotation.JmsListener;
import org.springframework.jms.config.DefaultJmsListenerContainerFactory;
import org.springframework.jms.core.JmsTemplate;
import org.springframework.messaging.handler.annotation.SendTo;

/** Methods with @JmsListener. */
final class SpringListeners extends Fixture {
    @EnableJms
    static class Application {}

    private AnnotationConfigApplicationContext start(
            Object listener, Consumer<DefaultJmsListenerContainerFactory> configure, String... options) {
        var containers = new DefaultJmsListenerContainerFactory();
        containers.setConnectionFactory(factory(options));
        configure.accept(containers);
        var context = closeLater(new AnnotationConfigApplicationContext());
        Map<String, Object> names = Map.of("queue", name("queue"), "topic", name("topic"), "out", name("out"));
        context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("names", names));
        context.register(Application.class);
        context.registerBean("jmsListenerContainerFactory", DefaultJmsListenerContainerFactory.class, () -> containers);
        context.registerBean("listener", Object.class, () -> listener);
        context.refresh();
        return context;
    }

    static class Workers {
        final CountDownLatch together = new CountDownLatch(4);
        final BlockingQueue<String> seen = new LinkedBlockingQueue<>();

        @JmsListener(destination = "${queue}", concurrency = "4-4")
        void work(String job) throws InterruptedException {
            together.countDown();
            seen.add(together.await(PATIENCE_MS, TimeUnit.MILLISECONDS) ? job : "fewer than four at once");
        }
    }

    public void concurrency() throws Exception {
        Workers workers = new Workers();
        send(queue(), numbers(0, 100));
        try (var context = start(workers, containers -> {}, "jms.prefetchPolicy.all=1")) {
            expectAnyOrder("jobs", take(workers.seen, 100), numbers(0, 100));
        }
        expect("repeated jobs", List.copyOf(workers.seen), List.of());
        expectQueue(queue());
    }

    static class FailsOnce {
        final BlockingQueue<String> seen = new LinkedBlockingQueue<>();

        @JmsListener(destination = "${queue}")
        void work(Message message, Session session) throws JMSException {
            String attempt = body(message) + " " + message.getIntProperty("JMSXDeliveryCount");
            send(session, session.createQueue(message.getStringProperty("out")), attempt);
            seen.add(attempt);
            if (attempt.equals("b 1")) {
                throw new RuntimeException("the first attempt fails");
            }
        }
    }

    public void transactedRedelivery() throws Exception {
        FailsOnce listener = new FailsOnce();
        for (String body : List.of("a", "b", "c")) {
            send(queue(), text(body, "out", name("out")));
        }
        MessageConsumer results = session().createConsumer(queue("out"));
        try (var context = start(listener, containers -> containers.setSessionTransacted(true))) {
            expect("attempts", take(listener.seen, 4), List.of("a 1", "b 1", "b 2", "c 1"));
            receive(results, "a 1", "b 2", "c 1");
        }
        expectEnd(results, queue("out"));
        expectQueue(queue());
    }

    static class Responder {
        @JmsListener(destination = "${queue}")
        @SendTo("${out}")
        String answer(String request) {
            return "re: " + request;
        }
    }

    public void reply() throws Exception {
        replies(false);
    }

    public void transactedReply() throws Exception {
        replies(true);
    }

    private void replies(boolean transacted) throws Exception {
        start(new Responder(), containers -> containers.setSessionTransacted(transacted));
        JmsTemplate template = new JmsTemplate(factory());
        template.setReceiveTimeout(PATIENCE_MS);
        for (String body : numbers(0, 5)) {
            Message reply = template.sendAndReceive(queue(), session -> session.createTextMessage(body));
            expect("the reply to JMSReplyTo", body(reply), "re: " + body);
        }
        Message request = text("without JMSReplyTo");
        send(queue(), request);
        Message reply = receiveDelivery(1, session().createConsumer(queue("out")), "re: without JMSReplyTo");
        expect("JMSCorrelationID", reply.getJMSCorrelationID(), request.getJMSMessageID());
    }

    static class Subscriber {
        final BlockingQueue<String> seen = new LinkedBlockingQueue<>();

        @JmsListener(destination = "${topic}", subscription = "${out}", selector = "n > 0", concurrency = "2-2")
        void record(String event) {
            seen.add(event);
        }
    }

    public void sharedDurableSubscription() throws Exception {
        session().createSharedDurableConsumer(topic(), name("out"), "n > 0").close();
        for (int n = 0; n < 10; n++) {
            send(topic(), text(Integer.toString(n), "n", n));
        }
        Subscriber subscriber = new Subscriber();
        start(subscriber, containers -> {
            containers.setPubSubDomain(true);
            containers.setSubscriptionDurable(true);
            containers.setSubscriptionShared(true);
        });
        expectAnyOrder("events", take(subscriber.seen, 9), numbers(1, 10));
    }
}
