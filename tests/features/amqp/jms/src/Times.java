import jakarta.jms.*;
import java.util.List;

/** Expiry and delivery delay. The broker shares this machine's clock. */
final class Times extends Fixture {
    private static final String NO_CLIENT_EXPIRY = "jms.localMessageExpiry=false";
    private static final long DELAY_MS = 3000;

    /** Sends three messages, and returns once the first has expired. */
    private Message sendExpiring(Destination destination) throws Exception {
        MessageProducer producer = sending().createProducer(destination);
        Message expired = text("expired");
        Message alive = text("alive");
        producer.send(expired, DeliveryMode.PERSISTENT, 4, 200);
        producer.send(alive, DeliveryMode.PERSISTENT, 4, 600_000);
        // A broker may count the time to live from the message's arrival.
        long expiry = System.currentTimeMillis() + 200;
        producer.send(text("forever"));
        while (System.currentTimeMillis() <= expiry) {
            Thread.sleep(20);
        }
        return alive;
    }

    private static void expectUnexpired(MessageConsumer consumer, Message alive) throws JMSException {
        List<Message> messages = receive(consumer, "alive", "forever");
        expect("JMSExpiration", messages.get(0).getJMSExpiration(), alive.getJMSExpiration());
        expect("JMSExpiration without a time to live", messages.get(1).getJMSExpiration(), 0L);
        expectNothing(consumer);
    }

    public void expiryQueue() throws Exception {
        Message alive = sendExpiring(queue());
        expectUnexpired(session(NO_CLIENT_EXPIRY).createConsumer(queue()), alive);
    }

    public void expiryTopic() throws Exception {
        MessageConsumer consumer = session(NO_CLIENT_EXPIRY, NO_PREFETCH).createConsumer(topic());
        expectUnexpired(consumer, sendExpiring(topic()));
    }

    public void expirySubscription() throws Exception {
        Session session = session(NO_CLIENT_EXPIRY);
        session.createSharedDurableConsumer(topic(), name("audit")).close();
        Message alive = sendExpiring(topic());
        expectUnexpired(session.createSharedDurableConsumer(topic(), name("audit")), alive);
    }

    public void delayQueue() throws Exception {
        delays(session().createConsumer(queue()), queue());
    }

    public void delayTopic() throws Exception {
        delays(session().createConsumer(topic()), topic());
    }

    public void delaySubscription() throws Exception {
        delays(connectAs("client").createSession().createDurableConsumer(topic(), "audit"), topic());
    }

    private void delays(MessageConsumer consumer, Destination destination) throws Exception {
        MessageProducer producer = sending().createProducer(destination);
        Message delayed = text("delayed");
        producer.setDeliveryDelay(DELAY_MS);
        producer.send(delayed);
        producer.setDeliveryDelay(0);
        producer.send(text("immediate"));
        receive(consumer, "immediate");
        Message got = receiveDelivery(1, consumer, "delayed");
        long early = delayed.getJMSDeliveryTime() - System.currentTimeMillis();
        check(early <= 0, "delivered " + early + " ms early");
        expect("JMSDeliveryTime", got.getJMSDeliveryTime(), delayed.getJMSDeliveryTime());
        expectEnd(consumer, destination);
    }
}
