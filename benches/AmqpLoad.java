import jakarta.jms.BytesMessage;
import jakarta.jms.CompletionListener;
import jakarta.jms.Connection;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.Session;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.LongAdder;
import java.util.concurrent.locks.LockSupport;
import org.apache.qpid.jms.JmsConnectionFactory;

/**
 * The Qpid JMS load of benches/amqp. Each producer and consumer has its own connection, with the client's defaults.
 *
 * <p>Each input line is a run: ADDRESS QUEUE PRODUCERS CONSUMERS IN_FLIGHT RATE WARMUP_SECONDS SECONDS. IN_FLIGHT 0 means
 * synchronous sends, and RATE 0 no pacing. It prints "begin" and "end" around the measurement, and then the result as JSON.
 */
public final class AmqpLoad {
    private static final int MESSAGE_BYTES = 1024;
    /** Producers wait for the consumers, so that the rate is one through the queue. */
    private static final int BACKLOG_MAX = 32_000;
    private static final int PATIENCE_SECONDS = 120;

    private final JmsConnectionFactory factory;
    private final String queue;
    private final int inFlight;
    private final int rate;
    private final List<Connection> connections = new ArrayList<>();
    private final Semaphore backlog = new Semaphore(BACKLOG_MAX);
    private final LongAdder accepted = new LongAdder();
    private final LongAdder received = new LongAdder();
    /** The scheduled time and the latency of each paced message. */
    private final ConcurrentLinkedQueue<long[]> latencies = new ConcurrentLinkedQueue<>();
    private volatile boolean isStopping;

    private AmqpLoad(String address, String queue, int inFlight, int rate) {
        this.factory = new JmsConnectionFactory("amqp://" + address);
        this.queue = queue;
        this.inFlight = inFlight;
        this.rate = rate;
    }

    public static void main(String[] args) {
        try {
            var input = new BufferedReader(new InputStreamReader(System.in));
            for (String line; (line = input.readLine()) != null; ) {
                var words = line.split(" ");
                var numbers = List.of(words).stream().skip(2).mapToInt(Integer::parseInt).toArray();
                new AmqpLoad(words[0], words[1], numbers[2], numbers[3]).run(numbers[0], numbers[1], numbers[4], numbers[5]);
            }
        } catch (Exception error) {
            fail(error);
        }
    }

    private static void fail(Exception error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    private static void acquire(Semaphore semaphore, int permits, String what) throws InterruptedException {
        if (!semaphore.tryAcquire(permits, PATIENCE_SECONDS, TimeUnit.SECONDS)) {
            throw new IllegalStateException("timed out waiting for " + what);
        }
    }

    private Session session() throws JMSException {
        var connection = factory.createConnection();
        connections.add(connection);
        connection.setExceptionListener(AmqpLoad::fail);
        connection.start();
        return connection.createSession(Session.AUTO_ACKNOWLEDGE);
    }

    private void run(int producers, int consumers, int warmup, int seconds) throws Exception {
        for (int number = 0; number < consumers; number++) {
            var session = session();
            session.createConsumer(session.createQueue(queue)).setMessageListener(this::consume);
        }
        var threads = new ArrayList<Thread>();
        for (int number = 0; number < producers; number++) {
            var session = session();
            threads.add(new Thread(() -> produce(session)));
        }
        threads.forEach(Thread::start);

        TimeUnit.SECONDS.sleep(warmup);
        System.out.println("begin");
        long begin = System.nanoTime(), acceptedBefore = accepted.sum(), receivedBefore = received.sum();
        TimeUnit.SECONDS.sleep(seconds);
        long end = System.nanoTime();
        long messages = Math.min(accepted.sum() - acceptedBefore, received.sum() - receivedBefore);
        System.out.println("end");

        isStopping = true;
        for (var thread : threads) {
            thread.join();
        }
        acquire(backlog, BACKLOG_MAX, "the last messages");
        for (var connection : connections) {
            connection.close();
        }
        if (accepted.sum() != received.sum()) {
            throw new IllegalStateException(accepted + " messages were accepted, and " + received + " received");
        }
        var sorted = latencies.stream().filter(it -> it[0] >= begin && it[0] < end).mapToLong(it -> it[1]).sorted().toArray();
        System.out.println("{\"rate\": " + messages * 1e9 / (end - begin)
                + ", \"p50\": " + percentileMs(sorted, 50) + ", \"p99\": " + percentileMs(sorted, 99) + "}");
    }

    private static double percentileMs(long[] sorted, int percent) {
        return sorted.length == 0 ? 0 : sorted[(int) ((long) sorted.length * percent / 100)] / 1e6;
    }

    private void consume(Message message) {
        try {
            long scheduled = ((BytesMessage) message).readLong();
            if (rate > 0) {
                latencies.add(new long[] {scheduled, System.nanoTime() - scheduled});
            }
            received.increment();
            backlog.release();
        } catch (JMSException error) {
            fail(error);
        }
    }

    private void produce(Session session) {
        var window = new Semaphore(inFlight);
        var listener = new CompletionListener() {
            @Override
            public void onCompletion(Message message) {
                accepted.increment();
                window.release();
            }

            @Override
            public void onException(Message message, Exception error) {
                fail(error);
            }
        };
        // Different bodies, in case a broker compresses.
        var random = new Random();
        var pool = new byte[1 << 20];
        random.nextBytes(pool);
        var body = new byte[MESSAGE_BYTES];
        try {
            var producer = session.createProducer(session.createQueue(queue));
            long start = System.nanoTime();
            for (long number = 0; !isStopping; number++) {
                // Latency counts from the schedule, so that a stalled send does not hide its followers' delay.
                long scheduled = rate == 0 ? 0 : start + number * 1_000_000_000L / rate;
                while (rate > 0 && System.nanoTime() < scheduled) {
                    LockSupport.parkNanos(scheduled - System.nanoTime());
                }
                ByteBuffer.wrap(body).putLong(scheduled).put(pool, random.nextInt(pool.length - body.length), body.length - Long.BYTES);
                var message = session.createBytesMessage();
                message.writeBytes(body);
                acquire(backlog, 1, "the consumers");
                if (inFlight == 0) {
                    producer.send(message);
                    accepted.increment();
                } else {
                    acquire(window, 1, "an outcome");
                    producer.send(message, listener);
                }
            }
            acquire(window, inFlight, "the last outcomes");
        } catch (Exception error) {
            fail(error);
        }
    }
}
