"""Upgrades and rollbacks. Without --old, the binary under test also plays the previous release."""

from __future__ import annotations

import contextlib
import socket
import tomllib
from pathlib import Path

from harness.brokers import BrokerFailed, Ottla
from harness.table import eventually, expect
from harness.wire import LATEST, Wire

from .can_stop import can_stop
from .fixture import ADMIN, CLUSTER, DEADLINE_SECONDS, KAFKA, Fixture, await_healthy, expect_exit
from .workload import Workload, batch_with, contains

TOPIC = "orders"


def rolling_upgrade(fixture: Fixture) -> None:
    """Old, new, old and new again under load. Only can-stop sets the pace."""
    cluster = fixture.cluster()
    for broker in cluster.brokers.values():
        broker.binary = fixture.old
    cluster.start()
    workload = Workload(fixture, cluster.bootstrap)

    missed: tuple[Ottla, bytes] | None = None
    for binary in (None, fixture.old, None):
        for broker_id, broker in cluster.brokers.items():
            expect_exit(can_stop(cluster, broker_id, "--wait"), 0)
            if missed:
                expect("the previous broker has caught up", contains(missed[0].data_dir, missed[1]), True)
            broker.stop()
            missed = broker, workload.write_marker()
            workload.await_progress()
            broker.binary = binary
            broker.start()
    await_healthy(cluster)
    workload.verify()


def format_version(broker: Ottla) -> int:
    """A release refuses a data directory whose number it does not know."""
    return tomllib.loads((broker.data_dir / "identity.toml").read_text())["format_version"]


def start_with(broker: Ottla, binary: Path | None) -> None:
    broker.binary = binary
    broker.start()


def append(broker: Ottla, offset: int) -> None:
    """Writes a record, which must follow `offset` earlier ones."""
    with Wire(broker.bootstrap) as wire:
        eventually("CreateTopics", lambda: wire.create_topic(TOPIC), 0, DEADLINE_SECONDS)
        expect("the end offset", wire.offset(TOPIC, 0, LATEST), offset)
        expect("the batches that are read back", len(list(wire.stored(TOPIC, 0))), offset)
        expect("Produce", wire.produce(TOPIC, 0, batch_with(b"a record")), (0, offset))


def fail_to_start(broker: Ottla, taken_port: int) -> None:
    with socket.create_server(("127.0.0.1", taken_port)), contextlib.suppress(BrokerFailed):
        start_with(broker, None)
    expect("the exit code of a start on a taken port", broker.exit_code(0), 1)


def failed_start_after_a_clean_stop(fixture: Fixture) -> None:
    broker = fixture.broker()
    start_with(broker, fixture.old)
    append(broker, 0)
    for offset, (name, kind) in enumerate({"Kafka": KAFKA, "cluster": CLUSTER, "admin": ADMIN}.items(), 1):
        broker.stop()
        before = format_version(broker)
        fail_to_start(broker, fixture.port(kind, 1))
        after = format_version(broker)
        start_with(broker, fixture.old)
        expect(f"the format after a start with the {name} port taken", after, before)
        append(broker, offset)


def failed_start_after_a_crash(fixture: Fixture) -> None:
    """The write-ahead log holds acknowledged records. A failed start must not let an older release skip them."""
    broker = fixture.broker()
    start_with(broker, fixture.old)
    append(broker, 0)
    broker.stop()
    for offset, kind in zip((1, 3, 5), (KAFKA, CLUSTER, ADMIN), strict=True):
        start_with(broker, None)
        append(broker, offset)
        broker.kill()
        fail_to_start(broker, fixture.port(kind, 1))
        start_with(broker, fixture.old)
        append(broker, offset + 1)
        broker.stop()
