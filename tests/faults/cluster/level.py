"""Builds that know different levels in one cluster: when all know a level it is raised, and then older ones are
refused."""

from __future__ import annotations

import subprocess
from pathlib import Path

from harness import queues, releases
from harness.brokers import BrokerFailed, Ottla, ottla_binary
from harness.cluster import Cluster
from harness.measure import run_ottla
from harness.migration import IN_USE
from harness.routes import Routes
from harness.table import eventually, expect

from .forming import TOPIC, all_there, say, write
from .records import Settings

PATIENCE = 60.0
NEWEST = 17
"""The highest level that this version knows."""
JOBS, WORKERS = "jobs", "workers"
QUEUE_CONFIG = {"share.auto.offset.reset": "earliest", "share.ordering": "key"}
MOVED = "moved"
NOTHING = "there is nothing to upgrade"
AWAY = "is not responding"
TOO_NEW = f"has format {NEWEST}; this binary supports formats up to"
NOT_TAKEN_IN = f"the cluster version is {NEWEST}"


def upgrade(at: Ottla, by: Path, code: int, words: str, *arguments: str) -> None:
    """Run `ottla cluster upgrade` against a broker: it must end with this code, and say this."""
    command = [str(by), "cluster", "upgrade", "--brokers", at.bootstrap, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    said = done.stdout + done.stderr
    expect(f"`cluster upgrade {' '.join(arguments)}`, which says {said!r}", (done.returncode, words in said), (code, True))


def format_of(broker: Ottla) -> int:
    """The number in the first line of a broker's identity."""
    return int((broker.data_dir / "identity.toml").read_text().splitlines()[0].removeprefix("format_version = "))


def has_formats(cluster: Cluster, level: int, when: str) -> None:
    """The running brokers' directories must have this level."""
    for number, broker in cluster.brokers.items():
        expect(f"format of broker {number} {when}", format_of(broker), level + IN_USE)


def replace(broker: Ottla, by: Path | None) -> None:
    broker.stop()
    broker.binary = by
    broker.start()


def refused(broker: Ottla, by: Path | None, words: str) -> None:
    """A stopped broker must not come up with another version, and must say why."""
    before, broker.binary = broker.binary, by
    try:
        broker.start()
    except BrokerFailed as failure:
        expect(f"why it does not come up: {failure}", words in str(failure), True)
    else:
        raise AssertionError("a broker came up that knows less than the cluster, or than its directory")
    finally:
        broker.kill()
        broker.binary = before


def transact(at: Ottla, value: str) -> subprocess.CompletedProcess[str]:
    command = [str(ottla_binary()), "produce", MOVED, "--partition", "0", "--transactional-id", "level"]
    command += ["--brokers", at.bootstrap, "--timeout", str(PATIENCE)]
    return subprocess.run(command, input=value, capture_output=True, text=True, timeout=2 * PATIENCE, check=False)


def has_transactions(cluster: Cluster, times: int = 1) -> None:
    """Commit a transaction by way of each broker. All that `times` such calls have committed must be read."""
    for number, broker in cluster.brokers.items():
        done = transact(broker, str(number))
        expect(f"a transaction: {done.stderr!r}", done.returncode, 0)
    read = run_ottla("consume", MOVED, "--read-committed", "--exit-at-end", "--brokers", cluster.bootstrap)
    expect("committed records", read.split(), [str(number) for number in cluster.ids] * times)


def has_queues(cluster: Cluster, earlier_calls: int = 0) -> None:
    """Produce a record, then acquire and accept it. The group must keep its configs and its earlier accepts."""
    with Routes(cluster.bootstrap) as routes:
        if not earlier_calls:
            routes.create_topic(JOBS, 1)
            queues.configure_group(routes, WORKERS, QUEUE_CONFIG)
        for address in routes.bootstrap:
            expect(f"configs at {address}", queues.group_configs(routes.to(address), WORKERS, QUEUE_CONFIG), QUEUE_CONFIG)
        command = [str(ottla_binary()), "produce", JOBS, "--brokers", cluster.bootstrap]
        subprocess.run(command, input=b"job", capture_output=True, timeout=2 * PATIENCE, check=True)

        member, offset = queues.Member(WORKERS, JOBS).join(routes), earlier_calls
        # A restarted broker takes its leaderships back at any time, which ends the lock.
        for _ in range(5):
            session, acquired = queues.acquire_through(routes, member, offset)
            with session.wire:
                expect("acquired records", [(one.record.offset, one.record.value) for one in acquired], [(offset, b"job")])
                code = session.acknowledge(0, {offset: queues.ACCEPT})
            if code == 0 or queues.progress(routes, WORKERS) == {0: (offset + 1, 0)}:
                break
        eventually("start offset and lag", lambda: queues.progress(routes, WORKERS), {0: (offset + 1, 0)}, PATIENCE)


def founded(home: Path, port: int, third: Path | None) -> None:
    """A new cluster has the highest level that all its seeds know. `third` is the last seed's binary, if it is old."""
    cluster = Cluster(home, port=port)
    cluster.brokers[3].binary = third
    try:
        cluster.start()
        has_formats(cluster, NEWEST, "in a new cluster")
        ledger = write(cluster)
        has_transactions(cluster)
        has_queues(cluster)
        # All brokers read the level back from their disks.
        for broker in cluster.brokers.values():
            broker.kill()
        cluster.start()
        for broker in cluster.brokers.values():
            upgrade(broker, ottla_binary(), 0, NOTHING)
        all_there(cluster, ledger, f"{TOPIC}, after a restart")
        has_transactions(cluster, times=2)
        has_queues(cluster, earlier_calls=1)
        say(f"founded {'with' if third else 'without'} a released seed")
    finally:
        cluster.remove()


def keeps_out(home: Path, port: int, older: Path) -> None:
    """A release that lacks the cluster version neither opens a data directory nor joins."""
    cluster = Cluster(home, port=port)
    third, newcomer = cluster.brokers[3], cluster.make(4)
    try:
        cluster.start()
        third.stop()
        refused(third, older, TOO_NEW)
        third.start()
        refused(newcomer, older, NOT_TAKEN_IN)
        newcomer.start()
        newcomer.stop()
        refused(newcomer, older, TOO_NEW)
    finally:
        newcomer.remove()
        cluster.remove()


def superseded(home: Path, port: int, old: Path, newer: Path) -> None:
    """The release is the old one: it holds the next level up, and is kept out once the cluster has it."""
    cluster = Cluster(home, port=port)
    first, second, third = cluster.brokers.values()
    for broker in cluster.brokers.values():
        broker.binary = old
    try:
        cluster.start()
        ledger = write(cluster)
        replace(first, newer)
        replace(second, newer)
        for binary in (old, None):
            replace(third, binary)
            upgrade(first, newer, 1, f"which supports cluster versions up to {NEWEST}", "--apply")
        upgrade(third, ottla_binary(), 1, "broker 3 runs an older release")
        command = [str(ottla_binary()), "cluster", "status", "--exit-when-healthy", "--brokers", third.bootstrap]
        status = subprocess.check_output(command, text=True, timeout=PATIENCE)
        expect(f"the status at the older broker: {status!r}", "different releases" in status, True)
        third.stop()
        upgrade(first, newer, 1, AWAY, "--apply")
        third.binary = newer
        third.start()
        upgrade(first, newer, 0, f"Every broker is ready for cluster version {NEWEST + 1}")
        has_formats(cluster, NEWEST, "before the level is raised")
        upgrade(first, newer, 0, f"The cluster version is now {NEWEST + 1}.", "--apply")
        has_formats(cluster, NEWEST + 1, "after the level is raised")
        all_there(cluster, ledger, f"{TOPIC}, after it was raised")
        third.stop()
        cluster.brokers[4] = cluster.make(4)
        for binary in (old, None):
            refused(third, binary, f"has format {NEWEST + 1}; this binary supports formats up to {NEWEST}")
            refused(cluster.brokers[4], binary, f"the cluster version is {NEWEST + 1}")
    finally:
        cluster.remove()


def run(home: Path, port: int, settings: Settings) -> bool:
    """A new cluster has the newest cluster version, also with a seed of the release (--old). Older ones are refused."""
    assert settings.old, "the released binary is named by --old"
    founded(home / "new", port, None)
    founded(home / "mixed", port, settings.old)
    keeps_out(home / "older", port, releases.binary(releases.BEFORE_VERSION_17[-1]))
    if settings.next:
        superseded(home / "next", port, settings.old, settings.next)
    return True
