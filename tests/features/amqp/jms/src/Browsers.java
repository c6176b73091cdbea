import jakarta.jms.*;
import java.util.List;

/** Queue browsers. */
final class Browsers extends Fixture {
    public void empty() throws Exception {
        expect("messages", bodies(session().createBrowser(queue())), List.of());
    }

    public void consumesNothing() throws Exception {
        send(queue(), numbers(0, 5));
        QueueBrowser browser = session().createBrowser(queue());
        expect("the first pass", bodies(browser), List.of(numbers(0, 5)));
        expect("the second pass", bodies(browser), List.of(numbers(0, 5)));
        receiveDelivery(1, session().createConsumer(queue()), numbers(0, 5));
    }

    public void selector() throws Exception {
        send(queue(), text("1", "n", 1), text("2", "n", 2), text("none"), text("3", "n", 3));
        expect("messages", bodies(session().createBrowser(queue(), "n >= 2")), List.of("2", "3"));
        expectQueue(queue(), "1", "2", "none", "3");
    }

    public void omitsConsumed() throws Exception {
        send(queue(), text("0"), text("1", "take", true), text("2"), text("3", "take", true));
        Session session = session();
        try (MessageConsumer consumer = session.createConsumer(queue(), "take = TRUE")) {
            receive(consumer, "1", "3");
        }
        expect("messages", bodies(session.createBrowser(queue())), List.of("0", "2"));
    }

    public void moreThanPrefetch() throws Exception {
        Session session = session(Session.SESSION_TRANSACTED);
        send(session, queue(), numbers(0, 2500));
        session.commit();
        List<String> got = bodies(session().createBrowser(queue()));
        expect("count", got.size(), 2500);
        expect("messages", got, List.of(numbers(0, 2500)));
    }
}
