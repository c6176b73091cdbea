"""Kafka Streams and Kafka Connect, exactly once, with the rights that Kafka's documentation names and no others."""

from __future__ import annotations

import subprocess
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from connect_worker import WAIT_SECONDS, WORKER, ask_worker, lines, properties
from exactly_once import DISTRIBUTED, STREAMS, counted
from harness.brokers import free_port
from harness.table import Result, attempt, eventually, expect
from pipeline import JAVA

from .broker import Right, Secured
from .libraries import opened
from .login import MTLS, PLAIN, SCRAM_256, SCRAM_512, Login
from .pairs import ConfluentPair

Until = Callable[[str, Callable[[], object]], None]
Scenario = Callable[[Secured, Path, str], None]
LINES = 200
TEXT = ["who may do what", "what may be done", "and who has done what"]
STORES = ("config", "offset", "status")


@contextmanager
def jvm(home: Path, classpath: str, main: str, config: dict[str, str]) -> Iterator[Until]:
    """Gives a function that waits until something holds. The JVM may not end meanwhile."""
    log, file = home / f"{main}.log", properties(home / f"{main}.properties", **config)
    command = [*JAVA, f"-Djava.io.tmpdir={home}", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", classpath]
    with log.open("w") as output:
        process = subprocess.Popen([*command, main, file], stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def until(what: str, holds: Callable[[], object]) -> None:
        def stands() -> bool:
            expect("the JVM's exit code", process.poll(), None)
            return bool(holds())

        eventually(what, stands, True, WAIT_SECONDS)

    try:
        yield until
    except Exception:
        print(log.read_text()[-5000:], flush=True)
        raise
    finally:
        process.kill()
        process.wait()


def expect_refusals(broker: Secured, login: Login, *wanted: str) -> None:
    """The frameworks get over some refusals without a word, but the audit log has them."""

    def refusals() -> set[str]:
        checks = broker.audited(login.principal, "access")
        return {f"{check['operation']} {check['resource']}" for check in checks if not check["allowed"]}

    eventually(f"refusals of {login.user}", refusals, set(wanted), WAIT_SECONDS)


def streams(broker: Secured, home: Path, classpath: str) -> None:
    """The application makes its repartition topic and its changelog."""
    application, pair = STREAMS["application.id"], ConfluentPair()
    own = [Right("ALL", kind, application, "PREFIXED") for kind in ("TOPIC", "GROUP")]
    own.append(Right("WRITE", "TRANSACTIONAL_ID", application, "PREFIXED"))
    login = broker.enrol("streams", MTLS, Right("READ", "TOPIC", "in"), Right("WRITE", "TOPIC", "out"), *own)
    for topic in ("in", "out"):
        broker.create_topic(topic)
    with opened(pair, broker.enrol("in", SCRAM_256, Right("WRITE", "TOPIC", "in"))):
        pair.send(TEXT)
    words = counted(TEXT)
    config = {**STREAMS, **login.java(), "state.dir": str(home / "state")}
    with jvm(home, classpath, "ottla.WordCount", config) as until:
        until("the input is committed", lambda: len(TEXT) in broker.committed(application))
        with opened(pair, broker.enrol("out", SCRAM_256, Right("READ", "TOPIC", "out"), Right("READ", "GROUP", "out"))):
            got = Counter(pair.receive(words.total()))
    expect("counts", got, Counter(f"{word} {n + 1}" for word, count in words.items() for n in range(count)))
    expect_refusals(broker, login)


def overrides(login: Login, *clients: str) -> dict[str, str]:
    return {f"{client}.override.{key}": value for client in clients for key, value in login.java().items()}


def connect(broker: Secured, home: Path, classpath: str) -> None:
    """A file into a topic into a file. The worker and each connector are users of their own."""
    group, topic, address = DISTRIBUTED["group.id"], "lines", f"127.0.0.1:{free_port()}"
    stores = [DISTRIBUTED[f"{store}.storage.topic"] for store in STORES]
    own = [Right(operation, "TOPIC", store) for store in stores for operation in ("CREATE", "READ", "WRITE")]
    own += [Right("READ", "GROUP", group), Right("WRITE", "TRANSACTIONAL_ID", f"connect-cluster-{group}")]
    worker = broker.enrol("worker", SCRAM_512, *own)
    offsets = [Right(operation, "TOPIC", DISTRIBUTED["offset.storage.topic"]) for operation in ("READ", "WRITE")]
    writes = (Right("WRITE", "TOPIC", topic), Right("WRITE", "TRANSACTIONAL_ID", f"{group}-source-0"))
    source = broker.enrol("source", PLAIN, *offsets, *writes)
    sink = broker.enrol("sink", MTLS, Right("READ", "TOPIC", topic), Right("READ", "GROUP", "connect-sink"))
    broker.create_topic(topic)
    original, copy = home / "original", home / "copy"
    original.write_text(lines(LINES, 1))
    connectors = {
        "source": {"connector.class": "FileStreamSource", "file": str(original), "topic": topic}
        | {"exactly.once.support": "required", **overrides(source, "producer", "consumer", "admin")},
        "sink": {"connector.class": "FileStreamSink", "file": str(copy), "topics": topic}
        | overrides(sink, "consumer"),
    }
    config = {**WORKER, **DISTRIBUTED, **worker.java(), "listeners": f"http://{address}"}
    config |= {f"{store}.storage.replication.factor": "1" for store in STORES}
    with jvm(home, classpath, "org.apache.kafka.connect.cli.ConnectDistributed", config) as until:
        until("the worker is up", lambda: ask_worker(address, "health"))
        for name, connector in connectors.items():
            until(f"the {name} is made", partial(ask_worker, address, f"connectors/{name}/config", connector))
        until("the sink has committed all", lambda: sum(broker.committed("connect-sink")) >= LINES)
    expect("the copy", copy.read_text(), original.read_text())
    # A source tries to make and to inspect its topic of offsets, which exists.
    expect_refusals(broker, source, "Create offsets", "DescribeConfigs offsets")
    expect_refusals(broker, worker)
    expect_refusals(broker, sink)


def results(scenario: Scenario, broker: Secured, home: Path, classpath: str) -> list[Result]:
    return [attempt("exactly once, least rights", partial(scenario, broker, home, classpath))]
