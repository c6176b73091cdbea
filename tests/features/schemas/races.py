"""Two clients register different schemas at two brokers at once, while brokers are killed and paused."""

from __future__ import annotations

import itertools
import json
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from typing import Any

from harness.routes import Routes
from harness.table import expect
from rest import PATIENCE_SECONDS, Unreachable
from testbed import Testbed, concurrently, wait_for

PREFIX = "race-"
SHARED = f"{PREFIX}shared"
REGISTRATIONS_PER_STEP = 10
CLIENT_TIMEOUT_SECONDS = 2.0
"""A client then treats the outcome as unknown, so that a paused broker does not hold it up."""
RETRY_SECONDS = 0.02
UNAVAILABLE = 503


def schema(name: str) -> str:
    """Returns a schema in canonical form. It differs from those with other names, and is compatible with them."""
    fields = [{"name": name, "type": "int", "default": 0}]
    return json.dumps({"type": "record", "name": "Race", "fields": fields}, separators=(",", ":"))


@dataclass(frozen=True)
class Registration:
    subject: str
    version: int
    id: int
    schema: str

    @staticmethod
    def of(response: dict[str, Any]) -> Registration:
        return Registration(response["subject"], response["version"], response["id"], response["schema"])

    def reads(self) -> dict[str, Callable[[Any], bool]]:
        """Returns the requests that must show this registration, each with a test of its response."""
        return {
            f"/subjects/{self.subject}/versions/latest": lambda it: it["version"] >= self.version,
            f"/subjects/{self.subject}/versions/{self.version}": lambda it: Registration.of(it) == self,
            f"/schemas/ids/{self.id}": lambda it: it["schema"] == self.schema,
        }

    def check_read(self, path: str, status: int, response: Any) -> bool:
        """Returns whether the broker was available."""
        if status != UNAVAILABLE and not (status == 200 and self.reads()[path](response)):
            raise AssertionError(f"GET {path} returned {status} {response} after {self} was confirmed")
        return status == 200


