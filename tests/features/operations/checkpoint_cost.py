"""A small write must not rewrite the state of all idle producers of its partition."""

from __future__ import annotations

import re
import time
from pathlib import Path

from harness.cluster import Cluster
from harness.table import expect
from harness.wire import Wire, batch_of

from .fixtures import create_topic, running_cluster
from .raw_requests import now_ms, produce_first_batches

TOPIC = "sink"
PRODUCERS, PRODUCERS_PER_REQUEST = 50_000, 1000
# The workload: each pause lets the partition go idle, and all of them span the 30 s checkpoint interval.
RECORDS, PAUSE_SECONDS = 12, 3
# The state of the producers is about 1.7 MB, so a single rewrite exceeds this.
EXTRA_BYTES_MAX = 1_000_000


def bytes_written(cluster: Cluster) -> int:
    io = Path(f"/proc/{cluster.brokers[1].pid}/io").read_text()
    return int(re.search(r"^wchar: (\d+)$", io, re.MULTILINE)[1])


def prepare(cluster: Cluster, producers: int) -> None:
    create_topic(cluster, TOPIC)
    with Wire(cluster.bootstrap) as wire:
        for first in range(0, producers, PRODUCERS_PER_REQUEST):
            ids = range(first, min(first + PRODUCERS_PER_REQUEST, producers))
            expect("produce results", produce_first_batches(wire, TOPIC, ids), [(0, number) for number in ids])

    # A graceful stop finishes all writes that this load causes, so they are not measured.
    cluster.brokers[1].stop()
    cluster.start()
    cluster.wait_led(TOPIC, 1)


def run(home: Path) -> None:
    # The baseline broker shows what the same records cost in WAL and journal writes without idle producers.
    with running_cluster(home / "loaded", 1) as loaded, running_cluster(home / "baseline", 1) as baseline:
        prepare(loaded, PRODUCERS)
        prepare(baseline, 1)

        before = {cluster: bytes_written(cluster) for cluster in (loaded, baseline)}
        for _ in range(RECORDS):
            for cluster in before:
                with Wire(cluster.bootstrap) as wire:
                    wire.wait_served(TOPIC, 1)
                    expect("produce error", wire.produce(TOPIC, 0, batch_of([b"small"], now_ms()))[0], 0)
            time.sleep(PAUSE_SECONDS)
        cost, base_cost = (bytes_written(cluster) - start for cluster, start in before.items())

        summary = f"{RECORDS} records wrote {cost} bytes with {PRODUCERS} idle producers, and {base_cost} with one"
        print(summary)
        assert cost - base_cost <= EXTRA_BYTES_MAX, summary

        # Fewer checkpoints must not lose state: after a crash, retried batches are still recognized as duplicates.
        loaded.brokers[1].kill()
        loaded.start()
        with Wire(loaded.bootstrap) as wire:
            wire.wait_served(TOPIC, 1)
            ids = range(0, PRODUCERS, 499)
            expect("results of retries", produce_first_batches(wire, TOPIC, ids), [(0, number) for number in ids])
            expect("log end offset", wire.ends(TOPIC, 1), {0: (0, PRODUCERS + RECORDS)})
