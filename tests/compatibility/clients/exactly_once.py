"""The scenarios of `frameworks`. Each runs some rounds of kills while text flows, and returns its figures."""

from __future__ import annotations

import re
from collections import Counter

from connect_worker import WORKER, ask_worker, properties
from gate import Api, Phase
from harness.brokers import free_port
from harness.table import expect
from pipeline import Pipeline, feeding

SESSION = {"session.timeout.ms": "6000", "heartbeat.interval.ms": "500"}
STREAMS = {
    "application.id": "count",
    "processing.guarantee": "exactly_once_v2",
    "commit.interval.ms": "300",
    "default.key.serde": "org.apache.kafka.common.serialization.Serdes$StringSerde",
    "default.value.serde": "org.apache.kafka.common.serialization.Serdes$StringSerde",
    # Every step of every count goes out.
    "statestore.cache.max.bytes": "0",
    # An instance that comes back gets its share of the counts at once, and restores them from the changelog.
    "acceptable.recovery.lag": "1000000000",
}
DISTRIBUTED = {
    "group.id": "workers",
    "exactly.once.source.support": "enabled",
    "config.storage.topic": "configs",
    "offset.storage.topic": "offsets",
    "offset.storage.partitions": "3",
    "status.storage.topic": "statuses",
    "status.storage.partitions": "1",
    "scheduled.rebalance.max.delay.ms": "0",
    "consumer.isolation.level": "read_committed",
}
SOURCE_PRODUCER, FLINK_PRODUCERS = "connector-producer-source-0", "producer-copy-"


def same(what: str, got: Counter[str], wanted: Counter[str]) -> None:
    expect(f"{what} that are missing", wanted - got, Counter())
    expect(f"{what} that are too many", got - wanted, Counter())


def counted(lines: list[str]) -> Counter[str]:
    return Counter(re.findall("[A-Za-z]+", "\n".join(lines)))


def streams(pipeline: Pipeline, rounds: int) -> str:
    """Two instances count words. Each word's counts must go 1, 2, 3 up to that of a plain count."""

    def start(name: str) -> None:
        own = {"bootstrap.servers": pipeline.bootstrap, "client.id": name, "state.dir": str(pipeline.home / name)}
        pipeline.gate.versions[producer(name), Api.EndTxn].clear()
        file = properties(pipeline.home / f"{name}.properties", **STREAMS, **SESSION, **own)
        pipeline.start(name, "ottla.WordCount", file)

    def producer(name: str) -> str:
        return f"{name}-StreamThread-1-producer"

    def both_work() -> None:
        commits = [pipeline.gate.versions[producer(name), Api.EndTxn] for name in names]
        pipeline.until("both instances commit", lambda: all(commits))
        fed = counted(lines).total()
        pipeline.until("the counts have caught up", lambda: len(pipeline.output.values) >= fed)

    names = ("one", "two")
    with pipeline.feeding_topic() as lines:
        for name in names:
            start(name)
        both_work()
        for turn in range(rounds):
            victim, other = names[turn % 2], names[1 - turn % 2]
            # Its records are written and its offsets pend, and the next broker dies with them unresolved.
            with pipeline.held(producer(victim), Phase(Api.EndTxn)):
                pipeline.kill(victim)
            start(victim)
            pipeline.kill_broker(producer(other), turn)
            both_work()
    return check_counts(pipeline, lines)


def check_counts(pipeline: Pipeline, lines: list[str]) -> str:
    """Reads the output to its end, checks every step of every word's count, and returns the figures."""
    wanted = counted(lines)
    values, aborted = pipeline.finish(wanted.total())
    counts: Counter[str] = Counter()
    for word, count in map(str.split, values):
        counts[word] += 1
        expect(f"the next count of {word!r}", int(count), counts[word])
    same("words", counts, wanted)
    return f"{wanted.total()} words, {len(wanted)} different; {aborted} records aborted"


