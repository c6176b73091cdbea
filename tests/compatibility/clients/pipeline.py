"""What the scenarios of `frameworks` share: three brokers behind a gate, JVMs, real text in, and a reader of `out`."""

from __future__ import annotations

import itertools
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from pydoc_data.topics import topics

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from gate import Api, Gate, Hold, Phase
from harness import programs
from harness.cluster import Cluster
from harness.routes import Routes
from harness.table import expect
from harness.wire import LATEST

WAIT_SECONDS = 180.0
FIRST_LINES, FEED_SECONDS = 2000, 0.05
"""So many lines at once, and then one at a time: slowly, so that a busy machine keeps up too."""
JAVA = ("java", "-Xmx512m", *programs.QUICK_JVM, "-Dorg.slf4j.simpleLogger.showDateTime=true")


def compiled(name: str) -> str:
    """The class path of the Maven project of that name, beside this file."""
    project = Path(__file__).resolve().parent / name
    build = programs.CACHE / f"{name}-{programs.digest(project)}"
    with programs.locked(name):
        if not (build / "classpath").exists():
            goals = ["compile", "dependency:build-classpath", f"-Dmdep.outputFile={build}/classpath.new"]
            programs.loud("mvn", "-q", "-B", "-f", str(project / "pom.xml"), f"-Dottla.build={build}", *goals)
            (build / "classpath.new").rename(build / "classpath")
    return f"{build}/classes:{(build / 'classpath').read_text().strip()}"


def text() -> Iterator[str]:
    """Python's language reference in numbered lines, endless. ASCII: Connect's source takes bytes for characters."""
    lines = "\n".join(topics.values()).encode("ascii", "ignore").decode().splitlines()
    return (f"{n} {line}" for n, line in enumerate(itertools.cycle(filter(None, lines))))


@contextmanager
def feeding(write: Callable[[list[str]], None]) -> Iterator[list[str]]:
    """Write text until the block ends; gives the lines written."""
    written: list[str] = []
    enough = threading.Event()

    def feed(lines: Iterator[str]) -> None:
        while not enough.wait(FEED_SECONDS):
            some = list(itertools.islice(lines, 1 if written else FIRST_LINES))
            write(some)
            written.extend(some)

    with ThreadPoolExecutor(1) as pool:
        feeder = pool.submit(feed, text())
        try:
            yield written
        finally:
            enough.set()
        feeder.result()


class Output:
    """A reader of the topic `out`."""

    def __init__(self, bootstrap: str, partitions: int, isolation: str) -> None:
        options = {"group.id": "by-assignment", "enable.auto.commit": False, "enable.partition.eof": True}
        quick = {"reconnect.backoff.max.ms": 500, "fetch.queue.backoff.ms": 50, "log_level": 0}
        self.consumer = Consumer({"bootstrap.servers": bootstrap, "isolation.level": isolation, **options, **quick})
        self.consumer.assign([TopicPartition("out", partition, 0) for partition in range(partitions)])
        self.values: list[str] = []
        self.reached = [0] * partitions
        """The offset up to which it has read each partition."""

    def poll(self) -> None:
        for message in self.consumer.consume(50_000, 0.05):
            if not message.error():
                self.values.append(message.value().decode())
                self.reached[message.partition()] = message.offset() + 1
            elif message.error().code() == KafkaError._PARTITION_EOF:
                self.reached[message.partition()] = message.offset()
            else:
                raise KafkaException(message.error())

    def has_reached(self, ends: list[int]) -> bool:
        self.poll()
        return all(reached >= end for reached, end in zip(self.reached, ends, strict=True))

    def close(self) -> None:
        self.consumer.close()


