"""The scenarios of `frameworks` in which a program gets its state back from cleaned topics."""

from __future__ import annotations

import re
from collections import Counter

from connect_worker import properties
from exactly_once import SESSION, SOURCE_PRODUCER, STREAMS, Workers, same
from gate import Api
from harness import compacted
from harness.table import expect
from pipeline import WAIT_SECONDS, Pipeline

KEYS, CHANGELOG = 10_000, "count-keys-changelog"
CONNECT_TOPICS = ("configs", "offsets", "statuses")
CLEAN_EVERY = 3


def clean(pipeline: Pipeline, topic: str) -> tuple[int, int]:
    """Clean a topic to its end, and check what stays. Returns how many offsets it spans, and its records."""
    bootstrap = pipeline.cluster.bootstrap
    ends = [part["high_watermark"] for part in compacted.describe(bootstrap, topic)["partitions"]]

    def is_clean() -> bool:
        compacted.compact(bootstrap, topic)
        parts = compacted.describe(bootstrap, topic)["partitions"]
        return all(part["compaction"]["cleaned_end"] >= end for part, end in zip(parts, ends, strict=True))

    pipeline.until(f"{topic} is cleaned", is_clean)
    left = 0
    for partition, end in enumerate(ends):
        records = [record for record in compacted.read(bootstrap, topic, partition) if record.offset < end]
        compacted.expect_each(f"{topic}-{partition}", records, compacted.newest(records))
        left += len(records)
    return sum(ends), left


def streams(pipeline: Pipeline, updates: int) -> str:
    """An instance counts keys. Others go on from empty directories, before the changelog is cleaned and after."""
    each, keys = updates // KEYS, [f"key-{n}" for n in range(KEYS)]

    def count(name: str, more: int, total: int) -> tuple[int, int]:
        """A new instance counts each key `more` times, up to `total`. Returns the records it restored, and the ms."""
        own = {"bootstrap.servers": pipeline.bootstrap, "state.dir": str(pipeline.home / name)}
        # A static member takes the place of the killed one at once.
        own["group.instance.id"] = "only"
        file = properties(pipeline.home / f"{name}.properties", **STREAMS, **SESSION, **own)
        pipeline.output.values.clear()
        pipeline.start(name, "ottla.KeyCount", file, str(each))
        compacted.write(pipeline.bootstrap, "in", ((key.encode(), b"1") for _ in range(more) for key in keys))
        pipeline.until("a key has its count", lambda: pipeline.output.values, WAIT_SECONDS + more)
        values, _ = pipeline.finish(KEYS)
        same("counts", Counter(values), Counter(f"{key} {total}" for key in keys))
        pipeline.kill(name)
        records, ms = re.search(r"RESTORED (\d+) (\d+)", (pipeline.home / f"log-{name}").read_text()).groups()
        return int(records), int(ms)

    count("first", each, each)
    before, before_ms = count("uncleaned", 1, each + 1)
    clean(pipeline, CHANGELOG)
    after, after_ms = count("cleaned", 1, each + 2)
    expect("records restored", after, KEYS)
    return f"{after} records restored in {after_ms} ms; before the cleaning {before} in {before_ms} ms"


def connect(pipeline: Pipeline, restarts: int) -> str:
    """A connector is restarted while Connect's topics are cleaned. A new worker must go on where it was."""
    source, workers, lines = pipeline.home / "source", Workers(pipeline, 1), []
    config = {"connector.class": "FileStreamSource", "file": str(source), "topic": "out", "name": "source"}
    starts = pipeline.gate.versions[SOURCE_PRODUCER, Api.InitProducerId]

    def copy_line() -> None:
        lines.append(f"line {len(lines)}")
        with source.open("a") as file:
            print(lines[-1], file=file)
        pipeline.until(f"{lines[-1]} is copied", lambda: lines[-1] in pipeline.output.values)

    def restart(number: int) -> None:
        """In turns by request, and by a change of its configuration."""
        before, path = len(starts), "connectors/source/restart?includeTasks=true"
        if number % 2:
            pipeline.until("a restart is accepted", lambda: workers.ask(path, method="POST"))
        else:
            config["batch.size"] = str(1000 + number)
            workers.add("source", config)
        pipeline.until("the task runs again", lambda: len(starts) > before and workers.running("source"))

    source.touch()
    pipeline.until("the worker is up", workers.are_up)
    workers.add("source", config)
    copy_line()
    for number in range(1, restarts + 1):
        restart(number)
        if number % CLEAN_EVERY == 0:
            for topic in CONNECT_TOPICS:
                compacted.compact(pipeline.cluster.bootstrap, topic, "--no-wait")
        copy_line()
    pipeline.kill(*pipeline.jvms)
    sizes = {topic: clean(pipeline, topic) for topic in CONNECT_TOPICS}
    workers.start()
    copy_line()
    expect("the connector's configuration", workers.ask("connectors/source/config"), config)
    pipeline.until("the new worker has the task", lambda: workers.running("source") in pipeline.jvms)
    compacted.expect_each("lines", pipeline.finish(len(lines))[0], lines)
    left = ", ".join(f"{topic} {records} of {offsets}" for topic, (offsets, records) in sizes.items())
    return f"{restarts} restarts; offsets that still hold a record: {left}"
