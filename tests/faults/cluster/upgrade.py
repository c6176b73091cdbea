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
REWORDED_FROM = 10
"""The cluster version of the first release with the present wording of a refused data directory."""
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
    again. Then the cluster version is raised, and the released version is refused. The load never stops."""

    def __init__(self, cluster: Cluster, settings: Settings) -> None:
        assert settings.old, "the released binary is named by --old"
        super().__init__(cluster, settings)
        self.kept: list[Kept] = []
        self.wrong: list[str] = []
        self.groups: list[Groups] = []
        self.queue: QueueLoad | None = None
        self.number = 0
        self.jobs = 0
        """The number of records that a share group has accepted."""
        self.kept_out = False
        """Whether the released version has met the directory of a crash: every run has that once at least."""
        for broker in cluster.brokers.values():
            broker.binary = settings.old

    def start(self) -> None:
        super().start()
        self.level = level.format_of(self.cluster.brokers[1]) % level.IN_USE
        # The first release has no write-ahead log and no transactions. Later ones bootstrap at a higher level.
        self.is_first_release = self.level == 1
        bootstrap = self.cluster.bootstrap
        with Routes(bootstrap) as routes:
            routes.create_topic(READ, READ_PARTITIONS, REPLICAS)
        self.admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
        self.groups = [Groups(bootstrap, READ, READ_PARTITIONS, GROUPS, MEMBERS, protocol) for protocol in PROTOCOLS]
        for groups in self.groups:
            groups.start()
        if self.level >= level.QUEUES_FROM:
            self.queue = QueueLoad(bootstrap)

    @property
    def replacements(self) -> int:
        """The number of rounds that replace a broker's binary. The last pass leaves this build on every broker."""
        return (self.settings.rounds * 2 + 1) * len(self.cluster.ids)

    @property
    def count(self) -> int:
        """If there is a higher cluster version, one more round raises it, and then each broker restarts."""
        return self.replacements + (1 + len(self.cluster.ids) if self.level < level.NEWEST else 0)

    def round(self, number: int) -> None:
        self.number = number
        super().round(number)
        if number == self.replacements - len(self.cluster.ids):
            self.scan_under_load("rolled back")

    def victim(self, number: int, _leaders: dict[int, int]) -> int:
        return self.cluster.ids[(number - 1) % len(self.cluster.ids)]

    def strike(self, victim: int) -> str:
        broker = self.cluster.brokers[victim]
        promised = [groups.promised() for groups in self.groups]
        if self.number <= self.replacements:
            what = self.replace(broker)
        elif self.number == self.replacements + 1:
            what = self.raise_cluster_version(broker)
        else:
            what = self.refuse_rollback(broker, killed=victim % 2 == 0)
        for groups, acked in zip(self.groups, promised, strict=True):
            self.wrong += groups.judge(acked)
        if self.queue:
            self.queue.await_progress()
        return what

    def replace(self, broker: Ottla) -> str:
        """Restart a broker with the other binary."""
        # A killed broker reads its logs back entry by entry, a stopped one its checkpoints.
        killed = self.draw.random() < 0.5 or (self.is_first_release and not (broker.binary or self.kept_out))
        broker.kill() if killed else broker.stop()
        if killed and not broker.binary and self.is_first_release:
            level.crash_keeps_out(broker, self.settings.old)
            self.kept_out = True
            broker.start()
            broker.stop()
        in_use = level.IN_USE if killed and not self.is_first_release else 0
        expect("format between two versions", level.format_of(broker), self.level + in_use)
        self.other_version(broker)
        self.back_at = time.monotonic()
        ready = broker.start()
        self.work()
        if not broker.binary and self.is_first_release:
            # A transactional client must not make this version write what the released one cannot read.
            level.has_no_transactions(broker)
        if not broker.binary and self.level < level.QUEUES_FROM:
            level.has_no_queues(broker)
        if not broker.binary and self.level < registry.SCHEMAS_FROM:
            registry.has_closed_ports(broker)
        is_mixed = any(other.binary for other in self.cluster.brokers.values())
        if not broker.binary and is_mixed and self.level < level.NEWEST:
            too_old = f"which supports cluster versions up to {self.level}: upgrade it first"
            level.upgrade(broker, ottla_binary(), 1, too_old, "--apply")
        return f"{'killed' if killed else 'stopped'}, {self.version(broker)} ready in {ready:.0f} ms"

    def raise_cluster_version(self, broker: Ottla) -> str:
        """Raise the cluster version through this broker, without a restart."""
        level.upgrade(broker, ottla_binary(), 0, level.READY)
        level.has_formats(self.cluster, self.level, "before the cluster version is raised")
        if self.level < level.QUEUES_FROM:
            for upgraded in self.cluster.brokers.values():
                level.has_no_queues(upgraded)
        if self.level < registry.SCHEMAS_FROM:
            registry.has_no_validation(broker)
        if self.level < tiering.STORAGE_FROM:
            tiering.is_refused(broker)
        if self.level < throttle.DEFAULT_FROM:
            throttle.is_refused(broker)
        self.back_at = time.monotonic()
        level.upgrade(broker, ottla_binary(), 0, level.RAISED, "--apply")
        level.has_formats(self.cluster, level.NEWEST, "after the cluster version is raised")
        throttle.can_be_set(self.cluster)
        self.work()
        self.use_queue()

        newcomer = self.cluster.make(max(self.cluster.ids) + 1)
        try:
            level.refused(newcomer, self.settings.old, level.NOT_TAKEN_IN)
        finally:
            newcomer.remove()
        return f"cluster version raised to {level.NEWEST}"

    def refuse_rollback(self, broker: Ottla, killed: bool) -> str:
        """The released version must refuse an upgraded data directory, which this build must then still open."""
        broker.kill() if killed else broker.stop()
        stored = level.NEWEST + (level.IN_USE if killed else 0)
        # The first release does not know the write-ahead log's marker, so it reports the number as it is stored.
        reported = stored if self.is_first_release else level.NEWEST
        verb = "supports" if self.level >= REWORDED_FROM else "knows"
        refusal = f"the data directory has format {reported}; this binary {verb} formats up to {self.level}"
        level.refused(broker, self.settings.old, refusal)
        expect("format after a refused rollback", level.format_of(broker), stored)

        throttled = throttle.times_applied(broker)
        self.back_at = time.monotonic()
        ready = broker.start()
        throttle.await_applied(broker, throttled)
        self.work()
        self.use_queue()
        if self.level < registry.SCHEMAS_FROM:
            registry.has_closed_ports(broker)
        return f"{'killed' if killed else 'stopped'}, rollback refused, ready in {ready:.0f} ms"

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

    def other_version(self, broker: Ottla) -> None:
        broker.binary = None if broker.binary else self.settings.old
        if self.level < registry.SCHEMAS_FROM:
            registry.use_default_ports(broker)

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

    def use_queue(self) -> None:
        level.has_queues(self.cluster, self.jobs)
        self.jobs += 1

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
        if self.queue:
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
        self.use_queue()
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
