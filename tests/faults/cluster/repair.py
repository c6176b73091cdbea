"""Bits flipped on brokers' disks under load: a start, a reader or the scrub finds them, and other replicas mend them.
"""

from __future__ import annotations

import mmap
import os
import random
import re
import signal
import time
from dataclasses import dataclass
from pathlib import Path

from harness import check
from harness.brokers import Ottla
from harness.cluster import Cluster
from harness.load import Load
from harness.routes import Routes
from harness.table import eventually, expect

from .records import Settings, clock

TOPIC, PARTITIONS, REPLICAS = "kept", 4, 3
SEGMENT_BYTES = 1 << 20
HEADER_BYTES = 61
BLOCK = 4096
"""What is written past the page cache comes in whole blocks."""
MENDED = "repaired a corrupt range"
MEND_SECONDS = 60.0
SCRUB_FAST = str(64 << 20)
INDEX_DIGITS = re.compile(r"^(\d{20})-(\d{20})-(\d{10})\.log$")


def say(what: str) -> None:
    print(f"{clock()} {what}", flush=True)


def segments(broker: Ottla, partition: int) -> list[Path]:
    """A partition's files, oldest first, of the topic that holds most."""
    topics = [path for path in (broker.data_dir / "topics").iterdir() if (path / str(PARTITIONS - 1)).is_dir()]
    sizes = {path: sum(file.stat().st_size for file in path.rglob("*.log")) for path in topics if len(list(path.iterdir())) == PARTITIONS}
    topic = max(sizes, key=lambda path: sizes[path])
    return sorted(path for path in (topic / str(partition)).iterdir() if INDEX_DIGITS.match(path.name))


def flip(file: Path, position: int, bit: int) -> None:
    """Flip a bit on the device, past the page cache: the kernel drops what it held of the block."""
    descriptor = os.open(file, os.O_RDWR | os.O_DIRECT)
    try:
        start = position // BLOCK * BLOCK
        block = mmap.mmap(-1, BLOCK)
        read = os.preadv(descriptor, [block], start)
        expect("bytes read of a whole block", read, BLOCK)
        block[position - start] ^= 1 << bit
        expect("bytes written", os.pwritev(descriptor, [block], start), BLOCK)
    finally:
        os.close(descriptor)


def flip_copy(broker: Ottla, segment: Path, position: int, bit: int) -> None:
    """Flip a segment's bit in the WAL's copy of its entry, if there is one: a start would heal the segment from it."""
    for entry in entries([segment]).values():
        if position < len(entry):
            for file in broker.wal_files():
                if (at := file.read_bytes().find(entry)) >= 0:
                    flip(file, at + position, bit)
                    say(f"flipped bit {bit} of byte {at + position} of {file.name}")
            return
        position -= len(entry)


@dataclass
class Struck:
    """A damaged file, and what was in it before."""

    number: int
    file: Path
    before: bytes
    at: float
    """When it was damaged."""
    mended: int
    """How often its broker had reported a mended range before."""


