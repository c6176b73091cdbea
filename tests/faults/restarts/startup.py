"""A broker's first moments, its environment and its signals."""

from __future__ import annotations

import contextlib
import re
import signal
import struct
from concurrent.futures import ThreadPoolExecutor

from harness.brokers import BrokerFailed, Ottla
from harness.cluster import Cluster
from harness.table import eventually, expect
from harness.wire import CREATE_TOPICS, METADATA, TOPIC_EXISTS, Wire, string

from .fixture import CLUSTER, DEADLINE_SECONDS, SPARE, Fixture, await_healthy
from .workload import batch_with

UNRESOLVABLE = "x" * 70 + ".invalid"
"""A DNS label has at most 63 characters, so the lookup fails without a query to any name server."""
MISSPELT = ("OTTLA_KAFKA_ADVERTIZE", "OTTLA_ADMIN_PORT_NUMBER", "OTTLA_CLUSTER_SEED", "OTTLA_BROKER_DATADIR")


def create_topics_when_ready(broker: Ottla, broker_id: int) -> None:
    """Neither request gives a replication factor. A refusal is fine if a retry succeeds."""
    broker.start()
    with Wire(broker.bootstrap) as wire:

        def auto_create() -> bool:
            wire.request(METADATA, 4, struct.pack(">i", 1) + string(f"automatic-{broker_id}") + b"\1")
            return wire.partitions(f"automatic-{broker_id}") == 1

        def create() -> bool:
            # Not Wire.create_topic, which waits until this broker leads the topic.
            topic = string(f"explicit-{broker_id}") + struct.pack(">ihii", 1, -1, 0, 0)
            answer = wire.request(CREATE_TOPICS, 4, struct.pack(">i", 1) + topic + struct.pack(">i?", 30_000, False))
            answer.take("ii")
            answer.string()
            return answer.number("h") in (0, TOPIC_EXISTS)

        # Only the first request of a broker is early, so the brokers use different orders.
        for request in (create, auto_create) if broker_id % 2 else (auto_create, create):
            eventually(f"{request.__name__} at broker {broker_id}", request, True, DEADLINE_SECONDS)


def expect_three_replicas(cluster: Cluster) -> None:
    def with_fewer() -> dict[str, list[int]]:
        topics = [f"{kind}-{broker_id}" for kind in ("explicit", "automatic") for broker_id in cluster.ids]
        counts = {topic: [len(part.replicas) for part in cluster.view(topic).parts.values()] for topic in topics}
        return {topic: count for topic, count in counts.items() if count != [3]}

    eventually("topics without three replicas", with_fewer, {}, DEADLINE_SECONDS)


def early_topic(fixture: Fixture) -> None:
    """A race with the registration of the other seeds, so it is repeated."""
    for attempt in range(20 if fixture.full else 4):
        cluster = fixture.cluster(f"attempt-{attempt}")
        with ThreadPoolExecutor(len(cluster.ids)) as pool:
            order = cluster.ids if attempt % 2 else cluster.ids[::-1]
            list(pool.map(create_topics_when_ready, [cluster.brokers[it] for it in order], order))
        await_healthy(cluster)
        expect_three_replicas(cluster)
        cluster.remove()


def unresolved_seed(fixture: Fixture) -> None:
    pool = fixture.cleanup.enter_context(ThreadPoolExecutor(1))
    broker = fixture.broker()
    broker.configure(cluster_seeds=f"{fixture.address(CLUSTER, 1)},{UNRESOLVABLE}:{fixture.port(CLUSTER, 2)}")
    starting = pool.submit(broker.start)

    def logged() -> bool:
        return any(UNRESOLVABLE in line and re.search("not (be )?resolve", line) for line in broker.log().splitlines())

    eventually("a line says that the seed's name does not resolve", logged, True, DEADLINE_SECONDS)
    # The record may yet appear, so the broker keeps waiting.
    expect("the start has ended", starting.done(), False)
    broker.stop()


