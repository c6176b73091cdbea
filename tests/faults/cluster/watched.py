"""A cluster under a light load that a Prometheus watches."""

from __future__ import annotations

import contextlib
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from confluent_kafka import Producer

from harness import programs
from harness.brokers import Ottla, ottla_binary
from harness.cluster import Cluster
from harness.moves import ottla, status
from harness.prometheus import SCRAPE_SECONDS, Prometheus
from harness.proxy import Links
from harness.routes import Routes
from harness.table import expect
from harness.wire import batch_of

TOPIC, PARTITIONS = "steady", 6
TOKEN = "for-prometheus"
DISK_BYTES = 256 << 20
CONNECTIONS = 64
PATIENCE_SECONDS = 90.0
STALLED_SCRAPES = 2
OF_AN_OUTAGE = {
    f"Ottla{name}"
    for name in ("ClusterDown", "BrokerDown", "BrokerUnreachable", "NoController", "PartitionsLeaderless")
    + ("PartitionsUnderReplicated", "ReassignmentSlow")
}
LARGE_BATCH = batch_of([bytes(250_000)], int(time.time() * 1000))


def patiently(what: str, get: Callable[[], object], wanted: object) -> None:
    """Like `eventually`, and seldom enough to leave the CPU to many brokers."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while (got := get()) != wanted and time.monotonic() < deadline:
        time.sleep(0.25)
    expect(what, got, wanted)


def run_offline(*arguments: str) -> None:
    """An `ottla` command that asks no broker, and must succeed."""
    done = subprocess.run([str(ottla_binary()), *arguments], capture_output=True, text=True, check=False)
    expect(f"ottla {' '.join(arguments)}: {done.stderr}", done.returncode, 0)


class Watched(Cluster):
    """Each broker has a small file system in memory, so that no alert depends on the disk of the machine."""

    def __init__(self, home: Path, job: str, port: int, count: int) -> None:
        self.job, self.count = job, count
        self.token_file, self.certificates = home / "token", home / "certificates"
        super().__init__(home, count, port, admin_token=f"file:{self.token_file}", limits_connections=str(CONNECTIONS))
        self.token_file.write_text(TOKEN)
        self.targets = [broker.settings["admin_listen"] for broker in self.brokers.values()]
        self.links: Links | None = None
        self.closing = threading.Event()
        self.load = threading.Thread(target=self.trickle, daemon=True)
        self.prometheus: Prometheus | None = None
        self.longest_outage = 0.0
        self.paused = ""
        """The admin address of the broker that stands still on purpose."""

    def make(self, number: int) -> Ottla:
        broker, disk = super().make(number), self.home / f"disk-{number}"
        disk.mkdir()
        programs.loud("mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", str(disk))
        broker.data_dir = disk / "data"
        broker.configure(admin_listen=f"127.0.0.1:{self.port + 300 + number}")
        return broker

    def seeds(self) -> str:
        return super().seeds() if self.count > 1 else ""

    def begin(self) -> None:
        """Start the brokers and the load. Those of the job `ottla-cut` reach each other over links that can be cut."""
        if self.job == "ottla-cut":
            self.links = Links({number: (self.port + 200 + number, self.port + 100 + number) for number in self.ids})
            seeds = ",".join(f"127.0.0.1:{self.port + 200 + number}" for number in self.ids)
            for number, broker in self.brokers.items():
                broker.configure(cluster_advertise=f"127.0.0.1:{self.port + 200 + number}", cluster_seeds=seeds)
        if self.count == 1:
            self.certify(days=365)
            self.brokers[1].configure(tls_dir=str(self.certificates / "broker-1"))
        self.start()
        self.create(TOPIC, PARTITIONS, self.count)
        self.wait_whole()
        if self.count > 1:
            self.load.start()

    def trickle(self) -> None:
        """Write to each partition twice a second. Other scenarios check what becomes of records."""
        producer = Producer({"bootstrap.servers": self.bootstrap, "reconnect.backoff.max.ms": 500, "log_level": 0})
        while not self.closing.wait(0.5):
            for partition in range(PARTITIONS):
                producer.produce(TOPIC, b"steady", partition=partition)
            producer.poll(0)
        producer.purge()

    def close(self) -> None:
        self.closing.set()
        if self.load.is_alive():
            self.load.join()
        self.remove()
        if self.links:
            self.links.remove()

    def certify(self, days: int) -> None:
        run_offline("cluster", "certs", "--dir", str(self.certificates), "--days", str(days))

    def run(self, *arguments: str, at: int = 1) -> None:
        """Run an `ottla` command until it succeeds: a partition that it needs may be between two leaders."""

        def failure() -> str | None:
            said = ottla(self, at, *arguments)
            return said.text if said.code else None

        patiently(f"ottla {' '.join(arguments)}", failure, None)

    def create(self, topic: str, partitions: int, replicas: int, **configs: str) -> None:
        with Routes(self.bootstrap, PATIENCE_SECONDS) as routes:
            routes.create_topic(topic, partitions, replicas, **configs)

    def offer(self, topic: str, batch: bytes = LARGE_BATCH) -> int:
        """Send a batch to partition 0, once; the error code."""
        with Routes(self.bootstrap, PATIENCE_SECONDS) as routes:
            return routes.to(routes.leader(topic, 0)).produce(topic, 0, batch)[0]

    def write(self, topic: str, batch: bytes = LARGE_BATCH, times: int = 1) -> None:
        for _ in range(times):
            patiently(f"a write to {topic}", lambda: self.offer(topic, batch), 0)

    def wait_whole(self) -> None:
        def problems() -> list[str]:
            told = status(self, 1)
            return told["problems"] + ["replicas move"] * bool(told["reassigning_partitions"])

        patiently(f"problems of {self.job}", problems, [])

    def wait_series(self, expression: str, count: int) -> None:
        prometheus = self.prometheus
        assert prometheus is not None
        patiently(expression, lambda: len(prometheus.query(expression)), count)

    def wait_missed(self) -> None:
        """Wait until a scrape of one broker has failed."""
        self.wait_series(f'up{{job="{self.job}"}} == 0', 1)

    def wait_scraped(self) -> None:
        """Wait until Prometheus has scraped each broker anew."""
        self.wait_series(f'timestamp(ottla_build_info{{job="{self.job}"}}) > {time.time()}', len(self.targets))

    def wait_seen(self) -> None:
        """Wait until the alerts tell of the cluster as it is now."""
        self.wait_scraped()
        prometheus, now = self.prometheus, time.time()
        assert prometheus is not None
        patiently("an evaluation of all rules", lambda: prometheus.evaluated() > now, True)

    @contextlib.contextmanager
    def briefly(self, heals: bool = True) -> Iterator[None]:
        """Around an outage that is meant to be too short for an alert. With `heals`, it lasts until all is whole."""
        began = time.monotonic()
        yield
        if heals:
            self.wait_whole()
        self.longest_outage = max(self.longest_outage, time.monotonic() - began)

    def excused(self, waits: dict[str, float], span: str) -> set[str]:
        """The alerts that were right to fire in the `span` since the last call, because the machine was busy.

        It has made a brief outage long, or has kept brokers that run from answering Prometheus in time.
        """
        lasted, paused = self.longest_outage, self.paused
        self.longest_outage, self.paused = 0.0, ""
        assert self.prometheus is not None
        slow = f'(scrape_duration_seconds{{job="{self.job}", instance!="{paused}"}} >= {0.99 * SCRAPE_SECONDS})'
        if self.prometheus.query(f"count_over_time({slow}[{span}:{SCRAPE_SECONDS}s]) >= {STALLED_SCRAPES}"):
            return OF_AN_OUTAGE
        # Prometheus sees the end of an outage up to one scrape and one evaluation late.
        return {name for name in OF_AN_OUTAGE if lasted + 2 * SCRAPE_SECONDS >= waits[name]}
