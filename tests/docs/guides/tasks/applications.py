"""Tasks of the guides for application developers."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from features.amqp import jms_installation
from harness import programs
from harness.brokers import ROOT
from harness.table import expect
from page import Page, shows, until

CLUSTER_ID = r"(?<=on cluster )\S+"
PRODUCER_ID = r"\d+(?= +1$)|\d+, epoch \d+"
MEMBER_ID = r"^[\w-]{22}(?= )"


def queues(page: Page) -> None:
    page.broker(toml="groups.initial_rebalance_delay_ms = 0")
    shows(page.session(), "^one$", r"^\d\n\d$")
    (queue,) = page.json("ottla queue list")["queues"]
    expect("accepted and pending records", (queue["accepted"], queue["pending"]), (3, 0))

    page.session("Inspect a queue", repeat="queue describe")
    for heading in ("Retries", "Dead letters", "Order by key", "Scheduled delivery and expiry", "Retention"):
        page.session(heading, repeat=r"queue config \w+$")
    page.session("Manage queues", [CLUSTER_ID], repeat="queue purge")


def dependencies(pom: str) -> list[list[str]]:
    return sorted(it.split() for it in re.findall(r"<dependency>(.*?)</dependency>", pom, re.DOTALL))


def amqp(page: Page) -> None:
    page.dev(page.blocks()[0])
    line = re.compile(r"AMQP 1\.0 and JMS: (\S+) \(also on the other brokers, such as \S+\)")
    written, actual = (line.search(it)[1] for it in (page.text("text"), (page.home / "background.log").read_text()))
    page.places[written] = actual
    for name, source in zip(("Send.java", "Receive.java"), page.blocks("java"), strict=True):
        page.write(name, source)

    # The cached jars of the test project take the place of the page's download.
    project = jms_installation.HERE / "jms"
    pom = (project / "pom.xml").read_text()
    expect("the page's dependencies", dependencies(page.text("xml")), dependencies(pom))
    (page.home / "lib").mkdir()
    for jar in map(Path, programs.maven_project(project).split(":")[1:]):
        (page.home / "lib" / jar.name).symlink_to(jar)

    page.variables["JDK_JAVA_OPTIONS"] = " ".join(programs.QUICK_JVM)
    page.session()
    shows(page.sh("ottla queue describe orders --format json"), r'"lag": 0\b')
    page.session("Create queues and topics")


def transactions(page: Page) -> None:
    page.broker()
    reads = "ottla (consume|txn list)"
    shows(page.session(varying=[PRODUCER_ID], repeat=reads), "^debit\ncredit$", "teller-1 .*Commit")

    # The transaction stays open, because the producer's input does not end.
    command = ["bin/ottla", "produce", "ledger", "--transactional-id", "teller-2", "--transaction-timeout", "900"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    producer = page.stack.enter_context(subprocess.Popen(command, cwd=page.home, env=page.environment(), **pipes))
    page.stack.callback(producer.kill)
    producer.stdin.write(b"debit\n")
    producer.stdin.flush()
    until("the uncommitted record is written", lambda: page.records("ledger").count("debit") == 2)
    page.sh("echo later | ottla produce ledger")
    page.session("A `read_committed` consumer is stuck", [CLUSTER_ID, PRODUCER_ID], repeat=reads)


def streams(page: Page) -> None:
    classes = programs.maven_project(programs.TESTS / "compatibility/clients/streams")
    serde = "org.apache.kafka.common.serialization.Serdes$StringSerde"
    settings = [f"bootstrap.servers={page.broker().bootstrap}", "state.dir=state", "commit.interval.ms=100"]
    settings += [f"default.key.serde={serde}", f"default.value.serde={serde}"]
    page.write("app.properties", page.text("properties") + "\n".join(settings))
    page.sh("ottla topic create in out; echo tea:3 | ottla produce in --key-separator :")
    page.background(f"java {' '.join(programs.QUICK_JVM)} -cp {classes} ottla.KeyCount app.properties 1")
    expect("the application's output", page.sh("ottla consume out -n 1"), "tea 1\n")
    page.session(repeat="group list")
    shows(page.session("Inspect a group", [MEMBER_ID, r"^Epoch +\d+"], "describe"), r"\bstreams\b", r"\b0_0\b")
    shows(page.sh("ottla group members prices; ottla group lag prices"), r"\b0_0\b", r"^in +0 +1 ")
    page.session("Configs", repeat="config prices$")


def embedding(page: Page) -> None:
    """`cargo test` runs the doctest of src/testing.rs, which must have each statement of the page."""
    doctest = (ROOT / "src/testing.rs").read_text()
    statements = re.findall(r"\S.*;", page.text("rust").replace(".unwrap()", "?"))
    expect("statements that the doctest lacks", [it for it in statements if f"//! {it}" not in doctest], [])


TASKS = [queues, amqp, transactions, streams, embedding]
