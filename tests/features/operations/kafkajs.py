"""Transactions with kafkajs, which never retries EndTxn and expects aborted transactions sorted by first offset."""

from __future__ import annotations

import contextlib
import itertools
import time
from pathlib import Path

from harness import programs
from harness.cluster import Cluster
from harness.routes import Routes
from harness.table import expect
from harness.wire import COORDINATORLESS, Wire, batches
from remote import Caller

from .fixtures import (
    DEADLINE_SECONDS,
    Checks,
    create_topic,
    new_producer,
    ottla,
    read_committed,
    running_cluster,
    send,
    wait_for,
    wait_for_preferred_leaders,
)
from .raw_requests import aborted_first_offsets, commit_transaction, transaction_coordinator

TOPIC = "payments"
CONFIG = {"groups_initial_rebalance_delay_ms": "0"}


def command() -> list[str]:
    node, calls = programs.node_client("calls.mjs")
    return [node, "--no-warnings", str(Path(__file__).with_name("kafkajs.mjs")), calls]


def kafkajs(cluster: Cluster) -> contextlib.closing[Caller]:
    return contextlib.closing(Caller([*command(), cluster.bootstrap]))


def settled_coordinator(cluster: Cluster, transactional_id: str) -> int:
    """The coordinator after the first elections. A broker that led it earlier may reject older connections."""
    transaction_coordinator(cluster.bootstrap, transactional_id)
    wait_for_preferred_leaders(cluster, "__transaction_state")
    return transaction_coordinator(cluster.bootstrap, transactional_id)


def stop_coordinator(cluster: Cluster, transactional_id: str) -> int:
    """Stop the coordinator's broker gracefully, and return its id once another broker has loaded the transaction."""
    old = transaction_coordinator(cluster.bootstrap, transactional_id)
    cluster.brokers[old].stop()

    for number in cluster.others(old):
        address = cluster.brokers[number].bootstrap
        wait_for("the coordinator has moved", lambda at=address: transaction_coordinator(at, transactional_id) != old)
    describe = ("txn", "describe", transactional_id, "--brokers", address)
    wait_for("exit code of txn describe", lambda: ottla(*describe).returncode, 0)
    return old


def commit_across_restart(home: Path) -> None:
    """One producer commits while its former coordinator is down, and another one after that broker is back."""
    partitions = range(3)
    with running_cluster(home, 3, **CONFIG) as cluster, kafkajs(cluster) as client:
        create_topic(cluster, TOPIC, len(partitions))
        # Writing to all leaders opens a connection to the next coordinator before it takes over.
        wait_for("partition leaders", lambda: sorted(cluster.view(TOPIC).leaders().values()), cluster.ids)

        coordinator = settled_coordinator(cluster, "early")
        candidates = (f"late-{number}" for number in itertools.count())
        late = next(name for name in candidates if transaction_coordinator(cluster.bootstrap, name) == coordinator)
        values = []
        for name in ("early", late):
            client.ask("begin", id=name)
            for partition in partitions:
                values.append(f"{name} in {partition}")
                client.ask("send", id=name, topic=TOPIC, partition=partition, value=values[-1])

        stopped = stop_coordinator(cluster, "early")
        client.ask("commit", id="early")

        cluster.start(stopped)
        # kafkajs would also fail against Kafka if the coordinator moved between its FindCoordinator and its EndTxn.
        wait_for("the coordinator has moved back", lambda: transaction_coordinator(cluster.bootstrap, late), stopped)
        describe = ("txn", "describe", late, "--brokers", cluster.bootstrap)
        wait_for("exit code of txn describe", lambda: ottla(*describe).returncode, 0)
        client.ask("commit", id=late)

        expect("consumed values", sorted(client.ask("consume", topic=TOPIC, expected=values)), sorted(values))


def end_txn_on_old_connection(home: Path) -> None:
    """The new coordinator accepts EndTxn on a connection that was opened before it took over."""
    name = "cashier"
    with running_cluster(home, 3) as cluster, Routes(cluster.bootstrap) as connections:
        create_topic(cluster, TOPIC)
        settled_coordinator(cluster, name)
        producer = new_producer(cluster, {"transactional.id": name, "transaction.timeout.ms": 600_000})
        producer.init_transactions(DEADLINE_SECONDS)
        producer.begin_transaction()
        send(producer, TOPIC, [b"paid"])
        (batch,) = batches(connections.to(connections.leader(TOPIC, 0)).fetch(TOPIC, 0, 0)[2])
        epoch = int.from_bytes(batch.raw[51:53], "big")

        # A response proves that the broker has accepted the connection.
        for broker in cluster.brokers.values():
            connections.to(broker.bootstrap).partitions(TOPIC)
        stopped = stop_coordinator(cluster, name)
        new = transaction_coordinator(cluster.brokers[cluster.others(stopped)[0]].bootstrap, name)
        wire = connections.to(cluster.brokers[new].bootstrap)

        deadline = time.monotonic() + DEADLINE_SECONDS
        while (code := commit_transaction(wire, name, batch.producer_id, epoch)) in COORDINATORLESS:
            assert time.monotonic() < deadline, f"EndTxn keeps returning error {code}"
            time.sleep(0.1)
        expect("error code of EndTxn", code, 0)
        wait_for("committed values", lambda: read_committed(cluster, TOPIC), [b"paid"])


def interleaved_aborts(home: Path) -> None:
    """The transaction that began last is aborted first."""
    with running_cluster(home, 1, **CONFIG) as cluster, kafkajs(cluster) as client, Checks() as checks:
        create_topic(cluster, TOPIC)
        transaction_coordinator(cluster.bootstrap, "outer")
        for name in ("outer", "inner", "committed"):
            client.ask("begin", id=name)
            client.ask("send", id=name, topic=TOPIC, partition=0, value=name)

        with Wire(cluster.bootstrap) as wire:
            # Markers are written after EndTxn returns, so wait for each one to fix their order.
            for end, (action, name) in enumerate([("abort", "inner"), ("abort", "outer"), ("commit", "committed")], 4):
                client.ask(action, id=name)
                wait_for("high watermark", lambda: wire.fetch(TOPIC, 0, 0)[1], end)

            with checks.check("Fetch"):
                expect("first offsets of the aborted transactions", aborted_first_offsets(wire, TOPIC), [0, 1])
        with checks.check("kafkajs"):
            expect("consumed values", client.ask("consume", topic=TOPIC, expected=["committed"]), ["committed"])
