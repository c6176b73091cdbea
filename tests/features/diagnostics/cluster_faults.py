"""Faults of a cluster."""

from __future__ import annotations

import contextlib
import shutil
import socket
import socketserver
import threading
from concurrent.futures import ThreadPoolExecutor

from machine import DISK_CHECKS, Machine, Node

from harness import releases
from harness.programs import TESTS as ALL_TESTS
from harness.table import eventually, expect


def other_version(machine: Machine, node: Node, own: bytes, told: bytes) -> str:
    """The address of a port that passes on to a broker, and changes the version in its answers."""

    class Relay(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            with (
                contextlib.suppress(ConnectionError),
                socket.create_connection(("127.0.0.1", node.port)) as broker,
                broker.makefile("rb") as answers,
            ):
                while size := self.rfile.read(4):
                    broker.sendall(size + self.rfile.read(int.from_bytes(size)))
                    size = answers.read(4)
                    self.wfile.write(size + answers.read(int.from_bytes(size)).replace(own, told))

    server = socketserver.ThreadingTCPServer(("127.0.0.1", node.port + 3), Relay)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    machine.after.callback(server.server_close)
    machine.after.callback(server.shutdown)
    return f"127.0.0.1:{node.port + 3}"


def three_brokers(machine: Machine) -> None:
    nodes = [machine.node() for _ in range(3)]
    keys = [{"broker.id": number, "cluster.seeds": [node.seed for node in nodes]} for number in (1, 2, 3)]
    brokers = [machine.broker(node.write(own)) for node, own in zip(nodes, keys, strict=True)]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda broker: broker.start(), brokers))
    first, ask = nodes[0], ("--brokers", nodes[0].address)
    machine.must("topic", "create", "orders", *ask)
    eventually("findings", lambda: machine.doctor(first).checks("note", "warning", "problem"), [], 60)
    expect("skipped", machine.doctor(first).checks("skipped"), sorted(DISK_CHECKS))

    for name, replicas in (("pair", 2), ("single", 1)):
        machine.must("topic", "create", name, "--replication-factor", replicas, *ask)
    found = machine.doctor(first)
    found.names("a topic with two", "replicas", "warning", "offline: pair", "--replication-factor 3")
    found.names("a topic with one among three brokers", "replicas", "warning", "disk fails: single", "--replication-factor 3")

    brokers[2].kill()
    # The partition with one replica may lack its leader before the broker counts as away.
    away = "1 broker is offline"
    eventually(away, lambda: any(away in it["message"] for it in machine.doctor(first).findings), True, 60)
    found = machine.doctor(first).names("a broker is killed", "health", "problem", away, "cluster status")
    expect("problems", found.checks("problem"), ["health"])

    own = machine.must("--version").split()[1]
    older = "0" * (len(own) - 4) + ".0.1"
    relay = other_version(machine, nodes[2], own.encode(), older.encode())
    nodes[2].write(keys[2] | {"kafka.advertise": relay})
    brokers[2].prefix = machine.shim(ahead_seconds=10)
    brokers[2].start()
    eventually("warnings", lambda: machine.doctor(first).checks("warning"), ["clock-skew", "replicas", "versions"], 60)
    found = machine.doctor(first)
    found.names("a relay that tells another one", "versions", "warning", f"{older} on broker 3", "upgrade the older")
    found.names("a broker is 10 s ahead", "clock-skew", "warning", "s ahead of the local clock", "set-ntp")
    found = machine.doctor(first, prefix=machine.shim(ahead_seconds=600))
    found.names("this machine is 10 min ahead", "clock-skew", "problem", "s behind the local clock", "set-ntp")


def two_brokers(machine: Machine) -> None:
    node, other = machine.node(), machine.node()
    found = machine.doctor(node.write({"cluster.seeds": [node.seed, other.seed]}))
    found.names("two seeds", "broker-count", "warning", "two brokers", "a third broker")


def two_brokers_on_one_host(machine: Machine) -> None:
    nodes = [machine.node() for _ in range(3)]
    for number, node in enumerate(nodes, 1):
        advertised = f"localhost:{node.port}" if number == 3 else node.address
        node.write({"broker.id": number, "cluster.seeds": [it.seed for it in nodes], "kafka.advertise": advertised})
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda broker: broker.start(), [machine.broker(node) for node in nodes]))
    eventually("the warning", lambda: "racks" in machine.doctor(nodes[0]).checks("warning"), True, 60)
    machine.doctor(nodes[0]).names("two of three brokers share a host", "racks", "warning", "on 127.0.0.1", "broker.rack")


def released_directory(machine: Machine) -> None:
    node, other = machine.node(), machine.node()
    shutil.copytree(ALL_TESTS / "golden" / "data-5cbd310", node.data)
    broker = machine.broker(node)
    broker.binary = releases.binary("latest")
    broker.start()
    machine.doctor(node).names("the data of the first release", "level", "note", "version is 1", "upgrade --apply")
    broker.stop()
    broker.binary = None
    broker.start()
    machine.doctor(node).has("level", "ok")
    machine.started(other)
    found = machine.doctor(node, "--brokers", other.address)
    found.names("a broker of another cluster", "broker-answers", "problem", "but the data directory belongs to", "--brokers")


TESTS = (three_brokers, two_brokers, two_brokers_on_one_host, released_directory)
