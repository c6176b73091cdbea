"""Records what the status says, what the brokers use, and what a cluster holds."""

from __future__ import annotations

import json
import os
import re
import shutil
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from statistics import fmean

from confluent_kafka import Consumer
from faults.cluster.bank import in_background
from harness.brokers import Ottla
from harness.measure import anonymous_mb

from .clients import partitions, read_topic
from .history import BILLING, ORDERS, PARTITIONS, PIPELINE, WORKERS, Contents, History, Record, Status, Usage
from .sites import CACHE_BYTES, PATIENCE_SECONDS, Site

STATUS_INTERVAL_SECONDS = 1.5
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
