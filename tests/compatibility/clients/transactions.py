"""What transactions must do with any client (see `actors.py`), on a broker of their own: some scenarios kill it."""

from __future__ import annotations

import random
import re
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from actors import Actor, Actors
from gate import Api, Gate, Hold, Phase
from harness.brokers import Ottla
from harness.table import Result, attempt, eventually, expect
from harness.wire import LATEST, Wire, batch_of
from raw_transactions import last_stable
from remote import ANSWER_SECONDS, Refused

BROKER = {
    "groups_initial_rebalance_delay_ms": "0",
    "groups_consumer_session_timeout_ms": "6000",
    "groups_consumer_heartbeat_interval_ms": "500",
}
TIMEOUT_MS = 300_000
"""Longer than any scenario waits: a timeout cannot stand in for an abort that is missing."""
SHORT_TIMEOUT_MS = 6000
SEGMENT_BYTES = 1 << 20
END_TXN_V2_FROM = 5
PARTITIONS = (0, 1)
COMMITTED, UNCOMMITTED = "read_committed", "read_uncommitted"
STEP = 10
"""So many records are copied in one transaction."""
INPUT = [f"record-{n}" for n in range(3 * STEP)]
FENCED = "fenced|old epoch"


@dataclass(frozen=True)
class Setup:
    speaks: int
    """The version of transactions that the client must use."""
    offered: int = 2
    """The broker's `cluster.transaction_version`."""


class Rig:
    """A broker behind a gate, and a client's program."""

    def __init__(self, program: list[str], setup: Setup, stack: ExitStack) -> None:
        self.program, self.setup = program, setup
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ottla-data-")))
        self.broker = Ottla(home / "data", cluster_transaction_version=str(setup.offered), **BROKER)
        stack.callback(self.broker.remove)
        self.gate = Gate([self.broker], patience=ANSWER_SECONDS)
        stack.callback(self.gate.close)
        self.broker.start()
        self.pool = stack.enter_context(ThreadPoolExecutor(32))
        self.actors = Actors(program, self.gate.bootstrap)
        stack.callback(lambda: self.actors.kill())

    def kill_client(self) -> None:
        self.actors.kill()
        self.actors = Actors(self.program, self.gate.bootstrap)

    def kill_broker(self) -> None:
        self.broker.kill()
        self.broker.start()

    def wire(self) -> Wire:
        return Wire(self.broker.bootstrap)

    def producer(self, transactional_id: str, timeout_ms: int = TIMEOUT_MS) -> Actor:
        actor = Actor(self.actors)
        actor.call("init", transactional_id, timeout_ms)
        return actor


class Topic:
    def __init__(self, rig: Rig, name: str, **configs: str) -> None:
        self.rig, self.name = rig, name
        with rig.wire() as wire:
            expect("create", wire.create_topic(name, len(PARTITIONS), **configs), 0)

    def append(self, partition: int, *values: str) -> None:
        """Write records outside of any transaction."""
        batch = batch_of([value.encode() for value in values], int(time.time() * 1000))
        with self.rig.wire() as wire:
            wire.wait_served(self.name, len(PARTITIONS))
            expect("a plain batch", wire.produce(self.name, partition, batch)[0], 0)

    def begin(self, producer: Actor, *values: str) -> None:
        """Leave a transaction open that has these values in each partition."""
        producer.call("begin")
        producer.call("send", self.name, *(f"{partition}:{value}" for value in values for partition in PARTITIONS))

    def reading(self, partition: int, isolation: str = COMMITTED, start: int = 0) -> Future[list[str]]:
        """Read all that is written by now. Under read_committed that ends only when no transaction of it is open."""
        reader = Actor(self.rig.actors)
        self.append(partition, f"end-{reader.name}")
        return reader.start("read", self.name, partition, start, isolation, f"end-{reader.name}")

    def holds(self, values: list[str], isolation: str = COMMITTED) -> None:
        for partition, reading in [(partition, self.reading(partition, isolation)) for partition in PARTITIONS]:
            expect(f"{self.name}-{partition}, {isolation}", list(records(reading).values()), values)


def records(reading: Future[list[str]]) -> dict[int, str]:
    """Values by their offsets, without those that told other readers to end."""
    pairs = (word.split(":") for word in reading.result(ANSWER_SECONDS))
    return {int(offset): value for offset, value in pairs if not value.startswith("end-")}


