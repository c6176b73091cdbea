"""Exactly-once jobs that keep offsets outside the cluster, stop on Kafka, and continue on Ottla."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

from harness import programs
from harness.table import expect

from .clusters import JAVA, PARTITIONS, SECONDS, Clusters, Endpoint, properties
from .records import begin_transaction, expect_same, values, write

LINES_PER_STEP = 1000
STREAMS = {
    "application.id": "count",
    "processing.guarantee": "exactly_once_v2",
    "commit.interval.ms": 300,
    "transaction.timeout.ms": 120_000,
    "session.timeout.ms": 15_000,
    "default.key.serde": "org.apache.kafka.common.serialization.Serdes$StringSerde",
    "default.value.serde": "org.apache.kafka.common.serialization.Serdes$StringSerde",
    # Every step of every count is written.
    "statestore.cache.max.bytes": 0,
}


def feed(cluster: Endpoint, lines: list[str]) -> None:
    """Writes more lines to the topic `in`, and adds them to `lines`."""
    more = [f"a{n % 7} b{n % 101} c{n}" for n in range(len(lines), len(lines) + LINES_PER_STEP)]
    write(cluster, "in", more)
    lines.extend(more)


def expect_output(clusters: Clusters, cluster: Endpoint, wanted: list[str]) -> None:
    clusters.until("missing results", lambda: len(set(wanted) - set(values(cluster, "out"))), 0)
    expect_same("results", sorted(values(cluster, "out")), sorted(wanted))


def counts(lines: list[str]) -> list[str]:
    """The results of WordCount."""
    totals = Counter(" ".join(lines).split())
    return [f"{word} {count + 1}" for word, total in totals.items() for count in range(total)]


class WordCount:
    """Runs WordCount.java on either cluster, with the same state directory."""

    REPARTITION = "count-words-repartition"
    TOPICS = ("in", "out", "count-words-changelog", REPARTITION)

    def __init__(self, clusters: Clusters, settings: dict[str, object]) -> None:
        self.clusters, self.settings = clusters, settings | {"state.dir": clusters.home / "state"}
        classpath = programs.maven_project(programs.TESTS / "compatibility/clients" / "streams")
        self.java = (*JAVA, f"-Djava.io.tmpdir={clusters.home}", "-cp", classpath)

    def start(self, cluster: Endpoint) -> Path:
        config = self.clusters.home / "streams.properties"
        config.write_text(properties(self.settings | cluster.java()))
        program = Path(__file__).with_name("WordCount.java")
        return self.clusters.start_application("streams", *self.java, program, config)

    def stop(self) -> None:
        process = self.clusters.applications.pop("streams")
        process.stdin.close()
        expect("the job's exit code", process.wait(SECONDS), 0)


def streams(clusters: Clusters) -> None:
    source, target, lines = clusters.source, clusters.target, []
    # On a slow machine, a purge could overtake the mirror, which then needs --accept-incomplete.
    job = WordCount(clusters, STREAMS | {"repartition.purge.interval.ms": 3_600_000})
    clusters.create_topics("in", "out")
    job.start(source)
    begin_transaction(source, "in", ["aborted"] * PARTITIONS).abort_transaction(SECONDS)
    feed(source, lines)
    expect_output(clusters, source, counts(lines))
    clusters.create_link()
    clusters.wait_mirroring(*WordCount.TOPICS)
    feed(source, lines)
    expect_output(clusters, source, counts(lines))
    feed(source, lines)
    job.stop()
    feed(source, lines)
    clusters.passed(f"Streams has stopped on Kafka, after {len(values(source, 'out'))} of {len(counts(lines))} results")

    clusters.verify()
    clusters.promote()
    clusters.kafka.kill()
    restored = job.start(target)
    feed(target, lines)
    expect_output(clusters, target, counts(lines))
    job.stop()
    expect_output(clusters, target, counts(lines))
    expect("records restored from the changelog", restored.read_text().split(), ["0"] * PARTITIONS)
    clusters.passed(f"Streams continues on Ottla with its state directory: {len(counts(lines))} results, each once")


def flink(clusters: Clusters, fails_over: bool = False) -> None:
    source, target, lines = clusters.source, clusters.target, []
    classpath = programs.maven_project(programs.TESTS / "compatibility/clients" / "flink")
    java = (*JAVA, f"-Djava.io.tmpdir={clusters.home}", "-cp", classpath, "ottla.Copy")
    directory = clusters.home / "checkpoints"

    def checkpoints() -> dict[int, Path]:
        return {int(it.parent.name.removeprefix("chk-")): it.parent for it in directory.glob("*/chk-*/_metadata")}

    def wait_for_checkpoints() -> None:
        """Afterward, the latest checkpoint has no transaction that a restored job would commit again."""
        seen: set[int] = set()

        def count_checkpoints() -> int:
            seen.update(checkpoints())
            return len(seen)

        clusters.until("more checkpoints", lambda: count_checkpoints() >= 5)

    clusters.create_topics("in", "out")
    clusters.create_link()
    clusters.start_application("flink", *java, source.plaintext, directory.as_uri())
    for _ in range(2):
        feed(source, lines)
        expect_output(clusters, source, lines)
    wait_for_checkpoints()
    mirrored = len(lines)
    if fails_over:
        clusters.wait_mirroring("in", "out")
        clusters.sh("ottla link pause old")
        # A restart ends the fetches that are under way.
        for broker in clusters.ottla.brokers.values():
            broker.kill()
        clusters.ottla.start()
        feed(source, lines)
        expect_output(clusters, source, lines)
        wait_for_checkpoints()
    job = clusters.applications.pop("flink")
    job.kill()
    job.wait()
    feed(source, lines)
    clusters.passed("Flink has stopped on Kafka, and has unread input")

    if fails_over:
        clusters.kafka.kill()
        clusters.sh("ottla link failover old --all --apply --timeout 60")
        # Without the gap, these records would get the offsets that the checkpoint has passed.
        del lines[mirrored:]
        feed(target, lines)
    else:
        clusters.wait_mirroring("in", "out")
        clusters.verify()
        clusters.promote()
        clusters.kafka.kill()
    _, checkpoint = max(checkpoints().items())
    clusters.start_application("flink", *java, target.plaintext, directory.as_uri(), checkpoint.as_uri())
    feed(target, lines)
    expect_output(clusters, target, lines)
    wait_for_checkpoints()
    expect_output(clusters, target, lines)
    clusters.passed(f"Flink continues on Ottla from its checkpoint: {len(lines)} records, each once")
