"""Client telemetry (KIP-714): real clients push their metrics through a broker to an OTLP collector."""

from __future__ import annotations

import socket
import subprocess
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from compatibility.clients.gate import Gate
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness import programs
from harness.brokers import Ottla
from harness.table import eventually, expect
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest

from .push import Collector
from .samples import PATIENCE_SECONDS, TOPIC

GET_SUBSCRIPTIONS, PUSH_TELEMETRY = 71, 72
PASSWORD = "a password for this test"
SASL = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
JAAS = f'org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="{PASSWORD}";'
JAVA, LIBRDKAFKA, EXCLUDED = "shop-java", "shop-librdkafka", "workshop-librdkafka"
SOFTWARE = {JAVA: "apache-kafka-java", LIBRDKAFKA: "confluent-kafka-python"}
PREFIX = "org.apache.kafka.producer."
SUBSCRIPTION = ("--name", "shop", "--metrics", PREFIX, "--interval", "500", "--match", "client_id=shop-.*")
FAILS = "failed to push a client's metrics to admin.otlp"


def until(what: str, holds: Callable[[], bool]) -> None:
    eventually(what, holds, True, PATIENCE_SECONDS)


@contextmanager
def collecting(port: int) -> Iterator[Collector]:
    with Collector(port) as collector:
        threading.Thread(target=collector.serve_forever, daemon=True).start()
        try:
            yield collector
        finally:
            collector.shutdown()


def check_pushes(collector: Collector) -> None:
    """Waits for metrics of both subscribed clients, and checks every push until then."""
    names: dict[str, set[str]] = defaultdict(set)

    def have_both_pushed() -> bool:
        while not collector.pushes.empty():
            for pushed in ExportMetricsServiceRequest.FromString(collector.take().body).resource_metrics:
                labels = {label.key: label.value.string_value for label in pushed.resource.attributes}
                if labels["service.name"] == "ottla":
                    continue
                client = labels["client_id"]
                expect(f"{client} is subscribed", client in SOFTWARE, True)
                expect("the software", labels["client_software_name"], SOFTWARE[client])
                expect("the principal", labels["principal"], "User:admin")
                names[client] |= {metric.name for scope in pushed.scope_metrics for metric in scope.metrics}
        return all(f"{PREFIX}connection.creation.total" in names[client] for client in SOFTWARE)

    until("both clients' metrics are at the collector", have_both_pushed)
    expect("unrequested metrics", [name for it in names.values() for name in it if not name.startswith(PREFIX)], [])


class Clients:
    """Two subscribed producers, one that the subscription excludes, and a consumer of their records."""

    def __init__(self, home: Path, bootstrap: str, stack: ExitStack) -> None:
        config = {"bootstrap.servers": bootstrap, "sasl.username": "admin", "sasl.password": PASSWORD, **SASL}
        config["log_level"] = "4"
        admin = AdminClient(config)
        admin.create_topics([NewTopic(TOPIC, 1)])[TOPIC].result()

        file = home / "client.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in (SASL | {"sasl.jaas.config": JAAS}).items()))
        connect = ("--bootstrap-server", bootstrap, "--command-config", str(file))
        subscribe = programs.quick_kafka_tool(programs.Tool.CLIENT_METRICS, *connect, "--alter", *SUBSCRIPTION)
        subprocess.run(subscribe, check=True, timeout=PATIENCE_SECONDS)

        produce = (*connect, "--topic", TOPIC, "--command-property", f"client.id={JAVA}")
        command = programs.quick_kafka_tool(programs.Tool.CONSOLE_PRODUCER, *produce)
        self.java = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, text=True))
        stack.callback(self.java.kill)
        self.producers = {
            name: stack.enter_context(Producer(config | {"client.id": name})) for name in (LIBRDKAFKA, EXCLUDED)
        }
        self.consumer = stack.enter_context(closing(Consumer(config | {"group.id": "reader"})))
        self.consumer.assign([TopicPartition(TOPIC, 0, 0)])

    def round_trip(self, text: str) -> None:
        print(f"{JAVA} {text}", file=self.java.stdin, flush=True)
        for name, producer in self.producers.items():
            producer.produce(TOPIC, f"{name} {text}")
        sent = sorted(f"{name} {text}".encode() for name in (JAVA, *self.producers))
        expect("records", sorted(it.value() for it in self.consumer.consume(len(sent), PATIENCE_SECONDS)), sent)


def subscribed_clients_push_and_outlast_the_collector(home: Path) -> None:
    (home / "password").write_text(PASSWORD)
    broker = Ottla(home / "data", kafka_protocol="SASL_PLAINTEXT", security_admin_password=f"file:{home / 'password'}")
    with ExitStack() as stack:
        stack.callback(broker.remove)
        gate = stack.enter_context(closing(Gate([broker])))
        with collecting(0) as collector:
            port = collector.server_port
            broker.configure(admin_otlp=f"http://127.0.0.1:{port}")
            broker.start()
            clients = Clients(home, gate.bootstrap, stack)
            clients.round_trip("before the outage")
            until("the excluded client has asked", lambda: bool(gate.versions[EXCLUDED, GET_SUBSCRIPTIONS]))
            check_pushes(collector)

        # A port that is bound and does not listen refuses connections.
        with socket.socket() as down:
            down.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            down.bind(("127.0.0.1", port))
            until("the warning is logged", lambda: FAILS in broker.log())
            pushes = {name: gate.versions[name, PUSH_TELEMETRY] for name in SOFTWARE}
            wanted = {name: len(sent) + 3 for name, sent in pushes.items()}
            until("both clients keep pushing", lambda: all(len(pushes[name]) >= wanted[name] for name in SOFTWARE))
            clients.round_trip("during the outage")

        with collecting(port) as collector:
            check_pushes(collector)
        expect("pushes of the excluded client", gate.versions[EXCLUDED, PUSH_TELEMETRY], [])
        expect("warnings", broker.log().count(FAILS), 1)


CHECKS = (subscribed_clients_push_and_outlast_the_collector,)
