"""Brokers that run and send heartbeats, but cannot do their work."""

from __future__ import annotations

import re
import socket
import subprocess
import time
import urllib.request
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

from harness import check
from harness.brokers import ottla_binary
from harness.cluster import Cluster
from harness.hung_syncs import HungSyncs
from harness.load import Load
from harness.poor_links import SMALL_PACKETS, PoorLinks
from harness.routes import Routes
from harness.table import eventually, expect

from .records import TOPIC, Settings

PARTITIONS, RATE = 6, 120
PATIENCE_SECONDS = 90.0
"""Only ends a run that is stuck. `benches/availability` measures the pauses."""


def wait_status(cluster: Cluster, via: int, code: int, pattern: str = "") -> None:
    """Waits until `ottla cluster status` exits with this code, and its output matches the pattern."""
    command = [str(ottla_binary()), "cluster", "status", "--brokers", cluster.brokers[via].bootstrap]
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
        if done.returncode == code and re.search(pattern, done.stdout):
            return
        if time.monotonic() > deadline:
            raise AssertionError(f"wanted {code} and {pattern!r}, got {done.returncode}:\n{done.stdout}{done.stderr}")
        time.sleep(0.25)


def wait_writes(load: Load) -> None:
    """Waits until each partition acknowledges a record that is sent after this call."""
    eventually("partitions under load", lambda: len(load.ledger.offsets), PARTITIONS, PATIENCE_SECONDS)
    sent = {partition: len(offsets) for (_, partition), offsets in load.ledger.offsets.items()}

    def waiting() -> list[int]:
        return [at for at, count in sent.items() if max(load.ends[at][-1:], default=0) <= count]

    eventually("partitions without new acknowledgments", waiting, [], PATIENCE_SECONDS)


def expect_live(cluster: Cluster) -> None:
    for number, broker in cluster.brokers.items():
        with urllib.request.urlopen(f"http://{broker.admin}/healthz", timeout=PATIENCE_SECONDS) as response:
            expect(f"/healthz of broker {number}", response.status, 200)


def expect_cannot_stop(cluster: Cluster, broker: int, cause: str) -> None:
    command = [str(ottla_binary()), "cluster", "can-stop", str(broker), "--brokers", cluster.brokers[broker].bootstrap]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
    expect(f"can-stop: {done.stderr}", (done.returncode, bool(re.search(cause, done.stderr))), (1, True))


def expect_not_counted(cluster: Cluster, victim: int, via: int) -> None:
    def in_sync() -> set[int]:
        return {broker for part in cluster.view(TOPIC, via).parts.values() for broker in part.isr}

    eventually("the brokers in any ISR", in_sync, set(cluster.others(victim)), PATIENCE_SECONDS)
    expect_cannot_stop(cluster, via, f"broker {victim} is degraded")
    with urllib.request.urlopen(f"http://{cluster.brokers[victim].admin}/metrics", timeout=PATIENCE_SECONDS) as metrics:
        expect("its metric", re.findall(rb"(?m)^ottla_\w*degraded (\d)", metrics.read()), [b"1"])


def survive(cluster: Cluster, load: Load, victim: int, fault: AbstractContextManager[None], cause: str) -> None:
    via = cluster.others(victim)[0]

    def led_by_others() -> int:
        return sum(leader != victim for leader in cluster.view(TOPIC, via).leaders().values())

    def is_leading() -> bool:
        return victim in cluster.view(TOPIC, via).leaders().values()

    wait_status(cluster, via, 0)
    eventually(f"broker {victim} leads", is_leading, True, PATIENCE_SECONDS)
    wait_writes(load)
    with fault:
        began = time.monotonic()
        eventually("partitions led by healthy brokers", led_by_others, PARTITIONS, PATIENCE_SECONDS)
        print(f"{cause} on broker {victim}: replaced after {time.monotonic() - began:.1f} s", flush=True)
        wait_writes(load)
        print(f"  all partitions acknowledge writes after {time.monotonic() - began:.1f} s", flush=True)
        wait_status(cluster, via, 1, f"{cause} on broker {victim}")
        expect_not_counted(cluster, victim, via)
        expect_live(cluster)
    cluster.wait_caught_up(victim, TOPIC, PARTITIONS)
    wait_status(cluster, via, 0)


def hide_from_clients(cluster: Cluster, victim: int) -> None:
    broker, via = cluster.brokers[victim], cluster.others(victim)[0]
    # A bound socket that does not listen refuses connections.
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{refusing.getsockname()[1]}"
        broker.stop()
        broker.configure(kafka_advertise=address)
        broker.start()
        eventually("its address", lambda: cluster.view(TOPIC, via).brokers.get(victim), address, PATIENCE_SECONDS)
        # Once it leads again, the restart can no longer be why the status fails.
        eventually("it leads", lambda: victim in cluster.view(TOPIC, via).leaders().values(), True, PATIENCE_SECONDS)
        cluster.wait_caught_up(victim, TOPIC, PARTITIONS)
        wait_status(cluster, via, 1, f"broker {victim}.* is unreachable")


def run(home: Path, port: int, settings: Settings) -> bool:
    """A leader's syncs hang, or its links pass only small packets: it is replaced, and the status names it."""
    with ExitStack() as cleanup:
        cluster = Cluster(home, port=port)
        cleanup.callback(cluster.remove)
        syncs, links = HungSyncs(home), PoorLinks.between(cluster, SMALL_PACKETS)
        cleanup.callback(links.remove)
        for number, broker in cluster.brokers.items():
            broker.prefix = syncs.prefix(number)
        cluster.start()
        pids = {number: broker.pid for number, broker in cluster.brokers.items()}
        with Routes(cluster.bootstrap) as routes:
            routes.create_topic(TOPIC, PARTITIONS, 3, min_insync_replicas="2")
        load = Load(cluster.bootstrap, TOPIC, PARTITIONS, 1, RATE).start()
        cleanup.callback(load.abandon)

        # Each fault gets its own broker, because one that fails twice waits longer for its leaderships.
        hung, limited, hidden = settings.draw.sample(cluster.ids, 3)
        survive(cluster, load, hung, syncs.hang(hung, pids[hung]), "disk stalled")
        survive(cluster, load, limited, links.impair(limited, pids), "poor links")
        ledger = load.finish()
        verdict = check.judge(ledger, check.scan(cluster.bootstrap, TOPIC, PARTITIONS))
        print(verdict, *set(ledger.refused), *ledger.fatal, sep="\n", flush=True)
        # Without load, only the command's own probes can find the fault.
        with links.impair(hidden, pids):
            expect_cannot_stop(cluster, hung, "poor link|degraded")
        hide_from_clients(cluster, hidden)
        return not (verdict.broken or ledger.refused or ledger.fatal)
