"""Real power cuts: what a broker has acknowledged must be on the device, whatever the page cache held."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path

from context import Context
from device import BLOCK, BootId, Filesystem
from faults.disks.machines import CUTS_TRIED, stopped

from harness import check
from harness.brokers import WAL_SYNCS, Broker, Ottla
from harness.load import Load
from harness.table import eventually, render
from harness.wire import Wire

PARTITIONS, ACKED_A_ROUND, SEGMENT_BYTES = 8, 10_000, 1 << 20
PRODUCERS = 2
IMAGE_MIB = 4608
"""On less than 4 GiB, the WAL's files would not have their full size."""
NOTICED = ("the page cache was lost and the partition has no leader", "the page cache was lost, possibly including")


def require_wal_in_use(broker: Broker) -> None:
    before = broker.metric(WAL_SYNCS)
    eventually("the load goes through the WAL", lambda: broker.metric(WAL_SYNCS) > before, True)


def has_valid_frame(file: Path, position: int = 2 * BLOCK) -> bool:
    """Whether a frame of the WAL file's current epoch starts at a position, by default the first."""
    with open(file, "rb") as opened:
        file_epoch, frame_epoch = (os.pread(opened.fileno(), 8, start + 8) for start in (0, position))
    return file_epoch == frame_epoch


def is_recycling(broker: Ottla) -> bool:
    return all(map(has_valid_frame, broker.wal_files()))


def wait_for_recycling(broker: Ottla) -> None:
    deadline = time.monotonic() + 120
    while not is_recycling(broker):
        assert time.monotonic() < deadline, "the WAL never switched files"
        time.sleep(0.001)


class Machine:
    """A broker on a filesystem whose power can be cut."""

    def __init__(self, context: Context, durable: bool, binary: Path | None = None) -> None:
        self.filesystem = Filesystem(context.home / "image", context.home / "mount", IMAGE_MIB).mount()
        context.after.callback(self.filesystem.unmount)
        self.boot_id = BootId(context.home / "boot-id")
        context.after.callback(self.boot_id.remove)
        self.copy = context.home / "copy"
        self.broker: Broker = context.broker(self.filesystem.mount_point, durable)
        if binary:
            self.broker.binary = binary
        self.broker.start()
        self.repeated = 0

    def cut(self) -> None:
        """Cut the power: the machine goes on from what its disk held at one moment. The broker is down afterwards."""
        for _ in range(CUTS_TRIED):
            self.broker.pause()
            while not stopped(self.broker.pid):
                time.sleep(0.001)
            if self.filesystem.copy_if_still(self.copy):
                self.broker.kill()
                self.filesystem.replace_image(self.copy)
                self.boot_id.change()
                return
            self.repeated += 1
            os.kill(self.broker.pid, signal.SIGCONT)
            time.sleep(0.1)
        raise AssertionError(f"the device never stood still in {CUTS_TRIED} attempts")

    def create(self, topic: str, segment_bytes: int = SEGMENT_BYTES) -> None:
        with Wire(self.broker.bootstrap) as wire:
            code = wire.create_topic(topic, PARTITIONS, segment_bytes=str(segment_bytes), retention_ms="-1")
        assert code == 0, f"CreateTopics answers {code}"


def no_small_write_is_lost(context: Context) -> None:
    """Cuts under a load so slow that its writes are small: only the WAL has synced the last ones."""
    nothing_acknowledged_is_lost(context, context.a_second)


def nothing_is_lost_while_recycling(context: Context) -> None:
    """Cuts after the WAL has switched files, while the segments of the older file are being synced."""
    nothing_acknowledged_is_lost(context, context.a_second, recycling=True)


