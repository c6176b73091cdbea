"""What a scenario works with: a secured broker of its own, the realm and the Java program."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from confluent_client import WAIT_SECONDS
from confluent_kafka.admin import AdminClient
from harness.table import eventually, expect
from harness.wire import LoginRefused
from pipeline import JAVA
from secured.broker import Secured, running
from secured.issuer import Issuer
from secured.libraries import least_rights
from secured.login import Login
from secured.pairs import RemotePair

from .realm import Realm


class Java(RemotePair):
    """`java/Identity.java`: a producer and a consumer, admin clients, and the JDK's SASL client."""

    def __init__(self, classpath: str, krb5_config: Path, log: Path) -> None:
        options = [f"-Djava.security.krb5.conf={krb5_config}", f"-Dorg.slf4j.simpleLogger.logFile={log}"]
        super().__init__([*JAVA, *options, "-cp", classpath, "ottla.Identity"], lambda login: login.java())

    def admin(self, login: Login, call: str, *values: object) -> Any:
        """Each login has one admin client, whose connections stay open until the scenario ends."""
        return self.ask(call, config=login.java(), values=[str(value) for value in values])


class Testbed:
    """The stack ends what the scenario has started."""

    broker: Secured

    def __init__(self, home: Path, realm: Realm, java: Java, issuer: Issuer, stack: ExitStack) -> None:
        home.mkdir()
        self.home, self.realm, self.java, self.issuer, self.stack = home, realm, java, issuer, stack
        stack.callback(realm.clear)

    def start(self, **config: str) -> Secured:
        self.broker = self.stack.enter_context(running(self.home / "broker", self.issuer, **config))
        self.stack.callback(self.keep_log)
        self.stack.callback(self.java.ask, "close admins")
        return self.broker

    def keep_log(self) -> None:
        (self.home / "broker.log").write_text(log := self.broker.log())
        expect("panics in the broker's log", re.findall(r".*panicked.*", log), [])

    def restart(self) -> None:
        """Kills the broker and starts it again, on other ports."""
        self.java.ask("close admins")
        self.broker.administrator = None
        self.broker.kill()
        self.broker.start()
        self.broker.administrator = AdminClient({**self.broker.admin_login().librdkafka(), "log_level": 0})

    def give_topic(self, user: str) -> None:
        """Creates a topic with the user's name, which only that user may write and read."""
        self.broker.create_topic(user)
        self.broker.allow(f"User:{user}", *least_rights(user))

    def wait_for_log(self, text: str) -> None:
        wait_for(f"{text!r} in the broker's log", lambda: text in self.broker.log())


def wait_for(what: str, condition: Callable[[], object]) -> None:
    eventually(what, lambda: bool(condition()), True, WAIT_SECONDS)


def wait_until(moment: float) -> None:
    """Waits for a time of the clock that the broker uses too."""
    while (left := moment - time.time()) >= 0:
        time.sleep(left)


@contextmanager
def raises(pattern: str) -> Iterator[None]:
    """The block must fail with an error whose type and message match the pattern."""
    try:
        yield
    except Exception as error:
        if not re.search(pattern, f"{type(error).__name__}: {error}"):
            raise
    else:
        raise AssertionError(f"no error, wanted {pattern}")


def error_of(call: Callable[[], object]) -> str:
    """The type and message of the broker's refusal on a raw connection; empty if the call succeeds."""
    try:
        call()
    except (LoginRefused, ConnectionError) as error:
        return f"{type(error).__name__}: {error}"
    return ""
