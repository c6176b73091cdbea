"""A producer and a member of a group with the same login, in each library.

Programs in other languages get the calls of `Pair` as requests by the same names: see `remote.py`.
"""

from __future__ import annotations

import logging
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable

from confluent_client import WAIT_SECONDS
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from harness import programs
from harness.table import expect
from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import SaslAuthenticationFailedError
from kafka.net.sasl.oauth import AbstractTokenProvider
from remote import Caller, Refused

from .login import Login

POLL_SECONDS = 0.05


class Pair(ABC):
    """Topic and group have the user's name. A refusal raises the library's own error."""

    @abstractmethod
    def open(self, login: Login, **options: str) -> None:
        """The options are the library's own."""

    @abstractmethod
    def send(self, values: list[str]) -> None:
        """Returns when the broker has acknowledged all."""

    @abstractmethod
    def receive(self, count: int) -> list[str]:
        """Read so many values, and commit."""

    @abstractmethod
    def leave(self) -> None:
        """Close both clients, also after an error."""


def gathered(count: int, poll: Callable[[], list[bytes]]) -> list[str]:
    got, deadline = [], time.monotonic() + WAIT_SECONDS
    while len(got) < count:
        if time.monotonic() > deadline:
            raise TimeoutError(f"{len(got)} of {count} records")
        got += poll()
    return [value.decode() for value in got]


class RemotePair(Caller, Pair):
    def __init__(self, command: list[str], config: Callable[[Login], dict[str, str]]) -> None:
        super().__init__(command)
        self.config = config

    def open(self, login: Login, **options: str) -> None:
        self.ask("open", config=self.config(login) | options, topic=login.user, group=login.user)

    def send(self, values: list[str]) -> None:
        self.ask("send", values=values)

    def receive(self, count: int) -> list[str]:
        return self.ask("receive", count=count)

    def leave(self) -> None:
        self.ask("leave")


class ConfluentPair(Pair):
    """Every error that librdkafka reports is raised, also one that it would get over."""

    def open(self, login: Login, **options: str) -> None:
        self.topic, self.errors = login.user, []
        config = {**login.librdkafka(), "error_cb": self.note, "log_level": 0}
        self.producer = Producer(config | options)
        member = {"group.id": login.user, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        self.consumer = Consumer({**config, **member, "fetch.wait.max.ms": 50})

    def note(self, error: KafkaError | None, *_: object) -> None:
        if error:
            self.errors.append(error)

    def raise_first(self) -> None:
        if self.errors:
            raise KafkaException(self.errors[0])

    def send(self, values: list[str]) -> None:
        for value in values:
            self.producer.produce(self.topic, value, on_delivery=self.note)
        deadline = time.monotonic() + WAIT_SECONDS
        while len(self.producer) and not self.errors and time.monotonic() < deadline:
            self.producer.poll(POLL_SECONDS)
        self.raise_first()
        expect("left in the producer", len(self.producer), 0)

    def poll(self) -> list[bytes]:
        message = self.consumer.poll(POLL_SECONDS)
        self.note(None if message is None else message.error())
        self.raise_first()
        return [] if message is None else [message.value()]

    def receive(self, count: int) -> list[str]:
        if not self.consumer.assignment():
            self.consumer.subscribe([self.topic])
        got = gathered(count, self.poll)
        self.consumer.commit(asynchronous=False)
        return got

    def leave(self) -> None:
        self.producer.purge()
        self.consumer.close()
        del self.producer, self.consumer


class FixedToken(AbstractTokenProvider):
    def __init__(self, token: str) -> None:
        self.value = token

    def token(self) -> str:
        return self.value


def raise_refused_login(record: logging.LogRecord) -> bool:
    """kafka-python 3.0.12 only warns of a refused first login, and repeats it until its bootstrap times out."""
    for argument in record.args if record.levelno == logging.WARNING else ():
        if isinstance(argument, SaslAuthenticationFailedError):
            raise argument
    return True


class KafkaPythonPair(Pair):
    def open(self, login: Login, **options: str) -> None:
        logging.getLogger("kafka.net.manager").addFilter(raise_refused_login)
        self.topic, self.producer, self.consumer = login.user, None, None
        config = {**login.kafka_python(), "sasl_oauth_token_provider": FixedToken(login.token), **options}
        self.producer = KafkaProducer(**config)
        member = {"group_id": login.user, "auto_offset_reset": "earliest", "enable_auto_commit": False}
        self.consumer = KafkaConsumer(**config, **member, fetch_max_wait_ms=50)

    def send(self, values: list[str]) -> None:
        for sent in [self.producer.send(self.topic, value.encode()) for value in values]:
            sent.get(WAIT_SECONDS)

    def poll(self) -> list[bytes]:
        polled = self.consumer.poll(timeout_ms=int(WAIT_SECONDS * 1000))
        return [record.value for records in polled.values() for record in records]

    def receive(self, count: int) -> list[str]:
        self.consumer.subscribe([self.topic])
        got = gathered(count, self.poll)
        self.consumer.commit()
        return got

    def leave(self) -> None:
        for client in filter(None, (self.producer, self.consumer)):
            client.close()


class KcatPair(Pair):
    """Each call is a process. None gets `-q`, which hides why it fails."""

    def __init__(self) -> None:
        self.program = programs.kcat()

    def open(self, login: Login, **options: str) -> None:
        config = login.librdkafka() | options
        self.login, self.options = login, [part for item in config.items() for part in ("-X", "=".join(item))]

    def run(self, *arguments: str, text: str = "") -> str:
        command = [self.program, "-m", "30", *self.options, *arguments]
        done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False)
        if done.returncode != 0:
            raise Refused(done.stderr)
        return done.stdout

    def send(self, values: list[str]) -> None:
        self.run("-P", "-t", self.login.user, text="\n".join(values))

    def receive(self, count: int) -> list[str]:
        member = ["-X", "auto.offset.reset=earliest", "-X", "fetch.wait.max.ms=50", "-G", self.login.user]
        return self.run("-c", str(count), *member, self.login.user).splitlines()

    def leave(self) -> None:
        self.options = []
