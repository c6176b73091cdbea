"""Files that recovery or repair set aside are kept for `broker.set_aside_seconds`, and then deleted."""

from __future__ import annotations

import os
import time
from pathlib import Path

from harness.cluster import Cluster
from harness.table import expect

from .erasure import BOUND_SECONDS
from .fixtures import (
    create_topic,
    expect_success,
    files_containing,
    new_producer,
    ottla,
    read_committed,
    running_cluster,
    send,
    wait_for,
)

KEEP_SECONDS = 15
MONTH_SECONDS = 30 * 86400
# The suffix of each kind of file, and the value that ends up in it.
VALUES = {".cut": b"in a torn write", ".damaged": b"in a damaged batch", ".unlisted": b"in an unlisted segment"}


def segment_with(data_dir: Path, value: bytes, directory: str = "") -> Path:
    (name,) = (name for name in files_containing(data_dir, value) if name.endswith(".log") and directory in name)
    return data_dir / name


def set_aside_files(cluster: Cluster) -> list[str]:
    """The suffixes of the set-aside files that contain their value."""
    data_dir = cluster.brokers[1].data_dir
    return [end for end, value in VALUES.items() if any(n.endswith(end) for n in files_containing(data_dir, value))]


def write_records(cluster: Cluster) -> None:
    create_topic(cluster, "torn")
    create_topic(cluster, "damaged")
    create_topic(cluster, "compacted", cleanup_policy="compact")
    producer = new_producer(cluster)
    for value in (b"before", VALUES[".damaged"] + b" CORRUPT", b"after"):
        send(producer, "damaged", [value])
    send(producer, "torn", [b"last whole record"])
    send(producer, "compacted", [b"replaced", VALUES[".unlisted"]], key=b"key")
    expect_success(ottla("topic", "compact", "compacted", "--brokers", cluster.bootstrap))
    wait_for("values after compaction", lambda: read_committed(cluster, "compacted"), [VALUES[".unlisted"]])


def damage_and_recover(cluster: Cluster) -> None:
    """Make the stopped broker set aside one file of each kind."""
    broker = cluster.brokers[1]
    damaged = segment_with(broker.data_dir, VALUES[".damaged"])
    damaged.write_bytes(damaged.read_bytes().replace(b"CORRUPT", b"corrupt"))
    expect_success(ottla("repair", "--data-dir", broker.data_dir, "--topic", "damaged", "--apply"))

    # Recovery looks for a torn write only after a crash.
    broker.start()
    broker.kill()
    with open(segment_with(broker.data_dir, b"last whole record"), "ab") as segment:
        segment.write(VALUES[".cut"] * 10)

    # Recovery renames this file, which keeps its modification time. The period must still start now.
    cleaned = segment_with(broker.data_dir, VALUES[".unlisted"], "cleaned/")
    os.utime(cleaned, (time.time() - MONTH_SECONDS,) * 2)
    cleaned.rename(cleaned.with_stem(cleaned.stem[:-2] + "99"))
    broker.start()


def run(home: Path) -> None:
    with running_cluster(home / "default", 1) as default, running_cluster(home / "short", 1) as short:
        for cluster in (default, short):
            write_records(cluster)
            cluster.brokers[1].stop()
        damage_and_recover(default)
        wait_for("set-aside files", lambda: set_aside_files(default), list(VALUES))

        short.brokers[1].configure(broker_set_aside_seconds=str(KEEP_SECONDS))
        began = time.monotonic()
        damage_and_recover(short)
        deadline = time.monotonic() + KEEP_SECONDS + BOUND_SECONDS
        seen: set[str] = set()
        while (present := set(set_aside_files(short))) or not seen:
            seen |= present
            # File times can be truncated to whole seconds.
            if time.monotonic() < began + KEEP_SECONDS - 1:
                expect("files that were deleted too early", seen - present, set())
            assert time.monotonic() < deadline, f"set-aside files that were not deleted: {present}"
            time.sleep(0.5)

        assert time.monotonic() >= began + KEEP_SECONDS - 1, "the set-aside files were deleted too early"
        expect("files that were set aside", seen, set(VALUES))
        expect("set-aside files with the default of seven days", set_aside_files(default), list(VALUES))
        expect("records around the repaired range", read_committed(short, "damaged"), [b"before", b"after"])
        expect("records before the torn write", read_committed(short, "torn"), [b"last whole record"])
