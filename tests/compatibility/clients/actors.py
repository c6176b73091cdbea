"""Transactional producers and their consumers in a client's program, driven call by call.

`PROGRAM transactions BOOTSTRAP` reads lines `ACTOR CALL WORD...`, and answers each with `ACTOR ok WORD...` or
`ACTOR error WORD...`. Calls of different actors run side by side. An actor's name is its client id.

    init ID TIMEOUT_MS [TOPIC WAY]   A producer. With a topic also a consumer of it, in the group of the same name. WAY
                                     is "consumer", "classic" (a session of 6 seconds), or "static" (60, instance ID).
    begin
    send TOPIC PARTITION:VALUE...    Uncompressed; answers when all are acknowledged.
    take COUNT                       The consumer's next values. After an abort it goes on from the committed offset.
    commit                           With the offsets of what was taken.
    abort
    close
    read TOPIC PARTITION OFFSET ISOLATION LAST
                                     OFFSET:VALUE of each record before the value LAST, in fetches of 200 kB.

The Java and confluent-kafka programs also return the offsets of `send`, and have these calls:

    resume TOPIC PARTITIONS GROUP    Assigns all partitions to the consumer, and seeks to the group's committed offsets,
                                     which it returns.
    poll                             PARTITION:OFFSET:VALUE of the records that are available, which count as taken.
    offsets                          Adds the offsets of what was taken to the transaction.

Those two add the lines `NAME=VALUE` of the variable CLIENT_SETTINGS to each client's configuration.
"""

from __future__ import annotations

import itertools
import subprocess
import threading
from concurrent.futures import Future

from remote import ANSWER_SECONDS, Refused

NUMBERS = itertools.count()


class Ended(Exception):
    """The program ended before it answered."""


class Actors:
    """One process of a client's program."""

    def __init__(self, program: list[str], bootstrap: str, mode: str = "transactions") -> None:
        command = [*program, mode, bootstrap]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.writing = threading.Lock()
        self.waiting: dict[str, Future[list[str]]] = {}
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self) -> None:
        for line in self.process.stdout:
            # A kill can cut the last line short.
            if not line.endswith("\n"):
                break
            name, outcome, *words = line.split()
            if outcome == "ok":
                self.waiting.pop(name).set_result(words)
            else:
                self.waiting.pop(name).set_exception(Refused(" ".join(words)))
        code = self.process.wait()
        with self.writing:
            for answer in self.waiting.values():
                answer.set_exception(Ended(f"exit code {code}"))

    def start(self, name: str, *words: object) -> Future[list[str]]:
        with self.writing:
            answer = self.waiting[name] = Future()
            print(name, *words, file=self.process.stdin, flush=True)
        return answer

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Actor:
    def __init__(self, actors: Actors) -> None:
        self.actors, self.name = actors, f"actor-{next(NUMBERS):05}"

    def start(self, *words: object) -> Future[list[str]]:
        return self.actors.start(self.name, *words)

    def call(self, *words: object) -> list[str]:
        try:
            return self.start(*words).result(ANSWER_SECONDS)
        except TimeoutError:
            raise TimeoutError(f"{self.name} has not answered {words[:2]}") from None
