"""Clusters of earlier releases migrate when all brokers stop and start with this build, even if they are killed."""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from harness import releases
from harness.migration import MIGRATED, MIGRATING, PATIENCE_SECONDS, VERSION, Start, directory_version
from harness.table import eventually

from . import migration_guards, migration_mixed
from .forming import say
from .records import Settings
from .stored import StoredCluster

KILLS = 3
POLL_SECONDS = 0.001
PORTS_APART = 10
Case = Callable[[Path, int], None]
Point = Callable[[list[Start]], bool]


def logged(text: str) -> Point:
    return lambda starts: any(start.lines(text) for start in starts)


def raised_directories(count: int) -> Point:
    return lambda starts: sum(directory_version(start.broker) >= VERSION for start in starts) >= count


POINTS: dict[str, Point] = {
    "the raise is announced": logged(MIGRATING),
    "one directory is raised": raised_directories(1),
    "two directories are raised": raised_directories(2),
    "all directories are raised": raised_directories(3),
    "a broker has migrated": logged(MIGRATED),
}
"""In the order in which a migration passes them."""


def opens_whole(home: Path, port: int, release: str) -> None:
    with StoredCluster(home, port, release) as cluster:
        cluster.serve(None)
        cluster.expect_migrated()
        if cluster.version < VERSION:
            for number, broker in cluster.brokers.items():
                eventually(f"broker {number} reports the migration", lambda it=broker: MIGRATED in it.log(), True)


def wait_for_point(starts: list[Start], point: Point) -> None:
    """A ready broker has passed every point, although a restarted one may not have logged it."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not point(starts) and not all(start.is_ready for start in starts):
        for start in starts:
            assert not start.failure, start.failure
        assert time.monotonic() < deadline, "the migration does not continue"
        time.sleep(POLL_SECONDS)


def survives_kills(home: Path, port: int, release: str, draw: random.Random) -> None:
    names = list(POINTS)
    with StoredCluster(home, port, release) as cluster:
        starts = cluster.launch(None)
        for name in sorted(draw.sample(names, KILLS), key=names.index):
            victims = draw.sample(range(len(starts)), draw.randint(1, len(starts)))
            wait_for_point(starts, POINTS[name])
            for victim in victims:
                starts[victim].broker.hit()
            for victim in victims:
                starts[victim].kill()

            versions = [directory_version(start.broker) for start in starts]
            say(f"{release}: killed brokers {[it + 1 for it in victims]} once {name}; directories at {versions}")
            for victim in victims:
                starts[victim] = Start(starts[victim].broker)

        for start in starts:
            start.wait_ready()
        cluster.check(None)
        cluster.expect_migrated()


def run_cases(home: Path, port: int, cases: dict[str, Case]) -> None:
    for name, case in cases.items():
        case(home / name, port)
        say(f"{name}: ok")


def run(home: Path, port: int, settings: Settings) -> bool:
    """Each release's stored cluster opens whole, even if its migration is killed. A blocked one changes nothing."""
    opened = {f"opened-{it}": partial(opens_whole, release=it) for it in releases.COMMITS}
    killed = {
        f"killed-{it}": partial(survives_kills, release=it, draw=settings.draw) for it in releases.BEFORE_VERSION_17
    }
    guards, mixed = ({case.__name__: case for case in it.CASES} for it in (migration_guards, migration_mixed))

    # The cases mostly wait for elections, so three run at a time.
    lanes = (opened | mixed, killed, guards)
    with ThreadPoolExecutor(len(lanes)) as pool:
        runs = [pool.submit(run_cases, home, port + PORTS_APART * at, cases) for at, cases in enumerate(lanes)]
    if failures := [failure for it in runs if (failure := it.exception())]:
        raise ExceptionGroup("cases have failed", failures)
    return True
