"""A majority is lost for good: after `ottla cluster unsafe-recover` the rest goes on, and refuses the lost brokers'
data."""

from __future__ import annotations

import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.brokers import ottla_binary
from harness.cluster import Cluster
from harness.load import Load
from harness.routes import Routes
from harness.table import eventually, expect

from .forming import PARTITIONS, TOPIC, agree, all_there, in_sync, refused, say, write
from .records import Settings

AFTER = "after"
MANY, MANY_PARTITIONS = "many", 60
WORDS = "a different data directory"
DECLARED_LOST = re.compile("declared (a broker permanently )?lost")


def recover(cluster: Cluster, number: int, *arguments: str) -> tuple[int, str]:
    """Run the command on a broker's directory; its exit code and output."""
    command = [str(ottla_binary()), "cluster", "unsafe-recover", "--data-dir", str(cluster.brokers[number].data_dir)]
    done = subprocess.run([*command, *arguments], capture_output=True, text=True)
    return done.returncode, done.stdout + done.stderr


def contents(home: Path) -> dict[str, bytes]:
    """A directory's files, but for what a replay changes, which comes before any look: the WAL and the format number."""
    files = [path for path in sorted(home.rglob("*")) if path.is_file() and not path.match("wal.[01]")]
    found = {str(path.relative_to(home)): path.read_bytes() for path in files}
    return found | {"identity.toml": found["identity.toml"].partition(b"\n")[2]}


def said(outcome: tuple[int, str], code: int, *words: str) -> None:
    """The command must have ended with this code, and said this."""
    got, text = outcome
    missing = [word for word in words if word not in text]
    if got != code or missing:
        raise AssertionError(f"exit code {got} and not {code}, or without {missing}:\n{text}")


def looked_at(cluster: Cluster, survivor: int, lost: list[int]) -> None:
    """What must not be done is refused, and without --apply nothing is changed."""
    home = cluster.brokers[survivor].data_dir
    crashed = contents(home)
    names = ",".join(map(str, lost))
    said(recover(cluster, survivor, "--lost", str(lost[0])), 1, "survive: start them")
    before = contents(home)
    # The replay also appends the records that were only in the WAL to their segments.
    replayed = {name: data[: len(crashed.get(name, b""))] if name.endswith(".log") else data for name, data in before.items()}
    expect("files that the replay has changed", [name for name in crashed | before if crashed.get(name) != replayed.get(name)], [])
    said(recover(cluster, survivor, "--lost", f"{survivor},{lost[0]}"), 1, "so it cannot be declared lost")
    said(recover(cluster, survivor, "--lost", f"{names},9"), 1, "there is no broker 9")
    outcome = recover(cluster, survivor, "--lost", names)
    recovered = f"(records that only the lost brokers had are gone): {PARTITIONS} partitions"
    said(outcome, 0, "Nothing was changed", recovered, "and nothing is lost")
    print(outcome[1], flush=True)
    after = contents(home)
    expect("files that a look has changed", [name for name in before | after if before.get(name) != after.get(name)], [])


def written_after(cluster: Cluster, alive: list[int]) -> None:
    """The cluster must take topics and records."""
    bootstrap = ",".join(cluster.brokers[number].bootstrap for number in alive)
    with Routes(bootstrap) as routes:
        routes.create_topic(AFTER, 2, 1)
    load = Load(bootstrap, AFTER, 2, a_second=200).start()
    load.wait_acked(100, 60)
    load.finish()
    say(f"a topic that was created afterwards takes records: {load.ledger.acked} acknowledged")


def old_ones_refused_by_the_survivor(cluster: Cluster, lost: list[int]) -> None:
    """Before they are replaced, both lost brokers come back at once on their old data, and are refused."""
    for number in lost:
        data = cluster.brokers[number].data_dir
        shutil.copytree(data.with_name(f"old-{number}"), data)
    with ThreadPoolExecutor(len(lost)) as pool:
        for number, why in zip(lost, pool.map(lambda number: refused(cluster.brokers[number], WORDS), lost), strict=True):
            say(f"broker {number} on its old data, before it was replaced: {why}")
    for number in lost:
        cluster.wipe(number)


