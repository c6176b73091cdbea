"""Moves running applications with the commands of docs/guides/migrate-from-kafka.md, while brokers are killed."""

from __future__ import annotations

from features.migration.clusters import blocks
from harness.table import expect

from . import kafka_brokers
from .clusters import PARTITIONS, SECONDS, Clusters, Endpoint
from .group import Group
from .jobs import STREAMS, WordCount, counts, expect_output, feed
from .load import TOPICS, Load
from .mirror import compare, start_load, wait_for_writes
from .records import begin_transaction, expect_same, read, values, write_one

MIRRORS = (*TOPICS, *WordCount.TOPICS)
ROUND_SECONDS = 1
"""Six brokers and the applications may share two cores."""
PATIENCE = "--wait 100 --timeout 60"


def command(heading: str, name: str) -> str:
    (line,) = (it for block in blocks(heading) for it in block.splitlines() if it.startswith(f"ottla {name} "))
    return line


class Applications:
    """Producers, a Streams application and a consumer group."""

    def __init__(self, clusters: Clusters) -> None:
        self.clusters, self.lines = clusters, []
        clusters.create_topics("in", "out")
        self.streams, self.group = WordCount(clusters, STREAMS), Group("billing", "orders")
        self.streams.start(clusters.source)
        begin_transaction(clusters.source, "in", ["aborted"] * PARTITIONS).abort_transaction(SECONDS)
        self.loads = [start_load(clusters, ROUND_SECONDS)]
        clusters.stack.callback(self.group.stop)
        self.group.start(clusters.source)

    def work(self, cluster: Endpoint) -> None:
        """Waits until each has made progress. Streams then has new input, so that the next fault interrupts it."""
        earlier = self.group.count()
        feed(cluster, self.lines)
        wait_for_writes(self.clusters, self.loads[-1])
        self.clusters.until("the group makes progress", lambda: self.group.count() > earlier)
        expect_output(self.clusters, cluster, counts(self.lines))
        feed(cluster, self.lines)

    def stop_on_kafka(self) -> None:
        """Both consumers leave records unread."""
        self.streams.stop()
        self.group.stop()
        feed(self.clusters.source, self.lines)
        wait_for_writes(self.clusters, self.loads[0])
        self.loads[0].stop()

    def start_on_ottla(self) -> None:
        target = self.clusters.target
        restored = self.streams.start(target)
        self.loads.append(Load(target, ROUND_SECONDS))
        self.clusters.stack.callback(self.loads[-1].stop)
        self.group.start(target)
        self.work(target)
        expect("records restored from the changelog", restored.read_text().split(), ["0"] * PARTITIONS)

    def finish(self) -> str:
        clusters, target = self.clusters, self.clusters.target
        self.loads[-1].stop()
        expect_output(clusters, target, counts(self.lines))
        self.streams.stop()
        expect_output(clusters, target, counts(self.lines))

        stored = read(target, *self.loads[0].acknowledged)
        for topic, records in stored.items():
            acknowledged = [value for load in self.loads for value in load.acknowledged[topic]]
            expect_same(f"acknowledged values of {topic}", sorted(it.value for it in records), sorted(acknowledged))
        orders = [(it.partition, it.offset, it.value) for it in stored["orders"]]
        clusters.until("the group has every record", lambda: self.group.count() >= len(orders))
        self.group.stop()
        expect_same("records that the group got", sorted(self.group.records, key=lambda it: it[0]), orders)
        return f"{len(counts(self.lines))} results of Streams and {len(orders)} records of the group"


def wait_mirroring(clusters: Clusters) -> None:
    clusters.wait_mirroring(*MIRRORS, purged=WordCount.REPARTITION)


def verify(clusters: Clusters) -> None:
    report = clusters.json(f"{command('Start the link', 'link verify')} {PATIENCE}")
    expect("verify", {it["topic"]: it["result"] for it in report}, dict.fromkeys(MIRRORS, "equal"))


def start_link(clusters: Clusters) -> None:
    report = clusters.json(command("Check the Kafka cluster", "migrate check"))
    expect("blockers and unchecked findings", (report["blockers"], report["unchecked"]), (0, 0))
    clusters.sh(blocks("Prepare Ottla")[0])
    clusters.sh(blocks("Start the link")[0])
    wait_mirroring(clusters)
    verify(clusters)


def change_leaders(clusters: Clusters, applications: Applications) -> None:
    before = kafka_brokers.partitions(clusters, "orders")
    kafka_brokers.restart(clusters, before[0].leader)
    applications.work(clusters.source)
    kafka_brokers.elect_preferred(clusters, *MIRRORS)
    applications.work(clusters.source)
    after = kafka_brokers.partitions(clusters, "orders")
    assert after[0].epoch >= before[0].epoch + 2, (before, after)
    wait_mirroring(clusters)


def promote(clusters: Clusters) -> str:
    """Returns the name of the step that the guide allows for a repartition topic, if it was needed."""
    progress = {it["topic"]: it["progress"] for it in clusters.status()["mirrors"]}
    incomplete = {topic for topic, it in progress.items() if it["missed_offsets"] or it["held_offsets"]}
    expect("incomplete mirrors", incomplete - {WordCount.REPARTITION}, set())
    option = "link release" if incomplete else ""
    if incomplete:
        clusters.sh(f"ottla link release old --topics {WordCount.REPARTITION} --apply --profile ottla.properties")
    clusters.sh(f"{command('Cut over', 'link promote')} {PATIENCE}")
    expect("states", {it["progress"]["state"] for it in clusters.status()["mirrors"]}, {"promoted"})
    expect("a fenced write", write_one(clusters.source, "orders"), "TOPIC_AUTHORIZATION_FAILED")
    return option


def run(clusters: Clusters) -> None:
    source, ottla = clusters.source, clusters.ottla
    applications = Applications(clusters)
    applications.work(source)
    start_link(clusters)
    clusters.passed(f"Kafka {clusters.kind.version} passes the check, and its mirrors verify under load")
    change_leaders(clusters, applications)
    clusters.passed("the mirrors follow a restart and an election of Kafka's leaders")

    feed(source, applications.lines)
    kafka_victim, ottla_victim = kafka_brokers.partitions(clusters, "in")[0].leader, clusters.ottla_controller()
    clusters.kafka.run("kill", str(kafka_victim))
    ottla.brokers[ottla_victim].kill()
    kafka_brokers.wait_gone(clusters, kafka_victim)
    applications.work(source)
    wait_mirroring(clusters)
    clusters.passed(f"mirroring continues without Kafka's broker {kafka_victim} and Ottla's broker {ottla_victim}")

    applications.stop_on_kafka()
    results, records = len(values(source, "out")), applications.group.count()
    clusters.passed(f"Streams has stopped after {results} results, and the group after {records} records")
    wait_mirroring(clusters)
    verify(clusters)
    option = promote(clusters)
    same = compare(clusters, applications.loads[0], TOPICS)
    clusters.passed(f"promoted {option or 'without overrides'}; librdkafka reads the same {same} in both clusters")

    clusters.kafka.kill()
    applications.start_on_ottla()
    ottla.start(ottla_victim)
    for topic in MIRRORS:
        ottla.wait_caught_up(ottla_victim, topic, PARTITIONS)
    feed(clusters.target, applications.lines)
    ottla.brokers[ottla.others(ottla_victim)[0]].kill()
    applications.work(clusters.target)
    clusters.passed(f"the applications continue on Ottla through another kill: {applications.finish()}, each once")
