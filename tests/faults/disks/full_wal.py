"""Power cuts after both WAL files were filled: replay by another version, and erasure on a saturated disk."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from context import Context
from device import BLOCK, MIB, system
from faults.cluster import level
from faults.disks.machines import stopped
from features.operations import erasure
from features.operations.fixtures import delete_records, files_containing, new_producer, read_committed, send
from harness import compacted, releases
from harness.brokers import Ottla
from harness.table import eventually, expect
from harness.wire import Wire, batch_of
from power_cut import Machine, has_valid_frame

OLDER_RELEASE = "1dd9cb9"
"""Its directories migrate, so the replay precedes a raise of the cluster version."""
TOPIC, PARTITIONS = "burst", 4
# The two files have room for 2,046.
FRAMES = 2000
DISK_BYTES_A_SECOND, BULK_WRITERS, BULK_BYTES = 8 * MIB, 4, 256 << 10
# For the syncs that are in progress when the broker is stopped.
STOP_SECONDS = 2


def the_release_replays_this_build(context: Context) -> None:
    release = releases.binary("latest")
    broker, values = cut_with_full_wal(context, creator=release, writer=None)
    expect_replay(broker, release, values)


def this_build_replays_an_older_release(context: Context) -> None:
    release = releases.binary(OLDER_RELEASE)
    broker, values = cut_with_full_wal(context, creator=release, writer=release)
    expect_replay(broker, None, values)


def an_older_release_refuses_a_newer_cluster_version(context: Context) -> None:
    broker, values = cut_with_full_wal(context, creator=None, writer=None)
    level.refused(broker, releases.binary(OLDER_RELEASE), level.TOO_NEW)
    expect_replay(broker, None, values)


def cut_with_full_wal(context: Context, creator: Path | None, writer: Path | None) -> tuple[Ottla, list[bytes]]:
    """Returns the acknowledged values. `creator` decides the cluster version, and None is the build under test."""
    library, hold = context.home / "held_segments.so", context.home / "hold"
    system("cc", "-std=gnu23", "-shared", "-fPIC", "-o", str(library), str(Path(__file__).with_name("held_segments.c")))
    marker = context.draw.randbytes(16).hex().encode()
    values = [marker + context.draw.randbytes(erasure.WAL_VALUE_BYTES) for _ in range(PARTITIONS + FRAMES)]
    machine = Machine(context, durable=True, binary=creator)
    broker = machine.broker
    broker.prefix = ("env", f"LD_PRELOAD={library}", f"HELD_SEGMENTS_FILE={hold}")
    level.replace(broker, writer)
    with Wire(broker.bootstrap) as wire:
        expect("CreateTopics", wire.create_topic(TOPIC, PARTITIONS), 0)

    producer = new_producer(broker, {"enable.idempotence": False})
    for number, value in enumerate(values):
        # A segment needs one sync before it can use the WAL. Without further ones, neither file is recycled.
        if number == PARTITIONS:
            hold.touch()
        send(producer, TOPIC, [value], number % PARTITIONS)
    machine.cut()
    hold.unlink()

    blocks = range(2 * BLOCK, erasure.WAL_FILE_MIB * MIB, BLOCK)
    frames = [sum(has_valid_frame(file, position) for position in blocks) for file in broker.wal_files()]
    stored = sum(file.read_bytes().count(marker) for file in broker.data_dir.rglob("*.log"))
    print(f"format {level.format_of(broker)}: {frames} valid frames; {stored} of {len(values)} records in segments")
    assert sum(frames) >= FRAMES, "the WAL is not full"
    assert stored < FRAMES // 4, "too few records depend on the replay"
    return broker, values


def expect_replay(broker: Ottla, binary: Path | None, values: list[bytes]) -> None:
    broker.binary = binary
    broker.start()
    for at in range(PARTITIONS):
        compacted.expect_each(f"{TOPIC}-{at}", read_committed(broker, TOPIC, at), values[at::PARTITIONS])


def erasure_is_durable_on_a_saturated_disk(context: Context) -> None:
    """The power is cut at the erasure limit. Files are searched before the restart, which would erase the WAL."""
    machine = Machine(context, durable=True)
    broker, disk = machine.broker, machine.filesystem
    batch = batch_of([context.draw.randbytes(BULK_BYTES)], int(time.time() * 1000))
    wires = [context.after.enter_context(Wire(broker.bootstrap)) for _ in range(BULK_WRITERS)]
    expect("CreateTopics", wires[0].create_topic("bulk", BULK_WRITERS), 0)

    with erasure.trickle(broker) as acked:
        marker, end = erasure.fill_wal(broker, TOPIC)
        with disk.throttled(broker.pid, DISK_BYTES_A_SECOND), ThreadPoolExecutor(BULK_WRITERS) as pool:
            delete_records(broker, TOPIC, end)
            removed_at, before = time.monotonic(), disk.written_bytes()
            limit = removed_at + erasure.BOUND_SECONDS

            def saturate(partition: int) -> None:
                while time.monotonic() < limit - STOP_SECONDS:
                    expect("produce error", wires[partition].produce("bulk", partition, batch)[0], 0)

            list(pool.map(saturate, range(BULK_WRITERS)))
            broker.pause()
            eventually("the broker has stopped", lambda: stopped(broker.pid), True)
            seconds = time.monotonic() - removed_at
            share = (disk.written_bytes() - before) / seconds / DISK_BYTES_A_SECOND
    machine.cut()

    print(f"stopped {seconds:.1f} s after the removal; the disk ran at {share:.0%} of its limit")
    assert seconds <= erasure.BOUND_SECONDS, "the broker was still syncing at the erasure limit"
    assert 0.8 < share < 1.3, "the limit did not determine the disk's rate"
    expect("files with removed values", files_containing(broker.data_dir, marker), [])
    broker.start()
    compacted.expect_each("small writes", read_committed(broker, erasure.OTHER_TOPIC)[: len(acked)], acked)