def old_majority_refused(cluster: Cluster, lost: list[int]) -> None:
    """After they were replaced, both come back on their old data, once a majority: both are refused."""
    for number in lost:
        cluster.brokers[number].stop()
        data = cluster.brokers[number].data_dir
        data.rename(data.with_name(f"new-{number}"))
        data.with_name(f"old-{number}").rename(data)
    with ThreadPoolExecutor(len(lost)) as pool:
        for number, why in zip(lost, pool.map(lambda number: refused(cluster.brokers[number], WORDS), lost), strict=True):
            say(f"broker {number} on its old data: {why}")
    for number in lost:
        data = cluster.brokers[number].data_dir
        shutil.rmtree(data)
        data.with_name(f"new-{number}").rename(data)
    cluster.start(*lost)


def end_of(outcome: tuple[int, str]) -> tuple[int, int]:
    """Where the metadata's log ends, by the command's output: the higher, the longer."""
    index, term = re.search(r"ends at entry (\d+) of term (\d+)", outcome[1]).groups()
    return int(term), int(index)


def two_of_five(home: Path, port: int, settings: Settings) -> None:
    """Three of five disks are lost: of the two that are left, the one with the longer log goes on, the other follows.
    """
    cluster = Cluster(home, count=5, port=port)
    try:
        cluster.start()
        with Routes(cluster.bootstrap) as routes:
            routes.create_topic(TOPIC, PARTITIONS, 5)
        ledger = write(cluster)
        in_sync(cluster)
        left = sorted(settings.draw.sample(cluster.ids, 2))
        lost = [number for number in cluster.ids if number not in left]
        for broker in cluster.brokers.values():
            broker.kill()
        for number in lost:
            cluster.wipe(number)
        names = ",".join(map(str, lost))
        ends = {number: end_of(recover(cluster, number, "--lost", names)) for number in left}
        longest = max(left, key=lambda number: ends[number])
        say(f"left are {left}, whose logs of the metadata end at {ends}: broker {longest} goes on")
        said(recover(cluster, longest, "--lost", names, "--apply"), 0, "Done.")
        cluster.start(longest)
        cluster.start(*(number for number in left if number != longest))
        all_there(cluster, ledger, "what two of five have", left)
        written_after(cluster, left)
        eventually(
            "the in-sync replicas before the others are replaced",
            lambda: {tuple(sorted(part.isr)) for part in cluster.view(TOPIC, longest).parts.values()},
            {tuple(left)},
            60.0,
        )
        # The seeds may all be among the lost ones.
        for number in lost:
            cluster.brokers[number].configure(cluster_seeds=cluster.brokers[longest].settings["cluster_listen"])
        cluster.start(*lost)
        in_sync(cluster)
        for number in left:
            cluster.brokers[number].kill()
        all_there(cluster, ledger, "without the two that were left", lost)
    finally:
        cluster.remove()


def replaced_at_once(home: Path, port: int, settings: Settings) -> None:
    """New brokers wait for the survivor in the places of the lost ones: they join before all partitions go on."""
    cluster = Cluster(home, port=port)
    try:
        cluster.start()
        ledger = write(cluster)
        with Routes(cluster.bootstrap) as routes:
            routes.create_topic(MANY, MANY_PARTITIONS, 3)
        cluster.wait_led(MANY, MANY_PARTITIONS)
        in_sync(cluster)
        survivor = settings.draw.choice(cluster.ids)
        lost = cluster.others(survivor)
        for broker in cluster.brokers.values():
            broker.kill()
        for number in lost:
            cluster.wipe(number)
        said(recover(cluster, survivor, "--lost", ",".join(map(str, lost)), "--apply"), 0, "Done.")
        began = time.monotonic()
        cluster.start(*lost, survivor, apart=1.0)
        cluster.wait_led(MANY, MANY_PARTITIONS)
        say(f"{MANY_PARTITIONS} partitions are led {time.monotonic() - began:.1f} s after the survivor and those that replace the others were started")
        in_sync(cluster)
        cluster.brokers[survivor].kill()
        all_there(cluster, ledger, "without the one that was left", lost)
    finally:
        cluster.remove()


def epochs(cluster: Cluster, at: int) -> set[int]:
    """The partitions that are led under an epoch that no election reaches so soon."""
    return {number for number, part in cluster.view(TOPIC, at).parts.items() if part.epoch >= 1000 and part.leader >= 0}


