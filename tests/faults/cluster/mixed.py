"""What a cluster goes through in an ordinary day, all at once, for as long as wanted."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from harness.cluster import Cluster
from harness.commits import PASSING, SESSION_MS, Groups
from harness.measure import anonymous_mb
from harness.routes import Routes
from harness.table import render
from harness.wire import EARLIEST

from .records import GAP_LIMIT, REPLICAS, Rounds, Settings

ROUND_SECONDS = 50.0
"""How long all work goes on between two restarts."""
READ, READ_PARTITIONS = "read", 4
SHORT, SHORT_BYTES, VALUE = "short", 1 << 20, b"x" * 1000
PROTOCOLS = ("classic", "consumer")
PATIENCE = 30.0
"""How long a client may wait while a broker is away."""
BROKEN_OFF = (*PASSING, KafkaError._TIMED_OUT_QUEUE, KafkaError._DESTROY)
MEMBER_PATIENCE = 2 * SESSION_MS / 1000 + PATIENCE
"""How long a member may wait for partitions. If the leaving of the one before it was lost with the coordinator, that
one's session has to end first, and a new coordinator counts it anew."""
SPARE_MB, SPARE_FILES, GROWTH = 64, 64, 1.25


class Mixed(Rounds):
    """Load, groups whose members come and go, topics made and deleted, retention; each minute a broker is restarted."""

    def __init__(self, cluster: Cluster, settings: Settings) -> None:
        super().__init__(cluster, settings)
        self.wrong: list[str] = []
        self.done: dict[str, int] = {}
        self.groups: list[Groups] = []
        self.sizes: dict[int, list[tuple[float, int]]] = {number: [] for number in cluster.ids}
        """Of each broker before each restart: memory in MB, and open descriptors without those of its log."""
        self.stopping = threading.Event()
        self.threads: list[threading.Thread] = []

    def start(self) -> None:
        super().start()
        with Routes(self.cluster.bootstrap) as routes:
            routes.create_topic(READ, READ_PARTITIONS, REPLICAS)
            routes.create_topic(SHORT, 1, REPLICAS, segment_bytes=str(SHORT_BYTES), retention_bytes=str(SHORT_BYTES))
        self.groups = [Groups(self.cluster.bootstrap, READ, READ_PARTITIONS, 1, 2, protocol) for protocol in PROTOCOLS]
        for groups in self.groups:
            groups.start()
        jobs: dict[str, Callable[[int], None]] = {"topics": self.come_and_go, "short": self.write_short}
        jobs |= {f"guests-{protocol}": lambda at, protocol=protocol: self.visit(protocol, at) for protocol in PROTOCOLS}
        self.threads = [threading.Thread(target=self.run, args=job, daemon=True) for job in jobs.items()]
        for thread in self.threads:
            thread.start()

    def run(self, name: str, job: Callable[[int], None]) -> None:
        """Do a job again and again, and note what it raises."""
        self.done[name] = 0
        while not self.stopping.is_set():
            try:
                job(self.done[name])
                self.done[name] += 1
            except Exception as failure:
                self.wrong.append(f"{name}, time {self.done[name]}: {failure!r}")
                self.stopping.wait(1.0)

    def come_and_go(self, at: int) -> None:
        """Create a topic of twelve partitions, write to it, and delete it."""
        name = f"passing-{at}"
        admin = AdminClient({"bootstrap.servers": self.cluster.bootstrap, "log_level": 0})
        patiently(lambda: admin.create_topics([NewTopic(name, 12, REPLICAS)])[name].result(PATIENCE), KafkaError.TOPIC_ALREADY_EXISTS)
        producer = Producer({"bootstrap.servers": self.cluster.bootstrap, "enable.idempotence": True, "log_level": 0})
        for partition in range(12):
            producer.produce(name, VALUE, partition=partition)
        if left := producer.flush(PATIENCE):
            raise TimeoutError(f"{left} records of {name} are not acknowledged after {PATIENCE} s")
        patiently(lambda: admin.delete_topics([name])[name].result(PATIENCE), KafkaError.UNKNOWN_TOPIC_OR_PART)

    def write_short(self, _: int) -> None:
        """Write to a topic that keeps little."""
        producer = Producer({"bootstrap.servers": self.cluster.bootstrap, "log_level": 0})
        for _ in range(500):
            producer.produce(SHORT, VALUE)
        if left := producer.flush(PATIENCE):
            raise TimeoutError(f"{left} records of {SHORT} are not acknowledged after {PATIENCE} s")
        self.stopping.wait(0.5)

    def visit(self, protocol: str, at: int) -> None:
        """A member joins a group, reads, commits and leaves."""
        settings = {
            "bootstrap.servers": self.cluster.bootstrap,
            "group.id": f"guests-{protocol}",
            "group.protocol": protocol,
            "auto.offset.reset": "earliest",
            "log_level": 0,
        }
        consumer = Consumer(settings)
        consumer.subscribe([SHORT])
        deadline, seen = time.monotonic() + MEMBER_PATIENCE, 0
        try:
            while seen < 200 and not self.stopping.is_set():
                message = consumer.poll(0.5)
                if message and message.error() and message.error().code() not in BROKEN_OFF:
                    raise KafkaException(message.error())
                seen += 1 if message and not message.error() else 0
                if time.monotonic() > deadline:
                    raise TimeoutError(f"member {at} has read {seen} records after {MEMBER_PATIENCE} s")
        finally:
            consumer.close()

    def calm(self) -> dict[int, int]:
        self.stopping.wait(ROUND_SECONDS)
        return super().calm()

    def victim(self, number: int, _leaders: dict[int, int]) -> int:
        return self.cluster.ids[(number - 1) % len(self.cluster.ids)]

    def strike(self, victim: int) -> str:
        broker = self.cluster.brokers[victim]
        self.sizes[victim].append((anonymous_mb(broker.pid), open_besides_log(broker.pid)))
        promised = [groups.promised() for groups in self.groups]
        killed = self.draw.random() < 0.5
        broker.kill() if killed else broker.stop()
        self.back_at = time.monotonic()
        ready = broker.start()
        for groups, acked in zip(self.groups, promised, strict=True):
            self.wrong += groups.judge(acked)
        return f"{'killed' if killed else 'stopped'}, ready in {ready:.0f} ms"

    def finish(self) -> bool:
        self.stopping.set()
        for thread in self.threads:
            thread.join(3 * PATIENCE)
        for groups in self.groups:
            self.wrong += groups.finish() + groups.judge(groups.promised())
            groups.close()
        with Routes(self.cluster.bootstrap) as routes:
            if routes.offset(SHORT, 0, EARLIEST) == 0:
                self.wrong.append(f"retention: topic {SHORT} still has its first record")
        self.wrong += [f"never done: {name}" for name, times in self.done.items() if not times]
        passed = super().finish()
        self.wrong += self.silent() + grown(self.sizes)
        sizes = [(number, *(f"{mb:.0f} MB, {files} descriptors" for mb, files in all)) for number, all in self.sizes.items()]
        print("\n" + render(("broker", *(f"restart {at + 1}" for at in range(max(map(len, self.sizes.values()))))), padded(sizes)))
        print(f"done: {self.done}")
        for wrong in self.wrong[:20]:
            print(f"  {wrong}")
        return passed and not self.wrong

    def silent(self) -> list[str]:
        """Brokers that did not answer for longer than a restart takes."""
        found = []
        for number, told in self.watch.told.items():
            longest = max((after.at - before.at for before, after in zip(told, told[1:], strict=False)), default=GAP_LIMIT)
            if longest >= GAP_LIMIT:
                found.append(f"broker {number} did not answer for {longest:.1f} s")
        return found


