"""Records what the status says, what the brokers use, and what a cluster holds."""

from __future__ import annotations

import json
import os
import re
import shutil
import threading
import time
import zlib
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from statistics import fmean

from confluent_kafka import Consumer
from faults.cluster.bank import in_background
from features.tables.engines import PyIceberg
from harness.brokers import Ottla
from harness.measure import anonymous_mb
from harness.stores import SeaweedFS

from .clients import ORDER_PREFIX, partitions, read_topic
from .history import (
    BILLING,
    ORDERS,
    PARCELS,
    PARTITIONS,
    PIPELINE,
    TENANT_ADMIN,
    VIEW,
    WORKERS,
    Contents,
    Derived,
    History,
    Record,
    Status,
    Usage,
)
from .sites import CACHE_BYTES, PATIENCE_SECONDS, Site, wait_for

STATUS_INTERVAL_SECONDS = 1.5
PARCEL_PARTITIONS = 3
ALARM = re.compile(r" ERROR |panicked|corrupt|another copy of this cluster")


@contextmanager
def watching_status(site: Site, history: History) -> Iterator[None]:
    stopping = threading.Event()

    def watch() -> None:
        while not stopping.wait(STATUS_INTERVAL_SECONDS):
            began = time.time()
            done = site.attempt("cluster status --format json")
            report = json.loads(done.stdout) if done.stdout else {"error": done.stderr}
            history.statuses.append(Status(began, time.time(), done.returncode, report))

    watcher = in_background(watch)
    try:
        yield
    finally:
        stopping.set()
        watcher.result(PATIENCE_SECONDS)


def usage(*brokers: Ottla) -> Usage:
    """The mean over these brokers."""

    def measure(broker: Ottla) -> tuple[float, float, float]:
        cache_mb = min(broker.metric("ottla_storage_cache_size_bytes"), CACHE_BYTES) / 1e6
        descriptors = len(os.listdir(f"/proc/{broker.pid}/fd"))
        return anonymous_mb(broker.pid) - cache_mb, descriptors, shutil.disk_usage(broker.data_dir).used / 1e6

    return Usage(time.time(), *map(fmean, zip(*map(measure, brokers), strict=True)))


def alarms(home: Path) -> list[str]:
    logs = sorted(home.glob("*/log-[0-9]*"))
    return [f"{log}: {line}" for log in logs for line in log.read_text().splitlines() if ALARM.search(line)]


def committed_offsets(site: Site) -> dict[str, list[int]]:
    offsets = {}
    for group in (BILLING, PIPELINE):
        with closing(Consumer(site.client_config("shop") | {"group.id": group})) as consumer:
            offsets[group] = [it.offset for it in consumer.committed(partitions(ORDERS), PATIENCE_SECONDS)]
    return offsets


def lag(site: Site) -> dict[str, int]:
    groups = {group: site.report(f"group lag {group}")["lag"] for group in (BILLING, PIPELINE)}
    return groups | {WORKERS: site.report(f"queue describe {WORKERS}")["pending"]}


def contents(site: Site) -> Contents:
    """Reads as the applications' user, whose ACLs must therefore have arrived too."""
    config = site.client_config("shop")
    # The sort is stable, so that a partition's records stay in the order of their delivery.
    records = {it: sorted(map(Record.of, read_topic(config, it)), key=lambda it: it.partition) for it in PARTITIONS}
    schema = site.run(f"schema get {ORDERS}-value")
    return Contents(records, committed_offsets(site), schema, sorted(site.run("acl list").splitlines()), lag(site))


def derived(site: Site, store: SeaweedFS) -> Derived:
    """Waits until the table has every order."""

    def behind() -> dict | None:
        table = site.report(f"table describe {ORDERS}")
        is_current = (table["state"], table["lag_offsets"], table["unavailable_partitions"]) == ("running", 0, 0)
        return None if is_current else table

    wait_for("the table", behind)
    table = PyIceberg(store).table(site.report(f"table describe {ORDERS}")["metadata_location"])
    rows = [
        Record(
            it["_kafka_partition"], it["_kafka_offset"], it["_kafka_key"].decode(), zlib.crc32(ORDER_PREFIX + it["items"])
        )
        for batch in table.scan().to_arrow_batch_reader()
        for it in batch.to_pylist()
    ]
    config = site.client_config(TENANT_ADMIN)
    viewed = [Record.of(it) for it in read_topic(config, VIEW, PARTITIONS[ORDERS])]
    return Derived(viewed, rows, sorted(int(it.value()) for it in read_topic(config, PARCELS, PARCEL_PARTITIONS)))