def refused(what: str, answer: Future[list[str]], words: str) -> None:
    error = answer.exception(ANSWER_SECONDS)
    if not isinstance(error, Refused) or not re.search(words, str(error), re.IGNORECASE):
        raise AssertionError(f"{what}: got {error or 'no error'}, wanted an error with {words!r}")


def reach(hold: Hold, call: Future) -> None:
    eventually(f"held {hold.phase}", lambda: hold.reached() or call.done(), True, ANSWER_SECONDS)
    if call.done():
        raise AssertionError(f"the client was not held {hold.phase}: {call.exception() or 'it came to its end'}")


def commit(rig: Rig) -> None:
    topic, producer = Topic(rig, "commit"), rig.producer("commit")
    topic.begin(producer, "a", "b")
    topic.holds(["a", "b"], UNCOMMITTED)
    with rig.wire() as wire:
        expect("last stable offsets while it is open", [last_stable(wire, topic.name, p) for p in PARTITIONS], [0, 0])
    producer.call("commit")
    producer.call("begin")
    producer.call("commit")
    for value in INPUT:
        topic.begin(producer, value)
        producer.call("commit")
    topic.holds(["a", "b", *INPUT])
    spoken = {2 if version >= END_TXN_V2_FROM else 1 for version in rig.gate.versions[producer.name, Api.EndTxn]}
    expect("the version of transactions", spoken, {rig.setup.speaks})


def abort(rig: Rig) -> None:
    topic, producer, other = Topic(rig, "abort"), rig.producer("abort"), rig.producer("abort-other")
    topic.begin(producer, "aborted")
    topic.begin(other, "beside")
    other.call("commit")
    early = topic.reading(0)
    topic.holds(["aborted", "beside"], UNCOMMITTED)
    expect("a reader has passed an open transaction", early.done(), False)
    producer.call("abort")
    expect("what the waiting reader gets", list(records(early).values()), ["beside"])
    for n, value in enumerate(INPUT):
        topic.begin(producer, value)
        producer.call("abort" if n % 3 else "commit")
    topic.holds(["beside", *INPUT[::3]])
    topic.holds(["aborted", "beside", *INPUT], UNCOMMITTED)


def fence(rig: Rig) -> None:
    """Each zombie acts while the transaction of its successor is open."""
    topic, zombies = Topic(rig, "fence"), []
    for call in (("commit",), ("abort",), ("send", topic.name, "0:late")):
        zombie = rig.producer("fence")
        topic.begin(zombie, "zombie")
        zombies.append((zombie, call))
    successor = rig.producer("fence")
    topic.begin(successor, "successor")
    for zombie, call in zombies:
        refused(f"a zombie's {call[0]}", zombie.start(*call), FENCED)
    successor.call("commit")
    topic.holds(["successor"])
    topic.holds(["zombie"] * len(zombies) + ["successor"], UNCOMMITTED)


def time_out(rig: Rig) -> None:
    topic, producer = Topic(rig, "timeout"), rig.producer("timeout", SHORT_TIMEOUT_MS)
    began = time.monotonic()
    topic.begin(producer, "late")
    topic.holds([])
    expect("aborted before its time", time.monotonic() - began < SHORT_TIMEOUT_MS / 1000, False)
    refused("a commit after the timeout", producer.start("commit"), f"{FENCED}|invalid state")
    successor = rig.producer("timeout")
    topic.begin(successor, "next")
    successor.call("commit")
    topic.holds(["next"])
    refused("a timeout of a day", Actor(rig.actors).start("init", "day", 86_400_000), "larger than the maximum")


class Copy:
    """Consume, transform, produce: a group copies `INPUT` in capitals into each partition of another topic."""

    def __init__(self, rig: Rig, name: str, way: str) -> None:
        self.rig, self.way = rig, way
        self.source, self.target = Topic(rig, f"{name}-{way}-in"), Topic(rig, f"{name}-{way}-out")
        self.source.append(0, *INPUT)

    def join(self, transactional_id: str, actor: Actor | None = None) -> Actor:
        actor = actor or Actor(self.rig.actors)
        actor.call("init", f"{self.source.name}-{transactional_id}", TIMEOUT_MS, self.source.name, self.way)
        return actor

    def begin(self, actor: Actor, step: int) -> None:
        taken = actor.call("take", STEP)
        expect(f"taken from {self.source.name}", taken, INPUT[step * STEP :][:STEP])
        self.target.begin(actor, *(value.upper() for value in taken))

    def copy(self, actor: Actor, *steps: int) -> None:
        for step in steps:
            self.begin(actor, step)
            actor.call("commit")

    def offset(self) -> int:
        with self.rig.wire() as wire:
            return wire.committed(self.source.name, self.source.name, 1)[0]

    def has_copied(self, steps: int) -> None:
        self.target.holds([value.upper() for value in INPUT[: steps * STEP]])
        eventually(f"the offset of {self.source.name}", self.offset, steps * STEP, ANSWER_SECONDS)


