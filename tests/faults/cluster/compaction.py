"""A compacted topic stays the same table on every replica, and as small, whatever happens while it is cleaned."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from confluent_kafka import ElectionType, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient
from harness import compacted, moves
from harness.cluster import Cluster
from harness.compacted import PASSES, WAIT_SECONDS, WRITTEN, Record
from harness.routes import Routes
from harness.table import eventually, expect

from .records import REPLICAS, Settings
from .repair import BLOCK, MENDED, flip, say

KEYS, UPDATES, VALUE_BYTES, SEGMENT_BYTES = 1500, 10_000, 1000, 1 << 20
SLOWLY = str(12 << 20)
"""Bytes a second at which a pass lasts long enough to be interrupted."""
SMALL = KEYS * VALUE_BYTES + 2 * SEGMENT_BYTES
"""The table, its indexes, and the Raft segment that a follower keeps."""
THREADS = 3


class Table:
    """A topic of one partition, and all that was written to it."""

    def __init__(self, cluster: Cluster, settings: Settings, topic: str, **configs: str) -> None:
        self.cluster, self.draw, self.topic = cluster, settings.draw, topic
        self.written: list[Record] = []
        with Routes(cluster.bootstrap) as routes:
            routes.create_topic(topic, 1, REPLICAS, segment_bytes=str(SEGMENT_BYTES), **configs)

    def write(self) -> None:
        """Some keys are rare, so that every segment has records that stay. One record in twenty is a tombstone."""
        keys = [b"key-%d" % int(KEYS * self.draw.random() ** 3) for _ in range(UPDATES)]
        updates = [(key, self.draw.randbytes(VALUE_BYTES) if self.draw.randrange(20) else None) for key in keys]
        compacted.write(self.cluster.bootstrap, self.topic, updates)
        self.written += [Record(offset, *update) for offset, update in enumerate(updates, len(self.written))]

    def replicas(self) -> list[int]:
        return list(self.cluster.view(self.topic).parts[0].replicas)

    def leader(self) -> int:
        while True:
            self.cluster.wait_led(self.topic, 1)
            if leader := self.cluster.view(self.topic).leaders().get(0):
                return leader

    def status(self) -> dict:
        return compacted.status(self.cluster.bootstrap, self.topic)

    def holds(self, when: str, wanted: list[Record]) -> None:
        compacted.expect_each(f"{self.topic} {when}", compacted.read(self.cluster.bootstrap, self.topic), wanted)

    def holds_newest(self, when: str) -> None:
        eventually(f"the cleaned end {when}", lambda: self.status().get("cleaned_end"), len(self.written), WAIT_SECONDS)
        self.holds(when, compacted.newest(self.written))

    def is_cleaned(self, when: str) -> None:
        """Every replica's files must shrink, and only the newest records be read."""
        homes = [compacted.directory(self.cluster.brokers[number], self.topic) for number in self.replicas()]

        def too_large() -> list[int]:
            return [size for size in map(compacted.disk_bytes, homes) if size > SMALL]

        eventually(f"bytes of replicas that stay large {when}", too_large, [], WAIT_SECONDS)
        self.holds_newest(when)
        sizes = [compacted.disk_bytes(home) for home in homes]
        say(f"{self.topic} {when}: {len(self.written)} records of {VALUE_BYTES} bytes have left {sizes} bytes")

    def begin_cleaning(self) -> int:
        """Write, and return the leader once it is in the middle of a pass."""
        self.write()
        leader = self.leader()
        metric = self.cluster.brokers[leader].metric
        passes, written = metric(PASSES), metric(WRITTEN)
        compacted.compact(self.cluster.bootstrap, self.topic, "--no-wait")
        eventually("the cleaner writes", lambda: metric(WRITTEN) > written, True, WAIT_SECONDS)
        expect("passes that are complete", metric(PASSES), passes)
        return leader

    def move(self, replicas: list[int]) -> None:
        expect("a move", moves.reassign(self.cluster.bootstrap, self.topic, {0: replicas}), {0: 0})
        eventually("replicas", self.replicas, replicas, WAIT_SECONDS)
        moves.wait_moved(self.cluster, replicas[0])

    def killed(self) -> None:
        leader = self.begin_cleaning()
        victims = leader, self.draw.choice([number for number in self.replicas() if number != leader])
        for number in victims:
            self.cluster.brokers[number].kill()
        self.cluster.start(*victims)
        self.leader()
        self.is_cleaned(f"after kill -9 of brokers {victims}")

    def moved(self) -> None:
        """The new replica is behind the Raft cut, so it copies cleaned segments."""
        (spare,) = set(self.cluster.ids) - set(self.replicas())
        leader = self.begin_cleaning()
        self.move([spare if number == leader else number for number in self.replicas()])
        self.leader()
        self.is_cleaned(f"after a move from broker {leader} to {spare}")

    def damaged(self) -> None:
        """The reader that finds the damage sees no error."""
        broker = self.cluster.brokers[self.leader()]
        files = compacted.directory(broker, self.topic).glob("cleaned/*.log")
        size, file = max((file.stat().st_size, file) for file in files)
        position, bit = self.draw.randrange(size // BLOCK * BLOCK), self.draw.randrange(8)
        flip(file, position, bit)
        say(f"flipped bit {bit} of byte {position} of {file}")
        self.holds_newest("with a flipped bit")
        eventually("the segment is mended", lambda: MENDED in broker.log(), True, WAIT_SECONDS)

    def led_by_each(self) -> None:
        admin = AdminClient({"bootstrap.servers": self.cluster.bootstrap, "log_level": 0})

        def elected() -> int:
            with suppress(KafkaException):
                admin.elect_leaders(ElectionType.PREFERRED, [TopicPartition(self.topic, 0)]).result(WAIT_SECONDS)
            return self.leader()

        replicas = self.replicas()
        for at, number in enumerate(replicas):
            self.move(replicas[at:] + replicas[:at])
            eventually("the leader", elected, number, WAIT_SECONDS)
            self.holds_newest(f"at broker {number}")
        say(f"brokers {replicas} serve the same records of {self.topic}")


def clean_many(cluster: Cluster, settings: Settings) -> None:
    """Each broker leads more partitions than it has cleaners, and all are due at once."""
    bootstrap, topic, partitions = cluster.bootstrap, "many", (THREADS + 1) * len(cluster.ids)
    with Routes(bootstrap) as routes:
        routes.create_topic(topic, partitions, REPLICAS, cleanup_policy="compact", min_cleanable_dirty_ratio="1")
    keys = [b"key-%d" % settings.draw.randrange(KEYS) for _ in range(UPDATES)]
    compacted.write(bootstrap, topic, [(key, settings.draw.randbytes(VALUE_BYTES)) for key in keys])
    written = [compacted.read(bootstrap, topic, partition) for partition in range(partitions)]
    expect("records before the cleaning", sum(map(len, written)), UPDATES)
    compacted.compact(bootstrap, topic)
    for at, records in enumerate(written):
        compacted.expect_each(f"{topic}-{at}", compacted.read(bootstrap, topic, at), compacted.newest(records))
    say(f"{partitions} partitions that were cleaned together hold only their newest records")


def run(home: Path, port: int, settings: Settings) -> bool:
    """Kill -9 and a move amid cleanings, and a flipped bit: each replica shrinks, and serves the same table."""
    cleaners = {"compaction_bytes_per_second": SLOWLY, "compaction_threads": str(THREADS)}
    cluster = Cluster(home, REPLICAS + 1, port, cluster_balance="false", **cleaners)
    try:
        cluster.start()
        # With this ratio it is cleaned on request only.
        table = Table(cluster, settings, "table", cleanup_policy="compact", min_cleanable_dirty_ratio="1")
        table.killed()
        table.moved()
        table.led_by_each()
        table.damaged()
        clean_many(cluster, settings)
        return True
    finally:
        cluster.remove()
