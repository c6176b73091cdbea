"""The cluster that the scenarios share."""

from __future__ import annotations

import argparse
import functools
import re
import signal
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition
from harness.cluster import Cluster
from harness.routes import Routes
from harness.table import eventually, expect
from harness.wire import LATEST
from rest import PATIENCE_SECONDS, Rest

wait_for = functools.partial(eventually, seconds=PATIENCE_SECONDS)


def concurrently[T](run: Callable[[Any], T], items: Iterable[Any]) -> list[T]:
    with ThreadPoolExecutor(16) as pool:
        return list(pool.map(run, items))


class EmptyPage(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b"<!doctype html><title>Shop</title><body>")

    def log_message(self, *_: object) -> None:
        pass


def serve_site(stack: ExitStack) -> str:
    """Serves a web site with an empty page, and returns its origin."""
    server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), EmptyPage))
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    stack.callback(server.shutdown)
    return f"http://127.0.0.1:{server.server_port}"


class Testbed:
    """Three brokers, and two web sites of which the gateways allow one. The stack ends them all."""

    def __init__(self, home: Path, options: argparse.Namespace, stack: ExitStack) -> None:
        self.home, self.options = home, options
        self.listed_origin, self.other_origin = serve_site(stack), serve_site(stack)
        self.cluster = Cluster(home, port=options.port, gateway_origins=self.listed_origin)
        self.brokers, self.bootstrap = self.cluster.brokers, self.cluster.bootstrap
        self.cluster.fix_http_ports()
        stack.callback(self.cluster.remove)
        self.cluster.start()
        self.heal()

    def registry(self, broker: int, timeout: float = PATIENCE_SECONDS) -> Rest:
        return Rest(self.brokers[broker].registry, timeout)

    def controller(self) -> int:
        """Waits until the controller has a leader, and returns it."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while time.monotonic() < deadline:
            with Routes(self.bootstrap, PATIENCE_SECONDS) as routes:
                if (leader := routes.cluster()[1]) in self.brokers:
                    return leader
            time.sleep(0.05)
        raise TimeoutError("the controller has no leader")

    def heal(self) -> None:
        """Starts the brokers that are down, and waits until every registry responds."""
        codes = {number: broker.exit_code(0) for number, broker in self.brokers.items()}
        expect("exit codes of brokers that crashed", set(codes.values()) - {None, 0, -signal.SIGKILL}, set())
        if stopped := [number for number, code in codes.items() if code is not None]:
            self.cluster.start(*stopped)
        for number in self.brokers:
            with self.registry(number) as registry:
                wait_for(f"the registry of broker {number}", lambda: registry.request("GET", "/config")[0], 200)

    def create_topic(self, topic: str, partitions: int = 1, **configs: str) -> None:
        with Routes(self.bootstrap, PATIENCE_SECONDS) as routes:
            routes.create_topic(topic, partitions, **configs)
        self.cluster.wait_led(topic, partitions)

    def producer(self) -> Producer:
        return Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True, "log_level": 2})

    def produce(self, records: Iterable[dict[str, Any]]) -> None:
        """Produces records, given as arguments of `Producer.produce`."""
        producer, errors = self.producer(), []
        for record in records:
            producer.produce(**record, on_delivery=lambda error, _: errors.append(error))
        expect("records that were not sent", producer.flush(PATIENCE_SECONDS), 0)
        for error in filter(None, errors):
            raise KafkaException(error)

    def end_offset(self, topic: str, partition: int = 0) -> int:
        with Routes(self.bootstrap, PATIENCE_SECONDS) as routes:
            return routes.offset(topic, partition, LATEST)

    def consume(self, *topics: str, partitions: int = 1) -> list[Message]:
        """All records of the topics, as a Kafka consumer sees them."""
        assigned = [TopicPartition(topic, partition, 0) for topic in topics for partition in range(partitions)]
        count = sum(self.end_offset(it.topic, it.partition) for it in assigned)
        config = {"bootstrap.servers": self.bootstrap, "group.id": "unused", "enable.auto.commit": False}
        with closing(Consumer(config | {"log_level": 2, "fetch.wait.max.ms": 50})) as consumer:
            consumer.assign(assigned)
            messages = consumer.consume(count, PATIENCE_SECONDS)
        expect(f"errors reading {topics}", [it.error() for it in messages if it.error()], [])
        expect(f"records read from {topics}", len(messages), count)
        return messages

    def stop(self) -> None:
        for broker in self.brokers.values():
            broker.stop()
            expect("panics and errors in a broker's log", re.findall(r".*(?:panicked| ERROR ).*", broker.log()), [])