def transform(protocol: str, rig: Rig) -> None:
    copy = Copy(rig, "transform", protocol)
    first = copy.join("first")
    copy.copy(first, 0)
    with rig.wire() as wire:
        describe = wire.consumer_group if protocol == "consumer" else wire.group_members
        expect(f"members of the {protocol} protocol", len(describe(copy.source.name)[-1]), 1)
    copy.begin(first, 1)
    first.call("abort")
    copy.has_copied(1)
    copy.copy(first, 1)
    first.call("close")
    copy.copy(copy.join("second"), 2)
    copy.has_copied(3)


def cut_off(copy: Copy, phase: Phase) -> tuple[Actor, Hold, Future[list[str]]]:
    """A member that is held in the commit of its second step, so that its session will end."""
    member = copy.join("first")
    copy.copy(member, 0)
    copy.has_copied(1)
    copy.begin(member, 1)
    hold = copy.rig.gate.hold(member.name, phase)
    committing = member.start("commit")
    reach(hold, committing)
    return member, hold, committing


def late_offsets(protocol: str, rig: Rig) -> None:
    """The group fences a member that it has replaced, whatever its transactional id (KIP-447)."""
    copy = Copy(rig, "late", protocol)
    zombie, hold, committing = cut_off(copy, Phase(Api.TxnOffsetCommit))
    copy.copy(copy.join("second"), 1, 2)
    hold.deliver()
    # It may have joined again by now, with its old id.
    refused("the commit of a former member", committing, "member|generation")
    zombie.call("abort")
    copy.has_copied(3)


def pending_offsets(protocol: str, rig: Rig) -> None:
    """A new member reads nothing until the transaction that holds its partition's offset has ended."""
    copy = Copy(rig, "pending", protocol)
    first, hold, committing = cut_off(copy, Phase(Api.EndTxn))
    second = copy.join("second")
    taking = second.start("take", 1)
    asked = rig.gate.versions[second.name, Api.OffsetFetch]
    eventually("the new member asks again", lambda: len(asked) > 1 or taking.done(), True, ANSWER_SECONDS)
    expect("the offset while the next one pends", copy.offset(), STEP)
    hold.deliver()
    committing.result(ANSWER_SECONDS)
    first.call("close")
    expect("the new member's first record", taking.result(ANSWER_SECONDS), [INPUT[2 * STEP]])
    copy.has_copied(2)


class Interrupted:
    """A copy that is held in one phase of its second step, or of its start."""

    def __init__(self, rig: Rig, name: str, phase: Phase) -> None:
        self.copy, self.actor = Copy(rig, f"{name}-{phase}", "static"), Actor(rig.actors)
        if phase.api == Api.InitProducerId:
            self.before, self.after, work = 0, 0, partial(self.copy.join, "only", self.actor)
        else:
            self.copy.copy(self.copy.join("only", self.actor), 0)
            self.before, self.after, work = 1, 2, partial(self.copy.copy, self.actor, 1)
        self.hold = rig.gate.hold(self.actor.name, phase)
        self.work = rig.pool.submit(work)
        reach(self.hold, self.work)

    def succeed(self) -> None:
        """A new producer of the same id finds the step done if the broker has had its EndTxn, and else undone."""
        done = self.after if self.hold.phase == Phase(Api.EndTxn, answered=True) else self.before
        self.finish(self.copy.join("only"), done)

    def go_on(self) -> None:
        """The same producer retries, and its application sees no error."""
        self.work.result(ANSWER_SECONDS)
        self.finish(self.actor, self.after)

    def finish(self, actor: Actor, done: int) -> None:
        self.copy.copy(actor, *range(done, 3))
        self.copy.has_copied(3)
        actor.call("close")