class Workers:
    """Distributed workers of Connect, each named by its address."""

    def __init__(self, pipeline: Pipeline, count: int = 2) -> None:
        self.pipeline = pipeline
        for _ in range(count):
            self.start()

    def start(self) -> None:
        name = f"127.0.0.1:{free_port()}"
        own = {"bootstrap.servers": self.pipeline.bootstrap, "listeners": f"http://{name}"}
        file = properties(self.pipeline.home / f"{name}.properties", **WORKER, **DISTRIBUTED, **SESSION, **own)
        self.pipeline.start(name, "org.apache.kafka.connect.cli.ConnectDistributed", file)

    def ask(self, path: str, put: dict[str, str] | None = None, worker: str = "", method: str = "GET") -> dict:
        return ask_worker(worker or next(iter(self.pipeline.jvms)), path, put, method)

    def are_up(self) -> bool:
        return all(self.ask("health", worker=worker) for worker in self.pipeline.jvms)

    def add(self, connector: str, config: dict[str, str]) -> None:
        self.pipeline.until(f"the {connector} is made", lambda: self.ask(f"connectors/{connector}/config", config))

    def running(self, connector: str) -> str | None:
        """The worker that runs a connector's task."""
        for task in self.ask(f"connectors/{connector}/status").get("tasks", ()):
            expect(f"the failure of the {connector}", task.get("trace"), None)
            if task["state"] == "RUNNING":
                return task["worker_id"]
        return None

    def have_a_task_each(self) -> bool:
        return {self.running("source"), self.running("sink")} == set(self.pipeline.jvms)


def connect(pipeline: Pipeline, rounds: int) -> str:
    """A file into a topic into a file. The source's worker is the one to kill: the file sink is only at-least-once."""
    source, sink, workers = pipeline.home / "source", pipeline.home / "sink", Workers(pipeline)
    once = {"exactly.once.support": "required", "topic": "out"}
    with source.open("w") as file, feeding(lambda some: print(*some, sep="\n", file=file, flush=True)) as lines:
        pipeline.until("both workers are up", workers.are_up)
        workers.add("source", {"connector.class": "FileStreamSource", "file": str(source), **once})
        workers.add("sink", {"connector.class": "FileStreamSink", "file": str(sink), "topics": "out"})
        for turn in range(rounds):
            if turn:
                workers.start()
            pipeline.until("each worker has a task", workers.have_a_task_each)
            pipeline.goes_on()
            with pipeline.held(SOURCE_PRODUCER, Phase(Api.EndTxn)):
                pipeline.kill(workers.running("source"))
            pipeline.kill_broker(SOURCE_PRODUCER, turn)
    values, aborted = pipeline.finish(len(lines))
    same("lines of the topic", Counter(values), Counter(lines))
    expect("a kill has left records to abort", aborted > 0, True)
    size = source.stat().st_size
    pipeline.until("the sink has written all", lambda: workers.running("sink") and sink.stat().st_size >= size)
    expect("the sink's size", sink.stat().st_size, size)
    expect("the sink's bytes", sink.read_bytes(), source.read_bytes())
    return f"{size} bytes in {len(lines)} lines; {aborted} records aborted"


def flink(pipeline: Pipeline, rounds: int) -> str:
    """A job copies a topic. It is killed twice a round, and started from its last checkpoint.

    Before EndTxn a checkpoint is complete, and the next job must commit its transactions. After Produce one is not: the
    next job must abort those, and repeats the commits of the checkpoint before.
    """
    checkpoints = pipeline.home / "checkpoints"

    def start() -> None:
        complete = [file.parent for file in checkpoints.glob("*/chk-*/_metadata")]
        last = sorted(complete, key=lambda path: int(path.name.removeprefix("chk-")))[-1:]
        pipeline.start("job", "ottla.Copy", pipeline.bootstrap, *(path.as_uri() for path in (checkpoints, *last)))
        fed = len(lines)
        pipeline.until("the job has committed new lines", lambda: len(pipeline.output.values) > fed)

    with pipeline.feeding_topic() as lines:
        start()
        for turn in range(rounds):
            for phase in (Phase(Api.EndTxn), Phase(Api.Produce, answered=True)):
                with pipeline.held(FLINK_PRODUCERS, phase):
                    pipeline.kill("job")
                start()
            pipeline.kill_broker(FLINK_PRODUCERS, turn)
    values, aborted = pipeline.finish(len(lines))
    same("lines", Counter(values), Counter(lines))
    expect("a kill has left records to abort", aborted > 0, True)
    return f"{len(lines)} records, each once; {aborted} aborted"