def open_besides_log(pid: int) -> int:
    """Open descriptors of a process, without those of files, which grow with what is stored."""
    links = (Path("/proc") / str(pid) / "fd").iterdir()
    return sum(not Path(os.path.realpath(link)).is_file() for link in links)


def patiently(ask: Callable[[], object], done: int) -> None:
    """Ask until it is done: an earlier answer may have been lost with its broker."""
    deadline = time.monotonic() + PATIENCE
    while True:
        try:
            ask()
            return
        except KafkaException as failure:
            code = failure.args[0].code()
            if code == done:
                return
            if code not in PASSING or time.monotonic() > deadline:
                raise


def grown(sizes: dict[int, list[tuple[float, int]]]) -> list[str]:
    """Brokers that were larger before their last restart than before the one before, after as long a time."""
    found = []
    for number, all in sizes.items():
        if len(all) < 3:
            continue
        (mb, files), (last_mb, last_files) = all[-2:]
        if last_mb > GROWTH * mb + SPARE_MB or last_files > GROWTH * files + SPARE_FILES:
            found.append(f"broker {number} grows: {mb:.0f} MB and {files} descriptors, then {last_mb:.0f} MB and {last_files} descriptors")
    return found


def padded(rows: list[tuple[object, ...]]) -> list[tuple[object, ...]]:
    """Rows of one length."""
    width = max(map(len, rows))
    return [row + ("",) * (width - len(row)) for row in rows]
