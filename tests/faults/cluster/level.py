"""Builds that know different levels in one cluster: when all know a level it is raised, and then older ones are
refused."""

from __future__ import annotations

import subprocess
from pathlib import Path

from harness import queues
from harness.brokers import BrokerFailed, Ottla, ottla_binary
from harness.cluster import Cluster
from harness.measure import run_ottla
from harness.routes import Routes
from harness.table import eventually, expect
from harness.wire import Wire

from .forming import TOPIC, all_there, say, write
from .records import Settings

PATIENCE = 60.0
NEWEST = 17
"""The highest level that this version knows."""
QUEUES_FROM = 7
"""The first cluster version with share groups."""
JOBS, WORKERS = "jobs", "workers"
QUEUE_CONFIG = {"share.auto.offset.reset": "earliest", "share.ordering": "key"}
MOVED, RESERVED = "moved", "__transaction_state"
NAME_TAKEN = "Delete that topic first"
NO_LEVELS = "The queried broker does not support cluster versions"
NOTHING = "there is nothing to upgrade"
OLDER = "which supports cluster versions up to 1: upgrade it first"
AWAY = "is not responding"
READY = f"Every broker is ready for cluster version {NEWEST}"
RAISED = f"The cluster version is now {NEWEST}."
TOO_NEW = f"has format {NEWEST}; this binary knows formats up to 1"
NOT_TAKEN_IN = f"the cluster version is {NEWEST}"
IN_USE = 1000
"""Added to the level in a directory's format number while its broker runs, and after a crash."""
CRASHED = f"has format {IN_USE + 1}; this binary knows formats up to 1"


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
    """The running brokers' directories must have this level. Only this version marks its own as in use."""
    for number, broker in cluster.brokers.items():
        expect(f"format of broker {number} {when}", format_of(broker), level if broker.binary else level + IN_USE)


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


def crash_keeps_out(broker: Ottla, old: Path) -> None:
    """The released version must refuse what a killed broker of level 1 leaves: it would not replay the WAL."""
    expect("format after kill -9", format_of(broker), IN_USE + 1)
    refused(broker, old, CRASHED)


def goes_back(home: Path, port: int, old: Path) -> None:
    """After a crash of all, the released version finds everything once they were stopped cleanly, or repaired."""
    cluster = Cluster(home, port=port)
    first, second, third = brokers = cluster.brokers.values()
    third.binary = old
    try:
        cluster.start()
        replace(third, None)
        ledger = write(cluster)
        for broker in brokers:
            broker.kill()
        for broker in brokers:
            crash_keeps_out(broker, old)
        cluster.start(1, 2)
        first.stop()
        second.stop()
        run_ottla("repair", "--data-dir", str(third.data_dir))
        for broker in brokers:
            expect("format once the WAL is empty", format_of(broker), 1)
            broker.binary = old
        cluster.start()
        all_there(cluster, ledger, f"{TOPIC}, back with the released version")
    finally:
        cluster.remove()


def transact(at: Ottla, value: str) -> subprocess.CompletedProcess[str]:
    command = [str(ottla_binary()), "produce", MOVED, "--partition", "0", "--transactional-id", "level"]
    command += ["--brokers", at.bootstrap, "--timeout", str(PATIENCE)]
    return subprocess.run(command, input=value, capture_output=True, text=True, timeout=2 * PATIENCE, check=False)


def has_no_transactions(at: Ottla) -> None:
    """A broker of this version must refuse a transaction, and say what to do."""
    done = transact(at, "refused")
    expect(f"a transaction at level 1: {done.stderr!r}", (done.returncode, "ottla cluster upgrade" in done.stderr), (1, True))


def has_transactions(cluster: Cluster, times: int = 1) -> None:
    """Commit a transaction by way of each broker. All that `times` such calls have committed must be read."""
    for number, broker in cluster.brokers.items():
        done = transact(broker, str(number))
        expect(f"a transaction: {done.stderr!r}", done.returncode, 0)
    read = run_ottla("consume", MOVED, "--read-committed", "--exit-at-end", "--brokers", cluster.bootstrap)
    expect("committed records", read.split(), [str(number) for number in cluster.ids] * times)


