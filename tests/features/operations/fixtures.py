"""Brokers, clients and assertions that the scenarios share."""

from __future__ import annotations

import contextlib
import socket
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Self

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness.brokers import Broker, ottla_binary
from harness.cluster import Cluster
from harness.routes import Routes
from harness.table import expect

Case = Callable[[Path], None]
"""A test case. It gets an empty directory and raises if it fails."""

DEADLINE_SECONDS = 60.0
# Below the ephemeral range, so that no outgoing connection takes the port of a broker that is restarting.
BASE_PORTS = [block + step for block in range(12000, 16000, 200) for step in range(0, 100, 10)]


@contextlib.contextmanager
def reserved_ports(brokers: int) -> Iterator[int]:
    """A base port for `Cluster`. The base itself stays bound, as a lock against concurrent cases and runs."""
    for base in BASE_PORTS:
        with socket.socket() as lock:
            try:
                lock.bind(("127.0.0.1", base))
                for number in range(1, brokers + 1):
                    socket.create_server(("127.0.0.1", base + number)).close()
                    socket.create_server(("127.0.0.1", base + 100 + number)).close()
            except OSError:
                continue
            yield base
            return
    raise OSError("no free range of loopback ports")


@contextlib.contextmanager
def running_cluster(home: Path, brokers: int, **config: str) -> Iterator[Cluster]:
    """A started cluster in which every broker knows all the others."""
    if brokers == 1:
        config["cluster_seeds"] = ""
    with reserved_ports(brokers) as port:
        cluster = Cluster(home, brokers, port, **config)
        try:
            cluster.start()
            for number in cluster.ids:
                wait_for("registered brokers", lambda at=number: sorted(cluster.view("none", at).brokers), cluster.ids)
            yield cluster
        finally:
            cluster.remove()


def wait_for(what: str, get: Callable[[], object], wanted: object = True, seconds: float = DEADLINE_SECONDS) -> None:
    """Like the harness's `eventually`, but polls less often: dozens of cases share the machine."""
    deadline = time.monotonic() + seconds
    while (got := get()) != wanted and time.monotonic() < deadline:
        time.sleep(0.25)
    expect(what, got, wanted)


class Checks:
    """Collects failed assertions and raises them together, so that one failure does not hide the next."""

    def __init__(self) -> None:
        self.failures: list[str] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self.failures:
            raise AssertionError("\n  ".join([f"{len(self.failures)} checks failed:", *self.failures]))

    @contextlib.contextmanager
    def check(self, what: str) -> Iterator[None]:
        try:
            yield
        except (AssertionError, KafkaException) as error:
            self.failures.append(f"{what}: {error}")


def ottla(*arguments: object, stdin: str = "") -> subprocess.CompletedProcess[str]:
    command = [str(part) for part in (ottla_binary(), *arguments)]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=120, check=False)


def expect_success(result: subprocess.CompletedProcess[str]) -> str:
    assert result.returncode == 0, f"exit code {result.returncode}: {result.stdout}{result.stderr}"
    return result.stdout


def create_topic(cluster: Cluster, topic: str, partitions: int = 1, **configs: str) -> None:
    """Create a topic with up to three replicas. In config names, _ stands for a dot."""
    # Assigned here, because the controller avoids a broker that has missed a heartbeat on a busy machine.
    ring, count = cluster.ids * 2, len(cluster.ids)
    assignment = [ring[partition % count :][: min(3, count)] for partition in range(partitions)]
    config = {key.replace("_", "."): value for key, value in configs.items()}
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    created = admin.create_topics([NewTopic(topic, partitions, replica_assignment=assignment, config=config)])
    created[topic].result(DEADLINE_SECONDS)
    cluster.wait_led(topic, partitions)


def wait_for_preferred_leaders(cluster: Cluster, topic: str) -> None:
    """Afterwards the cluster has no reason to move a leader of this topic."""

    def misplaced() -> list[int]:
        views = [cluster.view(topic, number) for number in cluster.ids]
        return [index for view in views for index, part in view.parts.items() if part.leader != part.replicas[0]]

    wait_for(f"partitions of {topic} without their preferred leader", misplaced, [])


def offset(cluster: Cluster, topic: str, when: int, partition: int = 0) -> int:
    with Routes(cluster.bootstrap) as routes:
        return routes.offset(topic, partition, when)


def client_config(cluster: Cluster | Broker) -> dict[str, object]:
    # Brokers are stopped on purpose, and librdkafka would log every failed connection.
    return {"bootstrap.servers": cluster.bootstrap, "log_level": 2, "reconnect.backoff.max.ms": 500}


def new_producer(cluster: Cluster | Broker, config: dict[str, object] | None = None) -> Producer:
    defaults = {"enable.idempotence": True, "linger.ms": 0, "allow.auto.create.topics": False}
    return Producer(client_config(cluster) | defaults | (config or {}))


def send(
    producer: Producer, topic: str, values: Iterable[bytes | None], partition: int = 0, key: bytes | None = None
) -> list[int]:
    """Produce records, wait for their acknowledgements, and return their offsets."""
    reports = []
    for value in values:
        producer.produce(topic, value, key, partition, on_delivery=lambda *report: reports.append(report))
    expect(f"unacknowledged records in {topic}-{partition}", producer.flush(DEADLINE_SECONDS), 0)
    expect(f"produce errors in {topic}-{partition}", [error for error, _ in reports if error], [])
    return [message.offset() for _, message in reports]


def read_committed(cluster: Cluster | Broker, topic: str, partition: int = 0) -> list[bytes | None]:
    """The values that a read_committed consumer gets, up to the last stable offset."""
    config = {
        "group.id": "unused",
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "isolation.level": "read_committed",
        "auto.offset.reset": "earliest",
        "fetch.wait.max.ms": 50,
    }
    with contextlib.closing(Consumer(client_config(cluster) | config)) as consumer:
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])
        values = []
        while (message := consumer.poll(DEADLINE_SECONDS)) is not None:
            if message.error() is None:
                values.append(message.value())
            elif message.error().code() == KafkaError._PARTITION_EOF:
                return values
            else:
                raise KafkaException(message.error())
    raise AssertionError(f"the consumer did not reach the end of {topic}-{partition}")


def commit_offsets(cluster: Cluster, group: str, topic: str, offsets: dict[int, int]) -> None:
    with contextlib.closing(Consumer(client_config(cluster) | {"group.id": group})) as consumer:
        positions = [TopicPartition(topic, partition, position) for partition, position in offsets.items()]

        def commit() -> object:
            try:
                return [result.error for result in consumer.commit(offsets=positions, asynchronous=False)]
            except KafkaException as error:
                return error

        wait_for(f"commit errors of {group}", commit, [None] * len(positions))


def delete_records(cluster: Cluster | Broker, topic: str, before: int, partition: int = 0) -> None:
    admin = AdminClient(client_config(cluster))

    def delete() -> object:
        # librdkafka does not retry this request when the leader has moved.
        (result,) = admin.delete_records([TopicPartition(topic, partition, before)]).values()
        return result.exception(DEADLINE_SECONDS) or result.result().low_watermark

    wait_for("log start offset after DeleteRecords", delete, before)


def files_containing(directory: Path, value: bytes) -> list[str]:
    """Search every file under a directory that a running broker may be changing."""
    while True:
        try:
            files = [path for path in directory.rglob("*") if path.is_file()]
            return sorted(str(path.relative_to(directory)) for path in files if value in path.read_bytes())
        except FileNotFoundError:
            # The file may have been renamed rather than deleted, so search again.
            continue