def strike(cluster: Cluster, number: int, partition: int, draw: random.Random, newest: bool = False) -> Struck:
    """Flip a bit in a sealed segment of a broker, or in the newest one, well before its end."""
    broker = cluster.brokers[number]
    files = segments(broker, partition)
    file = files[-1] if newest else draw.choice(files[:-1])
    before = file.read_bytes()
    blocks = (len(before) // 2 if newest else len(before)) // BLOCK
    position, bit = draw.randrange(blocks * BLOCK), draw.randrange(8)
    struck = Struck(number, file, before, time.monotonic(), broker.log().count(MENDED))
    if broker.exit_code(0) == -signal.SIGKILL:
        flip_copy(broker, file, position, bit)
    flip(file, position, bit)
    say(f"broker {number}, partition {partition}: flipped bit {bit} of byte {position} of {file.name}, {len(before)} bytes")
    return struck


def healed(cluster: Cluster, struck: Struck, seconds: float = MEND_SECONDS) -> None:
    """The broker must report the mended range, and the file be as it was, byte for byte."""
    log = cluster.brokers[struck.number].log
    eventually(f"broker {struck.number} says that a range is whole", lambda: log().count(MENDED) > struck.mended, True, seconds)
    now = struck.file.read_bytes()
    if now[: len(struck.before)] != struck.before:
        at = next(n for n, (a, b) in enumerate(zip(now, struck.before, strict=False)) if a != b)
        raise AssertionError(f"{struck.file} differs at byte {at} from what it was before it was damaged")
    line = [line for line in log().splitlines() if MENDED in line][-1]
    say(f"whole again after {time.monotonic() - struck.at:.2f} s: {line.split('damage=')[-1][-200:]}")


def entries(files: list[Path]) -> dict[int, bytes]:
    """A log's entries by Raft index. A file of a higher generation supersedes older ones from its first entry on."""
    names = {file: tuple(int(part) for part in INDEX_DIGITS.match(file.name).groups()) for file in files}
    found = {}
    for file in files:
        first, _, generation = names[file]
        later = [other[0] for other in names.values() if other[2] > generation]
        data, at, index = file.read_bytes(), 0, first
        while at + HEADER_BYTES <= len(data) and index < min(later, default=index + 1):
            size = 12 + int.from_bytes(data[at + 8 : at + 12])
            if size < HEADER_BYTES or at + size > len(data):
                break
            found[index] = data[at : at + size]
            at, index = at + size, index + 1
    return found


def same_on_all(cluster: Cluster) -> None:
    """All replicas must hold the same entries, byte for byte. One may have purged a first entry without records."""
    compared = 0
    for partition in range(PARTITIONS):
        logs = {number: entries(segments(broker, partition)) for number, broker in cluster.brokers.items()}
        first, last = max(min(log) for log in logs.values()), min(max(log) for log in logs.values())
        expect(f"partition {partition}: entries of the beginning that a broker has not", first <= 1, True)
        for index in range(first, last + 1):
            kinds = {log.get(index) for log in logs.values()}
            if len(kinds) != 1 or None in kinds:
                raise AssertionError(f"replica-divergence: partition {partition}, entry {index} of {last}")
        compared += last + 1 - first
    say(f"{compared} entries of {PARTITIONS} partitions are the same on all brokers, byte for byte")


class Repair:
    """One run: a cluster under load, and damage of one kind after the other."""

    def __init__(self, cluster: Cluster, settings: Settings) -> None:
        self.cluster, self.draw = cluster, settings.draw
        self.load = Load(cluster.bootstrap, TOPIC, PARTITIONS, 2, settings.a_second // 2)

    def leader(self, partition: int) -> int:
        deadline = time.monotonic() + 60
        while True:
            self.cluster.wait_led(TOPIC, PARTITIONS)
            leader = self.cluster.view(TOPIC).leaders().get(partition)
            # A leadership may go back to its preferred broker at any moment.
            if leader is not None:
                return leader
            if time.monotonic() > deadline:
                raise TimeoutError(f"partition {partition} has no leader for long enough to be told")

    def preferred_leader(self, partition: int) -> int:
        """Waits until the preferred replica leads. Another leader could lose leadership before it reads the damage."""
        preferred = self.cluster.view(TOPIC).parts[partition].replicas[0]
        eventually(f"the leader of partition {partition}", lambda: self.leader(partition), preferred, 60.0)
        return preferred

    def follower(self, partition: int) -> int:
        return self.draw.choice(self.cluster.others(self.leader(partition)))

    def grow(self) -> None:
        """Wait until every partition has some sealed segments on every broker."""
        deadline = time.monotonic() + 120
        while min(len(segments(broker, at)) for broker in self.cluster.brokers.values() for at in range(PARTITIONS)) < 4:
            if time.monotonic() > deadline:
                raise TimeoutError("no four segments of each partition after 120 s")
            time.sleep(0.1)

    def whole(self) -> None:
        for number in self.cluster.ids:
            self.cluster.wait_caught_up(number, TOPIC, PARTITIONS)

    def read(self, when: str) -> None:
        """Read everything from the beginning: it must be as it was written, and the client must see no error."""
        reader = check.Reader(self.cluster.bootstrap, TOPIC, PARTITIONS)
        try:
            reader.read_to(check.ends(self.cluster.bootstrap, TOPIC, PARTITIONS))
            wrong = {error: count for error, count in reader.errors.items() if "CRC" in error.upper() or "CORRUPT" in error.upper()}
            expect(f"errors of a reader {when}", wrong, {})
        finally:
            reader.close()

    def found_when_read(self) -> None:
        """On a running leader: the first reader waits a moment, and sees no error."""
        partition = self.draw.randrange(PARTITIONS)
        struck = strike(self.cluster, self.preferred_leader(partition), partition, self.draw)
        self.read("of damage on a leader")
        healed(self.cluster, struck)

    def found_at_start(self) -> None:
        """On a killed follower: its restart finds the damage, and mends it before it opens the group."""
        partition = self.draw.randrange(PARTITIONS)
        number = self.follower(partition)
        for _ in range(5):
            newest = segments(self.cluster.brokers[number], partition)[-1]
            # Marks of what is synced are stored each second.
            time.sleep(2.5)
            self.cluster.brokers[number].kill()
            if segments(self.cluster.brokers[number], partition)[-1] == newest and newest.stat().st_size >= 2 * BLOCK:
                break
            # The log has just rolled. Damage above the flushed mark would be truncated instead of repaired.
            self.cluster.start(number)
            self.whole()
        else:
            raise AssertionError(f"partition {partition} had just rolled at each of five kills")
        struck = strike(self.cluster, number, partition, self.draw, newest=True)
        self.cluster.start(number)
        healed(self.cluster, struck)
        self.whole()

    def found_when_filled(self) -> None:
        """On a leader that fills an empty replica: it mends what it cannot read from the third broker, and goes on."""
        partition = self.draw.randrange(PARTITIONS)
        leader, number = self.preferred_leader(partition), self.follower(partition)
        while number == leader:
            number = self.follower(partition)
        self.cluster.brokers[number].kill()
        self.cluster.wipe(number)
        struck = strike(self.cluster, leader, partition, self.draw)
        self.cluster.start(number)
        healed(self.cluster, struck)
        self.whole()

    def found_by_scrub(self, kind: str) -> None:
        """Damage that no client reads: of a running leader or follower, or of a broker that was stopped cleanly."""
        partition = self.draw.randrange(PARTITIONS)
        number = self.leader(partition) if kind == "leader" else self.follower(partition)
        if kind == "stopped":
            self.cluster.brokers[number].stop()
        struck = strike(self.cluster, number, partition, self.draw)
        if kind == "stopped":
            self.cluster.start(number)
        healed(self.cluster, struck, 150.0)

    def all_at_once(self) -> None:
        """All brokers are killed, and each has damage in another place."""
        for broker in self.cluster.brokers.values():
            broker.kill()
        struck = []
        for number in self.cluster.ids:
            broker = self.cluster.brokers[number]
            count = len(segments(broker, number % PARTITIONS))
            struck.append(strike(self.cluster, number, number % PARTITIONS, random.Random(self.draw.random())))
            expect("segments", count >= 2, True)
        self.cluster.start()
        for one in struck:
            healed(self.cluster, one, 150.0)
        self.whole()

    def run(self) -> bool:
        cluster = self.cluster
        cluster.start()
        with Routes(cluster.bootstrap) as routes:
            routes.create_topic(TOPIC, PARTITIONS, REPLICAS, segment_bytes=str(SEGMENT_BYTES), retention_ms="-1")
        self.load.start()
        self.grow()
        self.found_when_read()
        self.found_at_start()
        self.found_when_filled()
        for number in cluster.ids:
            cluster.brokers[number].stop()
            cluster.brokers[number].configure(limits_scrub_bytes_per_second=SCRUB_FAST)
            cluster.start(number)
            self.whole()
        for kind in ("stopped", "follower", "leader"):
            self.found_by_scrub(kind)
        self.all_at_once()
        ledger = self.load.finish(60)
        self.whole()
        self.read("at the end")
        verdict = check.judge(ledger, check.scan(cluster.bootstrap, TOPIC, PARTITIONS))
        say(str(verdict))
        for broker in cluster.brokers.values():
            broker.stop()
        same_on_all(cluster)
        left = [number for number, broker in cluster.brokers.items() if "replica-divergence" in broker.log()]
        expect("brokers that found replicas to differ", left, [])
        return not verdict.broken and not ledger.refused


def run(home: Path, port: int, settings: Settings) -> bool:
    """Flip bits on leaders and followers, running and stopped, under load: all is mended, and nothing is lost."""
    cluster = Cluster(home, port=port, limits_scrub_bytes_per_second="0")
    try:
        return Repair(cluster, settings).run()
    finally:
        cluster.remove()