class Pipeline:
    """Starts the cluster and makes the topics `in` and `out`. The stack ends all processes."""

    def __init__(self, cluster: Cluster, classpath: str, partitions: int, stack: ExitStack) -> None:
        self.cluster, self.home, self.classpath, self.partitions = cluster, cluster.home, classpath, partitions
        self.began = time.monotonic()
        stack.callback(cluster.remove)
        self.gate = stack.enter_context(closing(Gate(list(cluster.brokers.values()))))
        self.bootstrap = self.gate.bootstrap
        cluster.start()
        with Routes(cluster.bootstrap) as routes:
            for topic in ("in", "out"):
                routes.create_topic(topic, partitions)
                cluster.wait_led(topic, partitions)
        self.output = stack.enter_context(closing(Output(self.bootstrap, partitions, "read_committed")))
        self.jvms: dict[str, subprocess.Popen[bytes]] = {}
        stack.callback(lambda: self.kill(*self.jvms))

    def start(self, name: str, main: str, *arguments: str) -> None:
        # A killed JVM leaves its temporary files behind.
        command = [*JAVA, f"-Djava.io.tmpdir={self.home}", "-cp", self.classpath, main, *arguments]
        with open(self.home / f"log-{name}", "ab") as log:
            self.jvms[name] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self, *names: str) -> None:
        for name in names:
            self.jvms[name].kill()
            self.jvms.pop(name).wait()

    def until(self, what: str, holds: Callable[[], object], seconds: float = WAIT_SECONDS) -> None:
        """Read the output until something holds. No JVM may end meanwhile."""
        deadline = time.monotonic() + seconds
        while not holds():
            self.output.poll()
            for name, jvm in self.jvms.items():
                expect(f"the exit code of {name}", jvm.poll(), None)
            if time.monotonic() > deadline:
                raise TimeoutError(f"not after {seconds:.0f} s: {what}; {len(self.output.values)} records out")
        print(f"{time.monotonic() - self.began:6.1f} s, {len(self.output.values):7} records out: {what}", flush=True)

    def ends(self) -> list[int]:
        with Routes(self.cluster.bootstrap) as routes:
            return [routes.offset("out", partition, LATEST) for partition in range(self.partitions)]

    def goes_on(self) -> None:
        """Wait until the transactions that are open in `out` have ended, and more is committed after them."""
        ends = self.ends()
        self.until("open transactions have ended", lambda: self.output.has_reached(ends))
        count = len(self.output.values)
        self.until("more is committed", lambda: len(self.output.values) > count)

    @contextmanager
    def held(self, client: str, phase: Phase) -> Iterator[Hold]:
        """Stop a client in that phase while the block runs. Its request or answer is lost."""
        hold = self.gate.hold(client, phase)
        self.until(f"{client} is held {phase}", hold.reached)
        yield hold
        hold.drop()

    def kill_broker(self, client: str, turn: int) -> None:
        """Kill a broker as it answers a client: in turns, a commit and a batch. The work must go on without it."""
        with self.held(client, Phase(Api.Produce if turn % 2 else Api.EndTxn, answered=True)) as hold:
            hold.broker.kill()
        self.goes_on()
        hold.broker.start()
        self.cluster.wait_caught_up(int(hold.broker.settings["broker_id"]), "out", self.partitions)

    @contextmanager
    def feeding_topic(self) -> Iterator[list[str]]:
        """As `feeding`, into all partitions of `in`."""
        options = {"enable.idempotence": True, "reconnect.backoff.max.ms": 500, "log_level": 0}
        producer = Producer({"bootstrap.servers": self.bootstrap, **options})
        outcomes: set[KafkaError | None] = set()

        def write(lines: list[str]) -> None:
            for line in lines:
                producer.produce("in", line, key=line, on_delivery=lambda error, _: outcomes.add(error))
            producer.poll(0)

        with feeding(write) as written:
            yield written
        expect("lines left in the producer", producer.flush(WAIT_SECONDS), 0)
        expect("errors of the producer", outcomes, {None})

    def finish(self, count: int) -> tuple[list[str], int]:
        """Wait for so many records, and read on to the end: the committed values, and how many others were aborted."""
        self.until(f"all {count} have come", lambda: len(self.output.values) >= count)
        ends = self.ends()
        self.until("no transaction is open", lambda: self.output.has_reached(ends))
        with closing(Output(self.bootstrap, self.partitions, "read_uncommitted")) as everything:
            self.until("aborted records are counted", lambda: everything.has_reached(ends))
        for number, broker in self.cluster.brokers.items():
            expect(f"the exit code of broker {number}", broker.exit_code(0), None)
        return self.output.values, len(everything.values) - len(self.output.values)
