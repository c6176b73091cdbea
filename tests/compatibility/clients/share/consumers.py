"""Share consumers in each client's program, driven call by call with the line protocol of `actors.py`.

    join GROUP TOPIC MAX_RECORDS   Subscribes, with explicit acknowledgement.
    join-prefetch ...              Java only: the same in the default acquire mode, which fetches from all brokers.
    poll                           Returns PARTITION:OFFSET:DELIVERY_COUNT:VALUE for each record, or nothing.
    acknowledge OUTCOME...         Commits accept, release or reject for each record of the last poll.
    renew                          Renews the locks of the records of the last poll.
    close
    tool CLASS ARGUMENT...         Java only: runs one of Kafka's tools and returns its output in base64.
"""

from __future__ import annotations

import functools
import os
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from actors import Actor, Actors
from harness import programs

HERE = Path(__file__).resolve().parent
KAFKA_VERSION = "4.4.0"
PATIENCE_SECONDS = 90.0
JAVA, FRANZ, CONFLUENT = CLIENTS = ("java", "franz-go", "confluent-kafka")
ACCEPT, RELEASE, REJECT = "accept", "release", "reject"


@functools.cache
def java() -> list[str]:
    """Compiles the Java programs, and returns the command that runs a class with them and Kafka's tools."""
    environment = os.environ | {"KAFKA_VERSION": KAFKA_VERSION}
    jars = subprocess.check_output([programs.KAFKA, "classpath"], env=environment, text=True).strip()
    build = programs.CACHE / f"share-{KAFKA_VERSION}-{programs.digest(HERE / 'java')}"
    with programs.locked("share"):
        if not build.exists():
            sources = map(str, (HERE / "java").glob("*.java"))
            programs.loud("javac", "-proc:none", "-cp", jars, "-d", f"{build}.new", *sources)
            Path(f"{build}.new").rename(build)
    options = ["-Xmx512m", *programs.QUICK_JVM]
    return ["java", *options, "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{build}:{jars}"]


def install() -> dict[str, list[str]]:
    """Installs the clients, and returns the command of each one's program."""
    return {
        JAVA: [*java(), "ShareConsumers"],
        FRANZ: [str(programs.go_clients() / "share")],
        CONFLUENT: [programs.python(), str(HERE / "confluent_consumers.py")],
    }


@dataclass(frozen=True)
class Delivery:
    partition: int
    offset: int
    count: int
    value: str


class Consumer(Actor):
    """One member of a share group."""

    def __init__(self, process: Actors, group: str, topic: str, max_records: int, prefetch: bool = False) -> None:
        super().__init__(process)
        self.is_open = True
        self.call("join-prefetch" if prefetch else "join", group, topic, max_records)

    def poll(self) -> list[Delivery]:
        fields = (word.split(":", 3) for word in self.call("poll"))
        return [Delivery(int(partition), int(offset), int(count), value) for partition, offset, count, value in fields]

    def take(self) -> list[Delivery]:
        """Polls until records arrive."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not (deliveries := self.poll()):
            if time.monotonic() > deadline:
                raise TimeoutError(f"{self.name} received no record")
        return deliveries

    def acknowledge(self, *outcomes: str) -> None:
        self.call("acknowledge", *outcomes)

    def work(self, done: Callable[[], bool], process: Callable[[Delivery], str]) -> None:
        """Acknowledges each record with the outcome that `process` returns, until `done`."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not done():
            if time.monotonic() > deadline:
                raise TimeoutError(f"{self.name} is still waiting for records")
            if deliveries := self.poll():
                self.acknowledge(*map(process, deliveries))

    def receive(self, count: int, process: Callable[[Delivery], str] = lambda _: ACCEPT) -> list[Delivery]:
        """Processes at least `count` deliveries, and returns them in order."""
        received: list[Delivery] = []
        while len(received) < count:
            deliveries = self.take()
            self.acknowledge(*map(process, deliveries))
            received += deliveries
        return received

    def close(self) -> None:
        if self.is_open and self.actors.process.poll() is None:
            self.is_open = False
            self.call("close")