def has_no_queues(at: Ottla) -> None:
    """A broker of this version must refuse share groups and group configs, and name the command that enables them."""
    member = queues.Member(WORKERS, JOBS)
    with Wire(at.bootstrap) as wire:
        requests = {
            "ShareGroupHeartbeat": lambda: member.heartbeat(wire),
            "ShareFetch": lambda: queues.Session(wire, member, bytes(range(16)), [0]).fetch(1),
            "IncrementalAlterConfigs": lambda: queues.alter_group_configs(wire, WORKERS, QUEUE_CONFIG),
        }
        for name, send in requests.items():
            try:
                send()
            except queues.Refused as refusal:
                got = refusal.code, "ottla cluster upgrade" in refusal.message
                expect(str(refusal), got, (queues.UNSUPPORTED_VERSION, True))
            else:
                raise AssertionError(f"{name} succeeded below cluster version {QUEUES_FROM}")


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
        has_formats(cluster, 1 if third else NEWEST, "in a new cluster")
        has_no_transactions(cluster.brokers[1]) if third else has_transactions(cluster)
        has_no_queues(cluster.brokers[1]) if third else has_queues(cluster)
        say(f"founded {'with' if third else 'without'} a released seed")
    finally:
        cluster.remove()


def raise_level(cluster: Cluster) -> None:
    """Replace the released brokers. The level is raised only when nothing stands in its way."""
    this = ottla_binary()
    first, second, third = cluster.brokers.values()
    # To the released version this is a name like any other.
    run_ottla("topic", "create", RESERVED, "--brokers", first.bootstrap)
    upgrade(first, this, 0, NO_LEVELS, "--apply")
    replace(first, None)
    has_no_transactions(first)
    upgrade(first, this, 1, NAME_TAKEN, "--apply")
    run_ottla("topic", "delete", RESERVED, "--brokers", first.bootstrap)
    upgrade(first, this, 1, OLDER, "--apply")
    replace(second, None)
    upgrade(first, this, 1, OLDER, "--apply")
    third.stop()
    upgrade(first, this, 1, AWAY, "--apply")
    third.binary = None
    third.start()
    upgrade(first, this, 0, READY)
    for broker in cluster.brokers.values():
        has_no_transactions(broker)
        has_no_queues(broker)
    has_formats(cluster, 1, "before the level is raised")
    upgrade(first, this, 0, RAISED, "--apply")
    has_formats(cluster, NEWEST, "after the level is raised")
    has_transactions(cluster)
    has_queues(cluster)
    for broker in cluster.brokers.values():
        upgrade(broker, this, 0, NOTHING)
    say("raised")


def keeps_out(cluster: Cluster, old: Path) -> None:
    """The released version neither comes back nor joins."""
    third, newcomer = cluster.brokers[3], cluster.make(4)
    third.stop()
    refused(third, old, TOO_NEW)
    third.start()
    try:
        refused(newcomer, old, NOT_TAKEN_IN)
        newcomer.start()
        newcomer.stop()
        refused(newcomer, old, TOO_NEW)
    finally:
        newcomer.remove()


def superseded(home: Path, port: int, newer: Path) -> None:
    """This version is the old one: it holds the next level up, and is kept out once the cluster has it."""
    cluster = Cluster(home, port=port)
    first, second, third = cluster.brokers.values()
    first.binary = second.binary = newer
    try:
        cluster.start()
        upgrade(first, newer, 1, f"which supports cluster versions up to {NEWEST}", "--apply")
        upgrade(third, ottla_binary(), 1, "broker 3 runs an older release")
        command = [str(ottla_binary()), "cluster", "status", "--exit-when-healthy", "--brokers", third.bootstrap]
        status = subprocess.check_output(command, text=True, timeout=PATIENCE)
        expect(f"the status at the older broker: {status!r}", "different releases" in status, True)
        replace(third, newer)
        upgrade(first, newer, 0, f"The cluster version is now {NEWEST + 1}.", "--apply")
        third.stop()
        refused(third, None, f"has format {NEWEST + 1}; this binary supports formats up to {NEWEST}")
        cluster.brokers[4] = cluster.make(4)
        refused(cluster.brokers[4], None, f"the cluster version is {NEWEST + 1}")
    finally:
        cluster.remove()


def run(home: Path, port: int, settings: Settings) -> bool:
    """A cluster of the released version (--old) has transactions once its level is raised; no old broker comes back."""
    assert settings.old, "the released binary is named by --old"
    founded(home / "new", port, None)
    founded(home / "mixed", port, settings.old)
    goes_back(home / "back", port, settings.old)
    if settings.next:
        superseded(home / "next", port, settings.next)
    cluster = Cluster(home / "released", port=port)
    for broker in cluster.brokers.values():
        broker.binary = settings.old
    try:
        cluster.start()
        ledger = write(cluster)
        raise_level(cluster)
        keeps_out(cluster, settings.old)
        # All brokers read the level back from their disks.
        for broker in cluster.brokers.values():
            broker.kill()
        cluster.start()
        upgrade(cluster.brokers[1], ottla_binary(), 0, NOTHING)
        all_there(cluster, ledger, f"{TOPIC}, after it was raised")
        has_transactions(cluster, times=2)
        has_queues(cluster, earlier_calls=1)
        return True
    finally:
        cluster.remove()
