"""A broker of this build beside running brokers below cluster version 17 waits, and does them no harm."""

from __future__ import annotations

from pathlib import Path

from confluent_kafka.admin import AdminClient, NewTopic
from harness import check, compacted, releases
from harness.cluster import Cluster
from harness.load import Load
from harness.migration import PATIENCE_SECONDS, VERSION, Start, directory_version
from harness.routes import Routes
from harness.table import eventually, expect

from .stored_contents import Operator

BOOTSTRAPPED_BY, RELEASE, OLD_VERSION = "6928ea6", "b0c566e", 16
BROKERS = 5
"""A waiting broker counts as offline, so three would not tolerate a restart beside it."""
TOPIC, PARTITIONS, A_SECOND = "load", 4, 100
ALONE = "alone"
"""A topic whose only replica is on the broker that is upgraded by mistake."""


class OlderCluster(Cluster):
    """Runs 0.4.0, but its cluster version was never raised."""

    def __init__(self, home: Path, port: int) -> None:
        super().__init__(home, BROKERS, port)
        self.release = releases.binary(RELEASE)
        self.operator = Operator(self.release, self.bootstrap)

    def seeds(self) -> str:
        return ",".join(f"127.0.0.1:{self.port + 100 + number}" for number in range(1, BROKERS + 1))

    def install(self) -> None:
        for start in [Start(broker, releases.binary(BOOTSTRAPPED_BY)) for broker in self.brokers.values()]:
            start.wait_ready()
        for broker in self.brokers.values():
            broker.stop()
            Start(broker, self.release).wait_ready()
        self.operator.wait_healthy()
        self.expect_version(OLD_VERSION)

    def expect_version(self, version: int) -> None:
        expect("the cluster version", self.operator.json("cluster status")["cluster_version"], version)
        expect("the directories' versions", {directory_version(it) for it in self.brokers.values()}, {version})

    def controller(self, among: list[int]) -> int:
        """Waits until these brokers agree that one of them leads the controller."""
        reported: set[int] = set()

        def has_leader() -> bool:
            reported.clear()
            for number in among:
                with Routes(self.brokers[number].bootstrap) as routes:
                    reported.add(routes.cluster()[1])
            return len(reported) == 1 and reported <= set(among)

        eventually(f"one of the brokers {among} leads the controller", has_leader, True, PATIENCE_SECONDS)
        return reported.pop()

    def create_topic(self, topic: str, partitions: int, brokers: list[int]) -> None:
        """Each partition has a replica on each of these brokers, and another preferred leader."""
        replicas = [brokers[first:] + brokers[:first] for first in range(partitions)]
        admin = AdminClient({"bootstrap.servers": self.brokers[brokers[0]].bootstrap, "log_level": 0})
        admin.create_topics([NewTopic(topic, partitions, replica_assignment=replicas)])[topic].result(PATIENCE_SECONDS)

    def upgrade_by_mistake(self, number: int) -> Start:
        self.brokers[number].stop()
        start = Start(self.brokers[number])
        start.wait_blocked("older release", brokers=tuple(self.others(number)))
        return start


def expect_progress(load: Load) -> None:
    before = [len(load.times[partition]) for partition in range(PARTITIONS)]

    def stalled() -> list[int]:
        return [partition for partition in range(PARTITIONS) if len(load.times[partition]) < before[partition] + 10]

    eventually("partitions that acknowledge nothing", stalled, [], PATIENCE_SECONDS)


def restart_controller_leaders(cluster: OlderCluster, old_brokers: list[int], load: Load) -> None:
    """A clean stop transfers the leadership, and a kill causes an election. An old broker must win both."""
    for how in ("stop", "kill"):
        leader = cluster.controller(old_brokers)
        broker, running = cluster.brokers[leader], [it for it in old_brokers if it != leader]
        broker.stop() if how == "stop" else broker.kill()
        cluster.controller(running)
        cluster.create_topic(f"after-{how}", 1, running)
        expect_progress(load)
        Start(broker, cluster.release).wait_ready()


def one_broker_by_mistake(home: Path, port: int) -> None:
    cluster, load = OlderCluster(home, port), None
    try:
        cluster.install()
        # The controller's leader has the newest log, so it would be the best candidate.
        mistaken = cluster.controller(cluster.ids)
        cluster.create_topic(TOPIC, PARTITIONS, cluster.ids)
        cluster.create_topic(ALONE, 1, [mistaken])
        compacted.write(cluster.bootstrap, ALONE, [(b"key", b"only here")])
        load = Load(cluster.bootstrap, TOPIC, PARTITIONS, 1, A_SECOND, home / "log-clients").start()
        expect_progress(load)

        def expect_its_data() -> None:
            cluster.wait_caught_up(mistaken, TOPIC, PARTITIONS)
            expect("its own records", compacted.read(cluster.bootstrap, ALONE), [(0, b"key", b"only here")])
            cluster.operator.wait_healthy()

        waiting = cluster.upgrade_by_mistake(mistaken)
        expect_progress(load)
        restart_controller_leaders(cluster, cluster.others(mistaken), load)
        waiting.expect_waiting()
        waiting.stop()
        Start(waiting.broker, cluster.release).wait_ready()
        expect_its_data()
        cluster.expect_version(OLD_VERSION)

        waiting = cluster.upgrade_by_mistake(mistaken)
        cluster.operator.run("cluster upgrade --apply")
        waiting.wait_ready()
        expect_its_data()
        cluster.expect_version(VERSION)

        expect_progress(load)
        ledger = load.finish(PATIENCE_SECONDS)
        verdict = check.judge(ledger, check.scan(cluster.bootstrap, TOPIC, PARTITIONS))
        assert not verdict.broken and not ledger.refused, f"{verdict}; refused: {set(ledger.refused)}"
    finally:
        if load:
            load.abandon()
        cluster.remove()


def expect_no_membership(start: Start) -> None:
    """A broker with an empty directory must wait, and give the cluster version as the reason."""

    def is_decided() -> bool:
        reasons = start.lines("waiting for the cluster")
        return not start.thread.is_alive() or any("version" in it or "older release" in it for it in reasons)

    eventually("the broker logs why it waits", is_decided, True, PATIENCE_SECONDS)
    start.expect_waiting()
    start.stop()


def an_empty_broker_beside_older_ones(home: Path, port: int) -> None:
    """It neither bootstraps a cluster with them, nor joins theirs."""
    cluster, release = Cluster(home, port=port), releases.binary(BOOTSTRAPPED_BY)
    newcomer = cluster.make(4)
    try:
        starts = [Start(cluster.brokers[number], release) for number in (2, 3)]
        expect_no_membership(Start(cluster.brokers[1]))
        expect("older seeds that are ready", [start.is_ready for start in starts], [False, False])
        for start in (Start(cluster.brokers[1], release), *starts):
            start.wait_ready()

        expect_no_membership(Start(newcomer))
        operator = Operator(release, cluster.bootstrap)
        operator.wait_healthy()
        expect("the registered brokers", len(operator.json("cluster status")["brokers"]), len(cluster.ids))
    finally:
        newcomer.remove()
        cluster.remove()


CASES = (one_broker_by_mistake, an_empty_broker_beside_older_ones)
