"""Each library through each way with the least rights, its refusals, and its sessions."""

from __future__ import annotations

import itertools
import re
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime
from functools import partial

from confluent_client import WAIT_SECONDS
from harness import programs
from harness.table import Result, attempt, expect
from pipeline import JAVA

from .broker import Right, Secured
from .login import OAUTH, PLAIN, PLAINTEXT, SCRAM_256, SCRAM_512, SECURED_WAYS, Login, Way
from .pairs import ConfluentPair, KafkaPythonPair, KcatPair, Pair, RemotePair

VALUES = [f"value {n} {'x' * size}" for n, size in enumerate((0, 100, 40_000))]
"""The last one does not fit into one record of TLS."""
LOGINS = 4
"""So many on one connection: the first, and three more."""
CONNECTIONS = 3
"""The producer's, and the consumer's to its leader and to its coordinator."""


@dataclass(frozen=True)
class Library:
    """The errors are patterns for what the library says."""

    name: str
    install: Callable[[], Pair]
    wrong_password: str
    topic_refused: str
    group_refused: str
    wrong_token: str = ""
    """Only of the libraries that fetch their tokens."""
    ways: tuple[Way, ...] = SECURED_WAYS
    no_retries: dict[str, str] = field(default_factory=dict)
    """Its producer's options, if its sessions are tested."""


def java_command(classpath: str, mode: str) -> list[str]:
    return [*JAVA, "-cp", classpath, "ottla.ClientTest", mode]


LIBRARIES = (
    Library(
        "java",
        lambda: RemotePair(java_command(programs.java_client("4.4.0"), "pairs"), Login.java),
        "SaslAuthenticationException: Authentication failed",
        "TopicAuthorizationException",
        "GroupAuthorizationException",
        "SaslAuthenticationException.*invalid_token",
        no_retries={"retries": "0", "enable.idempotence": "false"},
    ),
    Library(
        "confluent-kafka",
        ConfluentPair,
        "_AUTHENTICATION.*Authentication failed",
        "TOPIC_AUTHORIZATION_FAILED",
        "GROUP_AUTHORIZATION_FAILED",
        "_AUTHENTICATION.*invalid_token",
        no_retries={"retries": "0"},
    ),
    Library(
        "franz-go",
        lambda: RemotePair([str(programs.go_clients() / "franz"), "pairs"], asdict),
        "SASL_AUTHENTICATION_FAILED",
        "TOPIC_AUTHORIZATION_FAILED",
        "GROUP_AUTHORIZATION_FAILED",
    ),
    Library(
        "kafka-python",
        KafkaPythonPair,
        "SaslAuthenticationFailedError",
        "TopicAuthorizationFailedError",
        "GroupAuthorizationFailedError",
    ),
    Library(
        "kafkajs",
        lambda: RemotePair(programs.node_client("kafkajs-pairs.mjs"), asdict),
        "KafkaJSSASLAuthenticationError.*Authentication failed",
        "TOPIC_AUTHORIZATION_FAILED",
        "GROUP_AUTHORIZATION_FAILED",
    ),
    # librdkafka before 2.6.1 repeats its own nonce in SCRAM's second message, which Kafka 4 refuses.
    Library(
        "kcat",
        KcatPair,
        "SASL authentication error: Authentication failed",
        "Topic authorization failed",
        "Group authorization failed",
        ways=(PLAINTEXT, SCRAM_256, SCRAM_512),
    ),
)


def least_rights(name: str) -> tuple[Right, Right, Right]:
    return Right("WRITE", "TOPIC", name), Right("READ", "TOPIC", name), Right("READ", "GROUP", name)


@contextmanager
def opened(pair: Pair, login: Login, **options: str) -> Iterator[None]:
    try:
        pair.open(login, **options)
        yield
    finally:
        pair.leave()


def echo(pair: Pair, values: list[str]) -> None:
    pair.send(values)
    expect("values", pair.receive(len(values)), values)


def round_trip(broker: Secured, pair: Pair, name: str, way: Way) -> None:
    broker.create_topic(name)
    with opened(pair, broker.enrol(name, way, *least_rights(name))):
        echo(pair, VALUES)
    expect("committed", broker.committed(name), [len(VALUES)])


def refused(pair: Pair, login: Login, error: str) -> None:
    try:
        with opened(pair, login):
            echo(pair, VALUES)
    except Exception as refusal:
        if not re.search(error, f"{type(refusal).__name__}: {refusal}"):
            raise
    else:
        raise AssertionError(f"no error, wanted {error}")


def wrong_password(broker: Secured, pair: Pair, name: str, way: Way, error: str) -> None:
    refused(pair, replace(broker.enrol(name, way), password="not the password"), error)


def wrong_token(broker: Secured, pair: Pair, name: str, error: str) -> None:
    refused(pair, broker.enrol(name, OAUTH, audience="another service"), error)


def missing_right(broker: Secured, pair: Pair, missing: Right, error: str) -> None:
    name = missing.name
    broker.create_topic(name)
    # Without a right to write to any topic, an idempotent producer is refused earlier: when it asks for its id.
    # And kafkajs does not say why it has found no coordinator for a group that it may not describe.
    rights = {*least_rights(name), Right("WRITE", "TOPIC", "another"), Right("DESCRIBE", "GROUP", name)} - {missing}
    refused(pair, broker.enrol(name, SCRAM_256, *rights), error)
    expect("committed", broker.committed(name), [])


def results(broker: Secured, library: Library, pair: Pair) -> Iterator[Result]:
    names = (f"{library.name}-{n}" for n in itertools.count())
    for way in library.ways:
        yield attempt(f"{way.name}, least rights", partial(round_trip, broker, pair, next(names), way))
    for way in (PLAIN, SCRAM_512):
        run = partial(wrong_password, broker, pair, next(names), way, library.wrong_password)
        yield attempt(f"{way.name}, wrong password", run)
    if library.wrong_token:
        yield attempt("token for another service", partial(wrong_token, broker, pair, next(names), library.wrong_token))
    for which, error in enumerate((library.topic_refused, library.topic_refused, library.group_refused)):
        missing = least_rights(next(names))[which]
        scenario = f"may not {missing.operation} its {missing.kind}".lower()
        yield attempt(scenario, partial(missing_right, broker, pair, missing, error))


def login_times(broker: Secured, login: Login) -> list[list[float]]:
    """For each connection of a client, when it has signed in."""
    times = defaultdict(list)
    for line in broker.audited(login.principal, "login"):
        expect(f"allowed: {line}", line["allowed"], True)
        times[line["address"]].append(datetime.strptime(line["time"], "%Y-%m-%dT%H:%M:%S.%f%z").timestamp())
    return list(times.values())


def sessions(broker: Secured, library: Library, pair: Pair) -> None:
    """Records flow while sessions end. A consumer hides a lost connection, but the audit log shows the new one."""
    name = library.name
    broker.create_topic(name)
    login = broker.enrol(name, SCRAM_512, *least_rights(name))
    with opened(pair, login, **library.no_retries, **{"linger.ms": "20"}):
        echo(pair, VALUES)
        connected = time.time()
        for n in itertools.count():
            echo(pair, [str(n)])
            times = login_times(broker, login)
            expect("logins of new connections", [first for first, *_ in times if first > connected], [])
            if sum(len(logins) >= LOGINS for logins in times) >= CONNECTIONS:
                return
            if time.time() > connected + WAIT_SECONDS:
                raise TimeoutError(f"logins by connection: {[len(logins) for logins in times]}")
