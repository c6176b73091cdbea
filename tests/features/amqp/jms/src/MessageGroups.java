import jakarta.jms.*;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;

/** Message groups. A group may move to another consumer whenever none of its messages is unsettled. */
final class MessageGroups extends Fixture {
    private void sendGroup(String group, String... bodies) throws JMSException {
        for (String body : bodies) {
            send(queue(), text(body, "JMSXGroupID", group));
        }
    }

    public void orderAmongConsumers() throws Exception {
        int groups = 6;
        int each = 40;
        Map<String, Session> busy = new ConcurrentHashMap<>();
        BlockingQueue<String> seen = new LinkedBlockingQueue<>();
        for (int i = 0; i < 3; i++) {
            Session session = session("jms.prefetchPolicy.all=4");
            MessageProducer results = session.createProducer(queue("results"));
            listen(session.createConsumer(queue()), message -> {
                String group = message.getStringProperty("JMSXGroupID");
                check(busy.putIfAbsent(group, session) == null, group + " is at two consumers");
                // The send takes long enough for an overlap to show.
                results.send(session.createMessage());
                seen.add(group + " " + message.getIntProperty("JMSXGroupSeq"));
                busy.remove(group);
            });
        }
        Session session = session(Session.SESSION_TRANSACTED);
        MessageProducer producer = session.createProducer(queue());
        for (int n = 0; n < groups * each; n++) {
            // Runs of two, so that a group's neighbors would go to different consumers.
            int sequence = n / (2 * groups) * 2 + n % 2 + 1;
            producer.send(text("job", "JMSXGroupID", "g" + n / 2 % groups, "JMSXGroupSeq", sequence));
        }
        session.commit();
        List<String> all = take(seen, groups * each);
        for (int group = 0; group < groups; group++) {
            String prefix = "g" + group + " ";
            List<String> got = all.stream().filter(it -> it.startsWith(prefix)).map(it -> it.split(" ")[1]).toList();
            expect("the order of " + prefix.trim(), got, List.of(numbers(1, each + 1)));
        }
    }

    public void heldWhileUnsettled() throws Exception {
        sendGroup("a", "a0");
        MessageConsumer holder = session(Session.CLIENT_ACKNOWLEDGE, NO_PREFETCH).createConsumer(queue());
        receive(holder, "a0");
        MessageConsumer other = session().createConsumer(queue());
        sendGroup("b", "b0");
        sendGroup("a", "a1", "a2");
        receive(other, "b0");
        expectNothing(other);
        receive(holder, "a1", "a2");
    }

    public void movesWhenConsumerCloses() throws Exception {
        sendGroup("a", numbers(0, 5));
        Session holder = session(Session.CLIENT_ACKNOWLEDGE);
        MessageConsumer first = holder.createConsumer(queue());
        receiveDelivery(1, first, "0").acknowledge();
        receive(first, "1");
        MessageConsumer second = session().createConsumer(queue());
        expectNothing(second);
        holder.close();
        receive(second, numbers(1, 5));
    }

    public void inOneTransaction() throws Exception {
        receivesInOneTransaction(session(Session.SESSION_TRANSACTED));
    }

    public void inOneTransactionWithoutPrefetch() throws Exception {
        receivesInOneTransaction(session(Session.SESSION_TRANSACTED, NO_PREFETCH));
    }

    private void receivesInOneTransaction(Session session) throws Exception {
        sendGroup("a", numbers(0, 5));
        MessageConsumer consumer = session.createConsumer(queue());
        receiveDelivery(1, consumer, numbers(0, 3));
        session.rollback();
        receiveDelivery(2, consumer, numbers(0, 3));
        receiveDelivery(1, consumer, numbers(3, 5));
        session.commit();
        session.close();
        expectQueue(queue());
    }
}
