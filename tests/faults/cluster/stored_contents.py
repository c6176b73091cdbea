"""What the clusters in tests/golden/clusters contain. A stored cluster never changes, so only add to this file."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import Producer
from harness import compacted, queues
from harness.routes import Routes
from harness.table import eventually, expect
from harness.wire import EARLIEST

PATIENCE_SECONDS = 60.0
PARTITIONS, RECORDS, TRIMMED = 3, 20, 4
CODECS = ("none", "zstd", "lz4")
KEPT = "--replication-factor 3 --config retention.ms=-1"
PRICES = [(b"tea", b"1"), (b"milk", b"2"), (b"tea", b"3")]
SCHEMA = {"type": "record", "name": "Order", "fields": [{"name": "item", "type": "string"}]}


@dataclass
class Operator:
    """Runs one binary's commands against a cluster."""

    binary: Path
    bootstrap: str

    def attempt(self, line: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        options, separator, program = line.partition(" -- ")
        command = [self.binary, *options.split(), "--brokers", self.bootstrap, *(separator + program).split()]
        return subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=2 * PATIENCE_SECONDS, check=False
        )

    def run(self, line: str, stdin: str = "") -> str:
        done = self.attempt(line, stdin)
        assert done.returncode == 0, f"`ottla {line}` exits with {done.returncode}: {done.stderr}{done.stdout}"
        return done.stdout

    def json(self, line: str) -> dict:
        return json.loads(self.run(f"{line} --format json"))

    def expect_words(self, line: str, *words: str) -> None:
        output = self.run(line)
        assert all(word in output for word in words), f"`ottla {line}` does not print all of {words}: {output}"

    def wait_healthy(self) -> None:
        def complaint() -> str:
            done = self.attempt("cluster status")
            return done.stderr + done.stdout if done.returncode else ""

        eventually("the cluster's problems", complaint, "", PATIENCE_SECONDS)


def orders(partition: int) -> list[compacted.Record]:
    return [compacted.Record(it, b"key %d" % it, b"order %d of %d" % (it, partition)) for it in range(RECORDS)]


def write_topics(operator: Operator) -> None:
    operator.run(f"topic create orders deleted --partitions {PARTITIONS} {KEPT} --config max.message.bytes=70000")
    for partition, codec in enumerate(CODECS):
        settings = {"bootstrap.servers": operator.bootstrap, "enable.idempotence": True, "compression.type": codec}
        producer = Producer(settings)
        for record in orders(partition):
            producer.produce("orders", record.value, record.key, partition)
        expect("unacknowledged records", producer.flush(PATIENCE_SECONDS), 0)
    operator.run(f"topic trim orders --partitions 0 --before {TRIMMED}")
    operator.run("group reset billing --topics orders --to 7 --apply")
    operator.run("topic delete deleted")


def check_topics(operator: Operator) -> None:
    with Routes(operator.bootstrap) as routes:
        for partition, start in enumerate((TRIMMED, 0, 0)):
            expect(f"the start of orders-{partition}", routes.offset("orders", partition, EARLIEST), start)
            records = compacted.read(operator.bootstrap, "orders", partition, start)
            compacted.expect_each(f"orders-{partition}", records, orders(partition)[start:])
        expect("replicas", [sorted(it.replicas) for it in routes.view("orders").parts.values()], [[1, 2, 3]] * 3)
        expect("a topic config", routes.any().topic_config("orders", "max.message.bytes"), "70000")
    offsets = json.loads(operator.run("group export billing"))["offsets"]
    expect("the group's offsets", [(it["topic"], it["offset"]) for it in offsets], [("orders", 7)] * PARTITIONS)
    expect("the deleted topic is listed", "deleted" in operator.run("topic list"), False)


