"""Clients keep running while a proxy moves their address from Kafka to Ottla after the promotion."""

from __future__ import annotations

import socket
import sys
import threading
from collections import Counter
from contextlib import closing, suppress
from pathlib import Path

from confluent_kafka import Producer
from harness import programs
from harness.routes import Routes
from harness.table import expect

from .clusters import JAVA, KAFKA_PROXIED, PARTITIONS, PROXY, SECONDS, Clusters, Endpoint
from .records import expect_same, read

JAVA_RELAYS = ("java-assign", "java-classic", "java-consumer")
LIBRDKAFKA_RELAYS = ("librdkafka-assign", "librdkafka-classic", "librdkafka-consumer")
PYTHON_RELAYS = (*LIBRDKAFKA_RELAYS, "kafka-python-assign", "kafka-python-classic")
RELAYS = (*JAVA_RELAYS, *PYTHON_RELAYS)
RECORDS_PER_STEP = 60


def disconnect(*sockets: socket.socket) -> None:
    for it in sockets:
        with suppress(OSError):
            it.shutdown(socket.SHUT_RDWR)


def forward(reader: socket.socket, writer: socket.socket) -> None:
    with suppress(OSError):
        while data := reader.recv(1 << 16):
            writer.sendall(data)
    disconnect(reader, writer)


class Proxy:
    """Forwards one loopback port to another."""

    def __init__(self, port: int, target: int) -> None:
        self.listener, self.target = socket.create_server(("127.0.0.1", port)), target
        self.clients: list[socket.socket] = []
        self.lock = threading.Lock()
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self.listener.accept()
                with self.lock:
                    broker = socket.create_connection(("127.0.0.1", self.target))
                    self.clients.append(client)
                for ends in ((client, broker), (broker, client)):
                    ends[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=forward, args=ends, daemon=True).start()

    def move(self, target: int) -> None:
        with self.lock:
            self.target = target
            disconnect(*self.clients)

    def close(self) -> None:
        disconnect(self.listener, *self.clients)
        self.listener.close()


def epochs(cluster: Endpoint) -> list[int]:
    with Routes(cluster.plaintext, SECONDS) as routes:
        return [it.epoch for it in routes.view("in").parts.values()]


def relay_step(clusters: Clusters, cluster: Endpoint, step: str) -> list[str]:
    """Writes more input, waits until every relay has committed it, and returns it."""
    lines = [f"{step}-{number}" for number in range(RECORDS_PER_STEP)]
    producer = Producer(cluster.librdkafka() | {"enable.idempotence": True})
    for number, line in enumerate(lines):
        producer.produce("in", line, partition=number % PARTITIONS)
    expect("unsent records", producer.flush(SECONDS), 0)
    ends = cluster.offsets("in")

    def lagging() -> dict[str, list[int]]:
        return {name: offsets for name in RELAYS if (offsets := cluster.committed(name, "in")) != ends}

    clusters.until(f"relays that have not committed {ends}", lagging, {})
    return lines


def run(clusters: Clusters) -> None:
    source, target, here = clusters.source, clusters.target, Path(__file__).parent
    clusters.create_topics("in", *RELAYS)
    # Clients ignore a leader whose epoch is below one that they have seen, and a new Ottla partition has epoch 1.
    clusters.kafka.kill()
    clusters.kafka.start()
    clusters.until("Kafka's leader epoch is above 1", lambda: max(epochs(source), default=0) > 1)
    clusters.create_link()

    proxies = {}
    for broker in clusters.kafka_ids:
        proxy = Proxy(clusters.port + PROXY + broker, clusters.port + KAFKA_PROXIED + broker)
        proxies[broker] = clusters.stack.enter_context(closing(proxy))
    address = clusters.addresses(PROXY, *proxies)
    java = (*JAVA, "-cp", programs.kafka_tools(), here / "Relay.java")
    outputs = [
        clusters.start_application("java", *java, address, *JAVA_RELAYS),
        clusters.start_application("python", sys.executable, here / "relay.py", address, *PYTHON_RELAYS),
    ]
    before = relay_step(clusters, source, "before")
    clusters.wait_mirroring("in", *RELAYS)
    clusters.promote("--live-consumers")
    clusters.passed(f"promoted with running clients; leader epochs go from {epochs(source)} to {epochs(target)}")

    for broker, proxy in proxies.items():
        proxy.move(clusters.ottla.brokers[broker].port)
    clusters.kafka.kill()
    during = relay_step(clusters, target, "during")
    after = relay_step(clusters, target, "after")

    reports = [line.split() for output in outputs for line in output.read_text().splitlines()]
    for name, records in read(target, *RELAYS).items():
        stored = sorted(it.value.decode() for it in records)
        expect_same(f"acknowledged records of {name}", stored, sorted(value for it, value in reports if it == name))
        expect_same(f"distinct records of {name}", sorted(set(stored)), sorted(before + during + after))
        repeated = {value for value, count in Counter(stored).items() if count > 1}
        # A member cannot commit until it has rejoined.
        allowed = set() if name.endswith("-assign") else set(during)
        expect(f"records that {name} has repeated", repeated - allowed, set())
        clusters.passed(f"{name} continues and commits; it has processed {len(repeated)} records twice")