def service_variables(prefix: str, port: int) -> dict[str, str]:
    """What Kubernetes sets for a Service with a port named kafka, and Docker for a linked container."""
    url = f"tcp://127.0.0.1:{port}"
    variables = {"SERVICE_HOST": "127.0.0.1", "SERVICE_PORT": port, "SERVICE_PORT_KAFKA": port, "PORT": url}
    for name in ("PORT_9644_TCP", "PORT_9092_UDP"):
        variables |= {name: url, f"{name}_ADDR": "127.0.0.1", f"{name}_PORT": port, f"{name}_PROTO": name[-3:].lower()}
    variables |= {"NAME": f"/a/{prefix.lower()}", "ENV_X": "1", "ENV_OTTLA_BROKER_ID": "7"}
    return {f"{prefix}_{name}": str(value) for name, value in variables.items()}


def broker_with(fixture: Fixture, name: str, variables: dict[str, str]) -> Ottla:
    broker = fixture.broker(name)
    broker.prefix = ("env", *(f"{variable}={value}" for variable, value in variables.items()))
    return broker


def expect_serving(broker: Ottla) -> None:
    with Wire(broker.bootstrap) as wire:
        expect("the error code of CreateTopics", wire.create_topic("orders"), 0)
        expect("the error code of Produce", wire.produce("orders", 0, batch_with(b"a record"))[0], 0)


def injected_variables(fixture: Fixture) -> None:
    """Services or links named ottla, ottla-admin and so on, and one named kafka, which is no reason for a hint."""
    variables = {}
    for prefix in ("OTTLA", "OTTLA_ADMIN", "OTTLA_KAFKA", "OTTLA_BROKER", "OTTLA_BROKER_0", "OTTLA_CLUSTER", "KAFKA"):
        variables |= service_variables(prefix, fixture.port(SPARE, 1))
    broker = broker_with(fixture, "injected", variables)
    broker.start()
    expect_serving(broker)
    broker.stop()
    expect("lines about variables", [line for line in broker.log().splitlines() if "KAFKA_" in line], [])


def misspelt_variables(fixture: Fixture) -> None:
    injected = service_variables("OTTLA_ADMIN", fixture.port(SPARE, 1))
    for variable in MISSPELT:
        broker = broker_with(fixture, variable, injected | {variable: "1"})
        with contextlib.suppress(BrokerFailed):
            broker.start()
        expect(f"the exit code with {variable}", broker.exit_code(0), 2)
        blamed = [name for name in (variable, *injected) if re.search(rf"\b{name}\b", broker.log())]
        expect("variables in the error", blamed, [variable])


def kafka_variables(fixture: Fixture) -> None:
    """The environment of a Compose file that was written for Apache Kafka."""
    elsewhere = fixture.address(SPARE, 1)
    variables = {
        "KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://{elsewhere}",
        "KAFKA_LISTENERS": f"PLAINTEXT://{elsewhere}",
        "KAFKA_NODE_ID": "7",
        "KAFKA_PROCESS_ROLES": "broker,controller",
        "KAFKA_SSL_KEYSTORE_PASSWORD": "not-for-the-log",
    }
    broker = broker_with(fixture, "kafka", variables)
    broker.start()
    expect_serving(broker)
    broker.stop()
    hints = [line for line in broker.log().splitlines() if "KAFKA_" in line]
    expect("hints, and whether they name the equivalent", ["OTTLA_KAFKA_ADVERTISE" in it for it in hints], [True])
    expect("the log shows a password", "not-for-the-log" in broker.log(), False)


def sighup(fixture: Fixture) -> None:
    """Once while the broker waits for the other seeds, then twice while it serves."""
    pool = fixture.cleanup.enter_context(ThreadPoolExecutor(1))
    cluster = fixture.cluster()
    broker = cluster.brokers[1]

    def hang_up(count: int) -> None:
        broker.process.send_signal(signal.SIGHUP)

        def logged() -> int:
            expect("the exit code after SIGHUP", broker.process.poll(), None)
            return sum("SIGHUP" in line for line in broker.log().splitlines())

        eventually("lines about SIGHUP", logged, count, DEADLINE_SECONDS)

    starting = pool.submit(broker.start)
    eventually("the broker waits for the seeds", lambda: "waiting" in broker.log(), True, DEADLINE_SECONDS)
    hang_up(1)
    cluster.start(2, 3)
    starting.result()
    hang_up(2)
    hang_up(3)
    await_healthy(cluster)
    broker.stop()