class Client:
    """Registers at one broker and reads each registration at another one."""

    def __init__(self, race: Race, index: int, stack: ExitStack) -> None:
        self.race, self.index = race, index
        connect = race.testbed.registry
        self.registries = {it: stack.enter_context(connect(it, CLIENT_TIMEOUT_SECONDS)) for it in race.online}
        self.sent: set[tuple[str, str]] = set()
        self.confirmed: list[Registration] = []
        self.reads = self.unknown = 0

    def run(self) -> None:
        for number in itertools.count():
            if self.race.is_over.is_set():
                return
            online = self.race.online
            broker = online[self.index]
            subject = SHARED if number % 2 else f"{PREFIX}{self.index}-{number // 8}"
            text = schema(f"f_{self.index}_{number}")
            # A retry must not add a second version. What fails twice may or may not be registered.
            if done := self.register(broker, subject, text) or self.register(broker, subject, text):
                self.confirmed.append(done)
                others = [it for it in online if it != broker]
                self.read(others[number // 2 % len(others)], done, number % 3)

    def register(self, broker: int, subject: str, text: str) -> Registration | None:
        self.sent.add((subject, text))
        with suppress(Unreachable):
            path = f"/subjects/{subject}/versions"
            status, response = self.registries[broker].request("POST", path, {"schema": text})
            if status == 200:
                return Registration(subject, response["version"], response["id"], text)
            expect(f"the status of {response}", status, UNAVAILABLE)
        self.unknown += 1
        time.sleep(RETRY_SECONDS)
        return None

    def read(self, broker: int, registration: Registration, which: int) -> None:
        # Only one of the requests, because the first one makes the broker catch up.
        path = list(registration.reads())[which]
        with suppress(Unreachable):
            self.reads += registration.check_read(path, *self.registries[broker].request("GET", path))


class Race:
    def __init__(self, testbed: Testbed, stack: ExitStack) -> None:
        self.testbed, self.brokers = testbed, testbed.brokers
        self.online = testbed.cluster.ids
        """The brokers that the clients use. They register at the first two."""
        self.is_over = threading.Event()
        self.clients = [Client(self, index, stack) for index in (0, 1)]
        pool = stack.enter_context(ThreadPoolExecutor(len(self.clients)))
        stack.callback(self.is_over.set)
        self.running: list[Future[None]] = [pool.submit(client.run) for client in self.clients]

    def progress(self) -> None:
        """Waits until both clients have registered and read back some more schemas."""
        goals = [client.reads + REGISTRATIONS_PER_STEP for client in self.clients]

        def remaining() -> int:
            for future in filter(Future.done, self.running):
                future.result()
            return sum(max(0, goal - client.reads) for goal, client in zip(goals, self.clients))

        wait_for("registrations that the clients have yet to make", remaining, 0)

    def aim_at(self, victim: int) -> None:
        self.online = [victim, *self.testbed.cluster.others(victim)]
        self.progress()

    def kill(self, victim: int) -> None:
        self.aim_at(victim)
        self.brokers[victim].kill()
        self.online = self.online[1:]
        self.progress()
        self.testbed.cluster.start(victim)
        # The restarted broker is used at once, while it is still behind.
        self.aim_at(victim)

    def pause(self, victim: int) -> None:
        self.aim_at(victim)
        with ExitStack() as stack:
            self.brokers[victim].pause()
            try:
                self.online = self.online[1:]
                self.progress()
                # These requests wait in its sockets, so it gets them while it still considers itself the leader.
                missed = self.clients[0].confirmed[-1]
                waiting = {path: stack.enter_context(self.testbed.registry(victim)) for path in missed.reads()}
                for path, registry in waiting.items():
                    registry.send("GET", path)
            finally:
                self.brokers[victim].resume()
            for path, registry in waiting.items():
                missed.check_read(path, *registry.receive())
        self.aim_at(victim)

    def kill_all(self) -> None:
        for broker in self.brokers.values():
            broker.hit()
        for broker in self.brokers.values():
            broker.kill()
        self.testbed.heal()
        self.progress()


def check_history(stored: list[Registration], confirmed: list[Registration], sent: set[tuple[str, str]]) -> None:
    def repeated(values: list[object]) -> list[object]:
        return [value for value, count in Counter(values).items() if count > 1]

    everything = list({*stored, *confirmed})
    expect("ids that were given to two schemas", repeated([it.id for it in everything]), [])
    expect("versions that were given twice", repeated([(it.subject, it.version) for it in everything]), [])
    expect("schemas that were registered twice", repeated([it.schema for it in everything]), [])
    expect("confirmed registrations that were lost", set(confirmed) - set(stored), set())
    expect("schemas that no client sent", {(it.subject, it.schema) for it in stored} - sent, set())
    versions = defaultdict(list)
    for it in stored:
        versions[it.subject].append(it.version)
    for subject, numbers in versions.items():
        expect(f"the versions of {subject}", sorted(numbers), list(range(1, len(numbers) + 1)))


def list_all(testbed: Testbed, broker: int) -> list[Registration]:
    found: list[Registration] = []
    with testbed.registry(broker) as registry:
        while page := registry.ok("GET", f"/schemas?subjectPrefix={PREFIX}&offset={len(found)}&limit=1000"):
            found += map(Registration.of, page)
    return found


def races(testbed: Testbed) -> str:
    with ExitStack() as stack:
        race = Race(testbed, stack)
        for _ in range(testbed.options.rounds):
            race.kill(testbed.cluster.others(testbed.controller())[0])
            race.kill(testbed.controller())
            race.pause(testbed.controller())
            race.kill_all()
    for future in race.running:
        future.result()

    confirmed = [it for client in race.clients for it in client.confirmed]
    sent = {it for client in race.clients for it in client.sent}
    testbed.heal()
    # A registration whose client gave up can still be in progress.
    wait_for("different lists at the brokers", lambda: len({tuple(list_all(testbed, it)) for it in race.brokers}), 1)
    check_history(list_all(testbed, 1), confirmed, sent)
    reads, unknown = sum(it.reads for it in race.clients), sum(it.unknown for it in race.clients)
    return f"{len(confirmed)} confirmed, {reads} read at another broker, {unknown} attempts with an unknown outcome"


def no_quorum(testbed: Testbed) -> str:
    """The controller's former leader returns the schemas that it has by id, and 503 for everything else."""
    survivor, known, unknown = testbed.controller(), {"schema": schema("known")}, {"schema": schema("unknown")}
    with testbed.registry(survivor) as registry:
        registered = registry.ok("POST", "/subjects/quorum/versions", known)
    for other in testbed.cluster.others(survivor):
        testbed.brokers[other].kill()
    # Until its lease ends, no other broker can register a schema, so its responses are still correct.
    with Routes(testbed.brokers[survivor].bootstrap, PATIENCE_SECONDS) as routes:
        wait_for("the controller's leader", lambda: routes.cluster()[1], -1)

    missing = ["/schemas/ids/999999999", "/schemas/guids/00000000-0000-0000-0000-000000000000", "/config/missing"]
    missing += ["/subjects/missing/versions", "/subjects/quorum/versions/2"]
    stale = ["/subjects", "/subjects/quorum/versions/latest"]
    changes = ["/subjects/quorum", "/subjects/quorum/versions", "/compatibility/subjects/quorum/versions/latest"]
    wanted = {("GET", path): UNAVAILABLE for path in missing + stale} | {("POST", it): UNAVAILABLE for it in changes}
    wanted |= {("GET", f"/schemas/ids/{registered['id']}"): 200, ("GET", f"/schemas/guids/{registered['guid']}"): 200}

    def check(request: tuple[str, str]) -> None:
        with testbed.registry(survivor) as registry:
            status, response = registry.request(*request, unknown if request[0] == "POST" else None)
        expect(f"{request} without a quorum returned {response}, with status", status, wanted[request])

    concurrently(check, wanted)
    testbed.heal()
    with testbed.registry(survivor) as registry:
        expect("the statuses with a quorum", {registry.request("GET", path)[0] for path in missing}, {404})
    return f"{len(wanted)} requests"