def some_partitions(home: Path, port: int) -> None:
    """Two of five disks are lost, and the cluster runs: partitions that had two of three replicas there go on from the
    third."""
    cluster = Cluster(home, count=5, port=port)
    try:
        cluster.start()
        ledger = write(cluster)
        before = cluster.view(TOPIC).parts
        eventually("replicas in sync", lambda: all(len(part.isr) == 3 for part in cluster.view(TOPIC).parts.values()), True, 60.0)
        lost = sorted(before[0].replicas[:2])
        left = cluster.others(lost[0])
        left.remove(lost[1])
        doomed = {at for at, part in before.items() if len(set(part.replicas) & set(lost)) == 2}
        for number in lost:
            cluster.brokers[number].kill()
            cluster.wipe(number)
        bootstrap = ",".join(cluster.brokers[number].bootstrap for number in left)
        names = ",".join(map(str, lost))

        def tell(*arguments: str) -> tuple[int, str]:
            command = [str(ottla_binary()), "cluster", "unsafe-recover", "--running", "--brokers", bootstrap]
            done = subprocess.run([*command, *arguments], capture_output=True, text=True)
            return done.returncode, done.stdout + done.stderr

        table = [f"{TOPIC:5}  {at:<9}  recovered from the longest surviving log  {next(iter(set(before[at].replicas) - set(lost)))}" for at in doomed]
        eventually("those that were killed are not heard any more", lambda: tell("--lost", names)[0], 0, 30.0)
        said(tell("--lost", f"{lost[0]},{left[0]}", "--apply"), 1, "is running")
        said(tell("--lost", f"{lost[0]},9", "--apply"), 1, "not currently registered")
        said(tell("--lost", names), 0, "Nothing was changed", *table)
        expect("brokers that have heard of it", [at for at in left if DECLARED_LOST.search(cluster.brokers[at].log())], [])
        said(tell("--lost", names, "--apply"), 0, "Done.")
        began = time.monotonic()
        # The survivors skip terms that the lost replicas may have reached.
        eventually("partitions that go on anew", lambda: epochs(cluster, left[0]) >= doomed, True, 60.0)
        say(f"{len(doomed)} of {PARTITIONS} partitions had lost their majority, and are led after {time.monotonic() - began:.1f} s")
        all_there(cluster, ledger, "what three of five have", left)
        said(tell("--lost", names, "--apply"), 0, "Done.")
        cluster.start(*lost)
        eventually("replicas in sync", lambda: all(len(part.isr) == 3 for part in cluster.view(TOPIC).parts.values()), True, 60.0)
        all_there(cluster, ledger, "with new disks")
    finally:
        cluster.remove()


def two_of_three(home: Path, port: int, settings: Settings) -> None:
    cluster = Cluster(home, port=port)
    try:
        cluster.start()
        name = agree(cluster)
        ledger = write(cluster)
        in_sync(cluster)
        survivor = settings.draw.choice(cluster.ids)
        lost = cluster.others(survivor)
        said(recover(cluster, survivor, "--lost", ",".join(map(str, lost))), 1, "in use")
        for broker in cluster.brokers.values():
            broker.kill()
        for number in lost:
            data = cluster.brokers[number].data_dir
            data.rename(data.with_name(f"old-{number}"))
        looked_at(cluster, survivor, lost)
        said(recover(cluster, survivor, "--lost", ",".join(map(str, lost)), "--apply"), 0, "Done.")
        ready = cluster.start(survivor)[survivor]
        say(f"broker {survivor} alone: ready in {ready:.0f} ms")
        all_there(cluster, ledger, "what is left, alone", [survivor])
        old_ones_refused_by_the_survivor(cluster, lost)
        written_after(cluster, [survivor])
        cluster.start(*lost)
        in_sync(cluster)
        all_there(cluster, ledger, "with new disks")
        expect("the cluster's id", agree(cluster), name)
        old_majority_refused(cluster, lost)
        for number in cluster.ids:
            cluster.wait_caught_up(number, TOPIC, PARTITIONS)
        all_there(cluster, ledger, "after the old ones were sent away")
    finally:
        cluster.remove()