def nothing_acknowledged_is_lost(context: Context, a_second: int | None = None, recycling: bool = False) -> None:
    """Cuts under load: producers retry, a reader records everything, and at the end each record is there once."""
    machine = Machine(context, durable=True)
    machine.filesystem.sync()
    # Rolls would sync the segments, and leave little for recycling to do.
    machine.create("cut", 64 * SEGMENT_BYTES if recycling else SEGMENT_BYTES)
    bootstrap = machine.broker.bootstrap
    a_round = a_second or ACKED_A_ROUND
    load = Load(bootstrap, "cut", PARTITIONS, PRODUCERS, a_second and a_second // PRODUCERS).start()
    tail = check.Tail(bootstrap, "cut", PARTITIONS)
    rows: list[tuple[object, ...]] = []
    while_recycling = 0
    for number in range(1, context.rounds + 1):
        before = load.ledger.acked
        load.wait_acked(before + a_round, 180)
        if a_second and not context.of_kafka:
            require_wal_in_use(machine.broker)
        if recycling:
            wait_for_recycling(machine.broker)
        # Recycling may be brief, so every other cut follows its start at once.
        if not recycling or number % 2 == 0:
            time.sleep(context.draw.uniform(0, 3 if recycling else 0.3))
        machine.cut()
        while_recycling += not context.of_kafka and is_recycling(machine.broker)
        acked = load.ledger.acked - before
        rows.append((number, acked, f"{machine.broker.start():.0f}", machine.repeated))
        print(f"cut {number}: {acked} acked, ready again in {rows[-1][2]} ms", flush=True)
    load.wait_acked(load.ledger.acked + a_round, 180)
    ledger = load.finish()
    seen = tail.finish(check.ends(bootstrap, "cut", PARTITIONS))
    verdict = check.judge(ledger, check.scan(bootstrap, "cut", PARTITIONS), seen)
    print(render(("cut", "acked", "ready ms", "repeated so far"), rows))
    print(verdict)
    if verdict.broken or ledger.refused:
        raise AssertionError(f"{verdict.broken}, refused {ledger.refused[:3]}")
    print(f"{while_recycling} of {context.rounds} cuts left valid frames in both WAL files")
    assert while_recycling or not recycling, "every cut missed the recycling"


def page_cache_loses(context: Context) -> None:
    """The same cuts without syncs must lose records, or the test above shows nothing. The broker must notice them."""
    machine = Machine(context, durable=False)
    lost = acked = 0
    for number in range(1, context.rounds + 1):
        topic = f"cut-{number}"
        machine.create(topic)
        machine.filesystem.sync()
        load = Load(machine.broker.bootstrap, topic, PARTITIONS).start()
        load.wait_acked(ACKED_A_ROUND, 180)
        machine.cut()
        ledger = load.abandon()
        said = len(machine.broker.log())
        machine.broker.start()
        verdict = check.judge(ledger, check.scan(machine.broker.bootstrap, topic, PARTITIONS))
        lost, acked = lost + verdict.broken.get("lost-write", 0), acked + verdict.acked
        print(f"cut {number}: {verdict}", flush=True)
        if not context.of_kafka:
            require_noticed(machine.broker.log()[said:])
    print(f"lost {lost} of {acked} acknowledged records in {context.rounds} cuts")
    if lost == 0:
        raise AssertionError("a power cut without any sync lost nothing: this harness does not cut the power")


def require_noticed(log: str) -> None:
    if not any(word in log.lower() for word in NOTICED):
        raise AssertionError(f"the log says nothing about a changed boot id:\n{log[-1500:]}")


def changed_boot_id_is_noticed(context: Context) -> None:
    """A page-cache partition may have lost records after a reboot without a clean stop, and only then."""
    boot_id = BootId(context.home / "boot-id")
    context.after.callback(boot_id.remove)
    broker = context.ottla(context.home / "data", broker_durability="page-cache")
    broker.start()
    with Wire(broker.bootstrap) as wire:
        assert wire.create_topic("relaxed", 1) == 0
    load = Load(broker.bootstrap, "relaxed", 1).start()
    load.wait_acked(2000, 60)
    ledger = load.finish()
    ways = (("kill", broker.kill, False), ("stop, reboot", broker.stop, True), ("kill, reboot", broker.kill, True))
    for name, end, reboot in ways:
        end()
        if reboot:
            boot_id.change()
        said = len(broker.log())
        broker.start()
        log = broker.log()[said:].lower()
        noticed = any(word in log for word in NOTICED)
        if noticed != (name == "kill, reboot"):
            raise AssertionError(
                f"after {name} the log {'speaks' if noticed else 'does not speak'} of it:\n{log[-1500:]}"
            )
        verdict = check.judge(ledger, check.scan(broker.bootstrap, "relaxed", 1))
        print(f"{name}: noticed {noticed}; {verdict}")
        if verdict.broken:
            raise AssertionError(f"after {name}: {verdict.broken}")
