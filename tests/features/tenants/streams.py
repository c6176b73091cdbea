"""Two tenants count words exactly once, with the same application id and topics, while brokers are killed."""

from __future__ import annotations

import subprocess
from collections import Counter
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from connect_worker import properties
from exactly_once import SESSION, STREAMS, counted, same
from harness.table import eventually, expect
from pipeline import JAVA, WAIT_SECONDS, compiled, text

from .testbed import Site, Testbed
from .users import TENANTS, User

PARTITIONS = 3
BACKLOG_WORDS = 1000
"""The input stays this far ahead of the output, so that transactions are open at each kill."""


class Application:
    """One tenant's instance, its input, and a reader that checks every step of every count."""

    def __init__(self, testbed: Testbed, admin: User, classpath: str) -> None:
        self.admin, self.lines = admin, text()
        self.fed: Counter[str] = Counter()
        self.counts: Counter[str] = Counter()
        self.outcomes: set[KafkaError | None] = set()
        admin.ottla("topic", "create", "in", "out", "--partitions", str(PARTITIONS))
        self.producer = Producer(admin.librdkafka() | {"enable.idempotence": True})
        self.consumer = Consumer(admin.librdkafka() | {"group.id": "unused", "enable.auto.commit": False})
        testbed.stack.callback(self.consumer.close)
        self.consumer.assign([TopicPartition("out", it, 0) for it in range(PARTITIONS)])

        login, home = admin.login, testbed.home
        own = {
            "bootstrap.servers": admin.bootstrap,
            "state.dir": str(home / f"state-{admin.tenant}"),
            **login.java(),
        }
        file = properties(home / f"{admin.tenant}.properties", **STREAMS, **SESSION, **own)
        command = [*JAVA, f"-Djava.io.tmpdir={home}", "-cp", classpath, "ottla.WordCount", file]
        self.log = home / f"log-{admin.tenant}"
        with open(self.log, "ab") as log:
            self.jvm = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        testbed.stack.callback(self.jvm.wait)
        testbed.stack.callback(self.jvm.kill)

    def feed(self) -> None:
        while self.fed.total() - self.counts.total() < BACKLOG_WORDS:
            line = f"{self.admin.tenant} {next(self.lines)}"
            self.producer.produce("in", line, key=line, on_delivery=lambda error, _: self.outcomes.add(error))
            self.fed += counted([line])
        self.producer.poll(0)

    def poll(self) -> None:
        expect(f"the exit code of the application of {self.admin.tenant}", self.jvm.poll(), None)
        for message in self.consumer.consume(10_000, 0.02):
            if message.error():
                raise KafkaException(message.error())
            word, count = message.value().decode().split()
            self.counts[word] += 1
            expect(f"the next count of {word!r} in {self.admin.tenant}", int(count), self.counts[word])

    def check(self) -> None:
        admin = self.admin
        expect("errors of the producer", self.outcomes, {None})
        same("words", self.counts, self.fed)
        # Another read finds any record that was committed after the last expected one.
        expect("the records in the output", len(admin.read("out")), self.fed.total())
        expect("the groups", admin.names("group"), [STREAMS["application.id"]])
        expect("the topics", admin.names("topic"), ["count-counts-changelog", "count-counts-repartition", "in", "out"])
        admin.screen("the application's log", self.log.read_text(errors="replace"))


class Streams:
    def __init__(self, testbed: Testbed) -> None:
        self.testbed, self.site = testbed, Site(testbed, "site", 3)

    def until(self, what: str, holds: Callable[[Application], bool], feeds: bool = True) -> None:
        def waiting() -> list[str]:
            for application in self.applications:
                application.poll()
                if feeds:
                    application.feed()
            return [it.admin.tenant for it in self.applications if not holds(it)]

        eventually(f"the tenants that wait until {what}", waiting, [], WAIT_SECONDS)

    def goes_on(self) -> None:
        fed = {it: it.fed.total() for it in self.applications}
        self.until("new input is counted", lambda it: it.counts.total() > fed[it])

    def start(self) -> None:
        classpath = compiled("streams")
        self.site.start()
        self.applications = [Application(self.testbed, self.site.tenant(it), classpath) for it in TENANTS]
        self.goes_on()

    def kills(self) -> None:
        for turn in range(self.testbed.options.kills):
            broker = self.site.brokers[1 + turn % 3]
            broker.kill()
            self.goes_on()
            broker.start()
            self.site.wait_healthy()
            self.goes_on()

    def exact_output(self) -> None:
        for application in self.applications:
            expect("lines that were not sent", application.producer.flush(WAIT_SECONDS), 0)
        self.until("all input is counted", lambda it: it.counts.total() >= it.fed.total(), feeds=False)
        for application in self.applications:
            application.check()
        expect("the default tenant's topics", self.site.operator.names("topic"), [])


def run(testbed: Testbed) -> None:
    it = Streams(testbed)
    testbed.steps(it.start, it.kills, it.exact_output)