def write_transactions(operator: Operator) -> None:
    operator.run(f"topic create payments --partitions 1 {KEPT}")
    producer = Producer({"bootstrap.servers": operator.bootstrap, "transactional.id": "till"})
    producer.init_transactions(PATIENCE_SECONDS)
    for value in ("first", "aborted", "second"):
        producer.begin_transaction()
        producer.produce("payments", value)
        expect("unacknowledged records", producer.flush(PATIENCE_SECONDS), 0)
        end = producer.abort_transaction if value == "aborted" else producer.commit_transaction
        end(PATIENCE_SECONDS)


def check_transactions(operator: Operator) -> None:
    records = compacted.read(operator.bootstrap, "payments")
    expect("committed records", [(it.offset, it.value) for it in records], [(0, b"first"), (4, b"second")])


def write_compaction(operator: Operator) -> None:
    operator.run("topic create prices --partitions 1 --replication-factor 3 --config cleanup.policy=compact")
    compacted.write(operator.bootstrap, "prices", PRICES)
    operator.run("topic compact prices")


def check_compaction(operator: Operator) -> None:
    expect("compacted records", compacted.read(operator.bootstrap, "prices"), [(1, *PRICES[1]), (2, *PRICES[2])])


def write_users(operator: Operator) -> None:
    operator.run("user set ann")
    operator.run("acl allow --principal ann --topic orders --operation read")
    operator.run("quota set --principal ann --producer-byte-rate 1234567")


def check_users(operator: Operator) -> None:
    operator.expect_words("user list", "ann", "SCRAM-SHA-512")
    operator.expect_words("acl list", "User:ann", "orders")
    operator.expect_words("quota list --format json", "ann", "1234567")


def write_queue(operator: Operator) -> None:
    """Leaves three accepted jobs and two that wait."""
    operator.run(f"topic create jobs --partitions 1 {KEPT}")
    operator.run("queue config workers --set share.auto.offset.reset=earliest")
    operator.run("produce jobs", "a\nb\nc\n")
    operator.run("consume jobs --queue workers --num 3")
    operator.run("produce jobs", "d\ne\n")


def check_queue(operator: Operator) -> None:
    with Routes(operator.bootstrap) as routes:
        wanted = {0: (3, 2)}
        eventually("start offset and lag", lambda: queues.progress(routes, "workers"), wanted, PATIENCE_SECONDS)


def write_schema(operator: Operator) -> None:
    operator.run("schema register invoices-value --type avro", json.dumps(SCHEMA))


def check_schema(operator: Operator) -> None:
    expect("the schema", json.loads(operator.json("schema get invoices-value")["schema"]), SCHEMA)


def write_broker_config(operator: Operator) -> None:
    operator.run("broker config set max.connections.per.ip=5432")


def check_broker_config(operator: Operator) -> None:
    operator.expect_words("broker config get max.connections.per.ip", "5432")


def write_tenant_and_view(operator: Operator) -> None:
    operator.run("tenant create acme --admin bob --partitions 123")
    operator.run("view create tea --from prices --filter @key=tea")


def check_tenant_and_view(operator: Operator) -> None:
    operator.expect_words("tenant describe acme", "bob", "123")
    expect("the view's records", operator.run("consume tea --exit-at-end"), "3\n")


Step = Callable[[Operator], None]
PARTS: list[tuple[int, Step, Step]] = [
    (1, write_topics, check_topics),
    (2, write_transactions, check_transactions),
    (3, write_compaction, check_compaction),
    (4, write_users, check_users),
    (7, write_queue, check_queue),
    (8, write_schema, check_schema),
    (15, write_broker_config, check_broker_config),
    (17, write_tenant_and_view, check_tenant_and_view),
]
"""Each with the first cluster version that supports it."""


def write(operator: Operator, version: int) -> None:
    for first_version, write_part, _ in PARTS:
        if first_version <= version:
            write_part(operator)


def check(operator: Operator, version: int) -> None:
    """`version` is the cluster version at which the contents were written."""
    for first_version, _, check_part in PARTS:
        if first_version <= version:
            check_part(operator)
