"""Brokers of a released version beside this one: each must understand what the other writes, sends and stores."""

from __future__ import annotations

import re
import time
from array import array
from dataclasses import dataclass

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic

from harness import check
from harness.brokers import Ottla, ottla_binary
from harness.cluster import Cluster
from harness.commits import Groups
from harness.load import UNACKED, Ledger
from harness.migration import IN_USE
from harness.routes import Routes
from harness.table import expect
from harness.wire import EARLIEST, LATEST

from . import level, registry, throttle, tiering
from .queue_load import QueueLoad
from .records import REPLICAS, TOPIC, Rounds, Settings, clock

READ, READ_PARTITIONS = "read", 4
GROUPS, MEMBERS = 2, 2
PROTOCOLS = ("classic", "consumer")
KEPT = "kept-{}"
WRITTEN, TRIMMED = 10, 4
WORK_SECONDS = 60.0
CUT_TAIL = ("cut an unsynced tail", "truncated an unsynced tail")
DAMAGED = (
    "is damaged",
    "is corrupt",
    "a corrupt directory",
    "corrupt ranges are not served",
    "could not be read",
    "cannot be read",
    "cannot be decoded",
    "cannot parse the metric line",
    "failed to decode a heartbeat response",
    "failed to read a request before authentication",
    "malformed message from a peer",
    "newer version",
    "replica-divergence",
)
"""What a broker logs about bytes that it does not understand."""


@dataclass
class Kept:
    """What one step has made, and the next ones check."""

    topic: str
    partitions: int
    configs: dict[str, str]