def one_of_two(home: Path, port: int, settings: Settings) -> None:
    """One of two copies is lost: the other has all that was acknowledged, and fills the broker's new disk by itself."""
    cluster = Cluster(home, port=port)
    try:
        cluster.start()
        ledger = write(cluster, copies=2)
        lost = settings.draw.choice(cluster.ids)
        had = {at for at, part in cluster.view(TOPIC).parts.items() if lost in part.replicas}
        cluster.brokers[lost].kill()
        cluster.wipe(lost)
        cluster.start(lost)
        began = time.monotonic()
        eventually("copies in sync", lambda: all(len(part.isr) == 2 for part in cluster.view(TOPIC).parts.values()), True, 60.0)
        say(f"{len(had)} of {PARTITIONS} partitions had one of two copies on broker {lost}, and have two again after {time.monotonic() - began:.1f} s")
        all_there(cluster, ledger, "with a new disk in the place of one of two")
        for number in cluster.others(lost):
            cluster.brokers[number].stop()
            cluster.start(number)
        written_after(cluster, cluster.ids)
        all_there(cluster, ledger, "after the others have been restarted")
    finally:
        cluster.remove()


def command(cluster: Cluster, at: int, *arguments: str) -> tuple[int, str]:
    line = [str(ottla_binary()), *arguments, "--brokers", cluster.brokers[at].bootstrap]
    done = subprocess.run(line, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


def during_rebuild(home: Path, port: int) -> None:
    """A leader loses its second follower while the first is being rebuilt, and keeps its lease."""
    cluster = Cluster(home, count=5, port=port)
    try:
        cluster.start()
        with Routes(cluster.bootstrap) as routes:
            routes.create_topic(AFTER, 1, 3)
        load = Load(cluster.bootstrap, AFTER, 1, a_second=200).start()
        load.wait_acked(1000, 60)
        load.finish()
        part = cluster.view(AFTER).parts[0]
        leader, (rebuilt, lost) = part.leader, (it for it in part.replicas if it != part.leader)
        said(command(cluster, leader, "partition", "throttle", "1KiB"), 0)
        cluster.brokers[rebuilt].kill()
        cluster.wipe(rebuilt)
        cluster.start(rebuilt)
        expect("the in-sync replicas", set(cluster.view(AFTER, leader).parts[0].isr), {leader, lost})
        cluster.brokers[lost].kill()
        declare = ("cluster", "unsafe-recover", "--running", "--lost", str(lost), "--apply")
        eventually("the declaration", lambda: command(cluster, leader, *declare)[0], 0, 30.0)
        eventually("the recovery", lambda: cluster.view(AFTER, leader).parts[0].epoch >= 1000, True, 60.0)
    finally:
        cluster.remove()


def one_of_one(home: Path, port: int) -> None:
    """A lost single replica stays listed, and once given up restarts in an epoch that its consumers have not seen."""
    cluster = Cluster(home, port=port)
    try:
        cluster.start()
        write(cluster)
        in_sync(cluster)
        with Routes(cluster.bootstrap) as routes:
            routes.create_topic(AFTER, 1, 1)
        cluster.wait_led(AFTER, 1)
        before = cluster.view(AFTER).parts[0]
        other = cluster.others(before.leader)[0]
        for number in (before.leader, other):
            cluster.brokers[number].kill()
        cluster.wipe(before.leader)
        cluster.start(other)
        said(command(cluster, other, "topic", "list"), 0, AFTER)
        cluster.start(before.leader)
        said(command(cluster, other, "cluster", "accept-loss", "--apply"), 0, AFTER)
        cluster.wait_led(AFTER, 1)
        expect("a higher epoch", cluster.view(AFTER).parts[0].epoch > before.epoch, True)
    finally:
        cluster.remove()


def run(home: Path, port: int, settings: Settings) -> bool:
    """Lose two of three disks for good, recover from the third, and replace the others, later or at once; lose three of
    five; lose two of five while the cluster runs, or during a rebuild; lose one of two copies, or the only one."""
    one_of_two(home / "two", port + 80, settings)
    two_of_three(home / "three", port, settings)
    replaced_at_once(home / "replaced", port + 20, settings)
    two_of_five(home / "five", port + 40, settings)
    some_partitions(home / "running", port + 60)
    during_rebuild(home / "rebuild", port + 10)
    one_of_one(home / "one", port + 30)
    return True