def crash(rig: Rig, kill: Callable[[], None], recover: Callable[[Interrupted], None]) -> None:
    """One kill -9 meets a producer before and one after each request of a transaction."""
    apis = [Api.InitProducerId, Api.Produce, Api.TxnOffsetCommit, Api.EndTxn]
    apis += [Api.AddPartitionsToTxn, Api.AddOffsetsToTxn] if rig.setup.speaks == 1 else []
    phases = [Phase(api, answered) for api in apis for answered in (False, True)]
    copies = list(rig.pool.map(partial(Interrupted, rig, kill.__name__), phases))
    kill()
    for copy in copies:
        copy.hold.drop()
    for phase, recovery in [(copy.hold.phase, rig.pool.submit(recover, copy)) for copy in copies]:
        if error := recovery.exception():
            raise AssertionError(f"{phase}: {error!r}") from error


def interleave(rig: Rig, topic: Topic) -> tuple[list[str], set[str]]:
    """Short transactions of three producers, amid two others' that span segments: all values, and the committed."""
    draw, written, committed = random.Random(1), [], set()
    *short, long, longer = producers = list(rig.pool.map(rig.producer, [f"aborts-{n}" for n in range(5)]))
    held: dict[Actor, list[str]] = {producer: [] for producer in producers}

    def send(producer: Actor) -> None:
        if not held[producer]:
            producer.call("begin")
        written.append(f"{len(written)}-{'x' * 30_000}")
        held[producer].append(written[-1])
        producer.call("send", topic.name, f"0:{written[-1]}")

    def end(producer: Actor, commits: bool) -> None:
        send(producer)
        producer.call("commit" if commits else "abort")
        committed.update(held[producer] if commits else ())
        held[producer].clear()

    send(longer)
    for commits in (False, True, False):
        send(long)
        for _ in range(40):
            send(draw.choice(short))
            end(draw.choice(short), draw.random() < 0.3)
        end(long, commits)
    for producer in (longer, *short):
        end(producer, False)
    return written, committed


def many_aborts(rig: Rig) -> None:
    """Readers begin anywhere, far behind the aborts that a partition keeps in memory; again after a kill."""
    topic = Topic(rig, "aborts", segment_bytes=str(SEGMENT_BYTES))
    written, committed = interleave(rig, topic)
    stored = records(topic.reading(0, UNCOMMITTED))
    expect("all records", list(stored.values()), written)
    full = [file for file in rig.broker.data_dir.glob("topics/*/0/*") if file.stat().st_size > SEGMENT_BYTES / 2]
    expect(f"{len(full)} segments are several", len(full) >= 7, True)
    with rig.wire() as wire:
        end = wire.offset(topic.name, 0, LATEST)

    def read(start: int) -> None:
        wanted = {offset: value for offset, value in stored.items() if offset >= start and value in committed}
        got = records(topic.reading(0, COMMITTED, start))
        expect(f"offsets from {start} on that are missing or aborted", sorted(got.keys() ^ wanted.keys()), [])
        expect("values", got, wanted)

    read(end // 2)
    list(rig.pool.map(read, range(0, end, 71)))
    rig.kill_broker()
    list(rig.pool.map(read, range(0, end, 53)))


def results(program: list[str], setup: Setup, protocols: list[str]) -> Iterator[Result]:
    side_by_side: dict[str, Callable[[Rig], None]] = {"abort": abort, "fence": fence, "time out": time_out}
    for protocol in protocols:
        side_by_side[f"consume, transform, produce, {protocol}"] = partial(transform, protocol)
        side_by_side[f"offsets of a former member, {protocol}"] = partial(late_offsets, protocol)
        side_by_side[f"pending offsets, {protocol}"] = partial(pending_offsets, protocol)
    with ExitStack() as stack:
        rig = Rig(program, setup, stack)

        def run(scenario: str, body: Callable[..., None], *arguments: object) -> Result:
            return attempt(f"transactions V{setup.speaks}: {scenario}", partial(body, rig, *arguments))

        yield run("commit", commit)
        yield from rig.pool.map(run, side_by_side, side_by_side.values())
        yield run("client killed in each phase", crash, rig.kill_client, Interrupted.succeed)
        yield run("broker killed in each phase", crash, rig.kill_broker, Interrupted.go_on)
        yield run("many aborts over segments", many_aborts)