class Upgrade(Rounds):
    """Brokers of a released version (--old) are replaced one by one by this one, and back, several times, and forward
    again. The load never stops."""

    def __init__(self, cluster: Cluster, settings: Settings) -> None:
        assert settings.old, "the released binary is named by --old"
        super().__init__(cluster, settings)
        self.kept: list[Kept] = []
        self.wrong: list[str] = []
        self.groups: list[Groups] = []
        for broker in cluster.brokers.values():
            broker.binary = settings.old

    def start(self) -> None:
        super().start()
        level.has_formats(self.cluster, level.NEWEST, "of the release, which must support rolling upgrades")
        bootstrap = self.cluster.bootstrap
        with Routes(bootstrap) as routes:
            routes.create_topic(READ, READ_PARTITIONS, REPLICAS)
        self.admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
        self.groups = [Groups(bootstrap, READ, READ_PARTITIONS, GROUPS, MEMBERS, protocol) for protocol in PROTOCOLS]
        for groups in self.groups:
            groups.start()
        self.queue = QueueLoad(bootstrap)

    @property
    def count(self) -> int:
        """Each round replaces a broker's binary. The last pass leaves this build on every broker."""
        return (self.settings.rounds * 2 + 1) * len(self.cluster.ids)

    def round(self, number: int) -> None:
        super().round(number)
        if number == self.count - len(self.cluster.ids):
            self.scan_under_load("rolled back")

    def victim(self, number: int, _leaders: dict[int, int]) -> int:
        return self.cluster.ids[(number - 1) % len(self.cluster.ids)]

    def strike(self, victim: int) -> str:
        broker = self.cluster.brokers[victim]
        promised = [groups.promised() for groups in self.groups]
        what = self.replace(broker)
        for groups, acked in zip(self.groups, promised, strict=True):
            self.wrong += groups.judge(acked)
        self.queue.await_progress()
        return what

    def replace(self, broker: Ottla) -> str:
        """Restart a broker with the other binary."""
        # A killed broker reads its logs back entry by entry, a stopped one its checkpoints.
        killed = self.draw.random() < 0.5
        broker.kill() if killed else broker.stop()
        expect("format between two versions", level.format_of(broker), level.NEWEST + (IN_USE if killed else 0))
        broker.binary = None if broker.binary else self.settings.old
        self.back_at = time.monotonic()
        ready = broker.start()
        self.work()
        return f"{'killed' if killed else 'stopped'}, {self.version(broker)} ready in {ready:.0f} ms"

    def scan_under_load(self, when: str) -> None:
        """Read the whole topic while the producers continue. It must contain every record acknowledged so far."""
        ledger = self.load.ledger
        acked = ledger.acked
        offsets = {key: sent[:] for key, sent in ledger.offsets.items()}
        held = check.scan(self.cluster.bootstrap, TOPIC, self.partitions)
        # Records that were sent during the scan may or may not be in it.
        for key, sent in offsets.items():
            sent.extend(array("q", [UNACKED]) * (len(ledger.offsets[key]) - len(sent)))
        verdict = check.judge(Ledger(offsets, acked), held)
        print(f"{clock()} {when}: {verdict}", flush=True)
        self.wrong += verdict.examples

    @staticmethod
    def version(broker: Ottla) -> str:
        return "the released one" if broker.binary else "this one"

    def work(self) -> None:
        """Have the mixed cluster write all kinds of things, and check what earlier steps have made."""
        made = Kept(KEPT.format(len(self.kept)), 3, {"retention.ms": str(10**9 + len(self.kept)), "max.message.bytes": "70000"})
        gone = f"gone-{len(self.kept)}"
        self.done(self.admin.create_topics([NewTopic(name, 2, REPLICAS, config=made.configs) for name in (made.topic, gone)]))
        self.done(self.admin.create_partitions([NewPartitions(made.topic, made.partitions)]))
        self.done(self.admin.delete_topics([gone]))
        setting = ConfigEntry("max.message.bytes", None, incremental_operation=AlterConfigOpType.DELETE)
        topic = ConfigResource(ConfigResource.Type.TOPIC, made.topic, incremental_configs=[setting])
        self.done(self.admin.incremental_alter_configs([topic]))
        del made.configs["max.message.bytes"]
        self.write(made)
        self.kept.append(made)
        self.known()

    def write(self, made: Kept) -> None:
        """Write some records as a new producer, and delete the first ones."""
        producer = Producer({"bootstrap.servers": self.cluster.bootstrap, "enable.idempotence": True, "log_level": 0})
        for at in range(WRITTEN):
            producer.produce(made.topic, b"%d" % at, partition=0)
        expect(f"left to write to {made.topic}", producer.flush(WORK_SECONDS), 0)
        self.done(self.admin.delete_records([TopicPartition(made.topic, 0, TRIMMED)]))

    @staticmethod
    def done(futures: dict) -> None:
        for future in futures.values():
            future.result(WORK_SECONDS)

    def known(self) -> None:
        """Every broker must know every topic that was made, whole."""
        for number in self.cluster.ids:
            admin = AdminClient({"bootstrap.servers": self.cluster.brokers[number].bootstrap, "log_level": 0})
            for made in self.kept:
                self.cluster.wait_led(made.topic, made.partitions)
                (asked,) = admin.describe_configs([ConfigResource(ConfigResource.Type.TOPIC, made.topic)]).values()
                told = asked.result(WORK_SECONDS)
                set_here = {name: entry.value for name, entry in told.items() if not entry.is_default}
                expect(f"configs of {made.topic} at broker {number}", set_here, made.configs)
        with Routes(self.cluster.bootstrap) as routes:
            for made in self.kept:
                span = tuple(routes.offset(made.topic, 0, end) for end in (EARLIEST, LATEST))
                expect(f"records of {made.topic}", span, (TRIMMED, WRITTEN))

    def finish(self) -> bool:
        """Check that nothing is lost, and again after all brokers are killed at once."""
        for groups in self.groups:
            self.wrong += groups.finish() + groups.judge(groups.promised())
            groups.close()
        self.wrong += self.queue.finish()
        passed = super().finish()
        for broker in self.cluster.brokers.values():
            broker.kill()
        self.cluster.start()
        self.known()
        self.cluster.wait_led(TOPIC, self.partitions)
        for broker in self.cluster.brokers.values():
            level.upgrade(broker, ottla_binary(), 0, level.NOTHING)
        level.has_transactions(self.cluster)
        level.has_queues(self.cluster)
        verdict = check.judge(self.load.ledger, check.scan(self.cluster.bootstrap, TOPIC, self.partitions))
        print(f"\n{clock()} all restarted at once: {verdict}")
        registry.has_registry(self.cluster)
        tiering.can_be_enabled(self.cluster)
        throttle.reaches_a_new_broker(self.cluster)
        self.wrong += self.said()
        for wrong in self.wrong[:20]:
            print(f"  {wrong}")
        return passed and not verdict.broken and not self.wrong

    def said(self) -> list[str]:
        """What the brokers have logged about bytes that they did not understand."""
        words = (*CUT_TAIL, *DAMAGED)
        return [
            f"not-understood: broker {number}: {line}"
            for number, broker in self.cluster.brokers.items()
            for line in broker.log().splitlines()
            if any(word in line for word in words) and not is_torn_by_kill(line)
        ]


def is_torn_by_kill(line: str) -> bool:
    """Whether the line reports an incomplete batch that ends at a page boundary, where SIGKILL can end a write."""
    tail = re.search(r"position: (\d+), bytes: (\d+), fault: (Length|Header)\b", line)
    return tail is not None and (int(tail[1]) + int(tail[2])) % 4096 == 0
