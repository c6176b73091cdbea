"""A proxy that makes plaintext clients the admin of a tenant, and searches every response for the neighbor's markers.

As a program, `front.py LABEL LOG OPERATOR PORT...` forwards each port of 127.0.0.1 to that of 127.0.0.2 until its
input, the brokers' logs, ends. With OTTLA_TEST_LEAK=1, one more connection is signed in as the neighbor.
"""

from __future__ import annotations

import os
import re
import socket
import struct
import sys
import threading
from collections import Counter
from contextlib import suppress
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[1]))

from compatibility.clients.gate import forward, frames
from compatibility.tenant.neighbor import LEAKS, Neighbor, User, create_tenant
from harness.brokers import Ottla, free_port
from harness.wire import CREATE_TOPICS, METADATA, Reader, Wire

DESCRIBE_TOPIC_PARTITIONS = 75
INTERNAL_TOPICS = re.compile(rb"__consumer_offsets|__transaction_state")


def exceptions() -> set[str]:
    """Returns those of Kafka's tests that pass only in the default tenant."""
    rows = (line.split("\t") for line in (HERE / "exceptions.tsv").read_text().splitlines() if line[0] != "#")
    return {name for name, _reason in rows}


def report(log: Path) -> bool:
    """Prints the leaks and totals in a log of proxies, and returns whether they fail the run."""
    totals: Counter[str] = Counter()
    for line in log.read_text().splitlines() if log.exists() else []:
        what, count, detail = line.split("\t")
        totals[what] += int(count)
        if what == "leaks":
            print(f"LEAK in {detail}")
    print("as a tenant:", ", ".join(f"{totals[it]} {it}" for it in ("responses", "shared names", "leaks")))
    if missed := totals["missed"]:
        print(f"the neighbor could not take {missed} more names, which were invalid or on a stopped broker")
    if delegated := totals["operator requests"]:
        print(f"the operator sent {delegated} requests, which create or describe internal topics")
    return totals["leaks"] > 0 or totals["responses"] == 0


class Front:
    def __init__(self, label: str, log: Path, operator: str, routes: dict[socket.socket, str]) -> None:
        """Creates both tenants. `routes` has the address of a broker's SASL listener for each listening socket."""
        self.label, self.log, self.operator, self.routes = label, log, operator, routes
        # Together, the scenarios of all clients exceed the default limit.
        self.admin = create_tenant(operator, "acme", "ann", "--partitions", "10000")
        self.neighbor = Neighbor(operator, list(routes.values()))
        self.responses = 0
        for listener, address in routes.items():
            threading.Thread(target=self.accept, args=(listener, address), daemon=True).start()
        if os.environ.get("OTTLA_TEST_LEAK"):
            with self.connect_as(self.neighbor.admin, self.neighbor.addresses[0]) as wire:
                wire.request(METADATA, 1, struct.pack(">i", -1))

    def connect_as(self, user: User | None, address: str) -> Wire:
        """Returns a connection through the proxy that is signed in as another user, or not at all."""
        with socket.create_server(("127.0.0.1", 0)) as listener:
            wire = Wire(f"127.0.0.1:{listener.getsockname()[1]}")
            threading.Thread(target=self.serve, args=(listener.accept()[0], user, address), daemon=True).start()
        return wire

    def accept(self, listener: socket.socket, address: str) -> None:
        with suppress(OSError):
            while True:
                near, _ = listener.accept()
                threading.Thread(target=self.serve, args=(near, self.admin, address), daemon=True).start()

    def serve(self, near: socket.socket, user: User | None, address: str) -> None:
        apis: dict[int, int] = {}

        def response(frame: Reader) -> bool:
            api = apis.pop(frame.take("ii")[1], None)
            self.responses += 1
            if found := next(filter(None, (leak.search(frame.data) for leak in LEAKS)), None):
                around = frame.data[max(found.start() - 60, 0) : found.end() + 60]
                self.note("leaks", 1, f"{self.label}, API {api}: {around!r}")
            return True

        with suppress(OSError), near, user.connect(address) if user else Wire(address) as far:
            far.socket.settimeout(None)
            back = threading.Thread(target=forward, args=(far.socket, near, response), daemon=True)
            back.start()
            with suppress(OSError):
                far.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                for frame in frames(near):
                    _, api, _, correlation = Reader(frame).take("ihhi")
                    apis[correlation] = api
                    if api in (CREATE_TOPICS, DESCRIBE_TOPIC_PARTITIONS) and INTERNAL_TOPICS.search(frame):
                        near.sendall(self.as_operator(frame))
                    else:
                        self.neighbor.imitate(Reader(frame))
                        far.socket.sendall(frame)
            far.socket.shutdown(socket.SHUT_RDWR)
            back.join()

    def as_operator(self, request: bytes) -> bytes:
        """Many of Kafka's tests begin by creating and describing an internal topic, which only the operator has."""
        self.note("operator requests", 1, self.label)
        with Wire(self.operator) as wire:
            wire.socket.sendall(request)
            return next(frames(wire.socket), b"")

    def note(self, what: str, count: int, detail: str = "") -> None:
        with self.log.open("a") as log:
            log.write(f"{what}\t{count}\t{detail}\n")

    def close(self, broker_logs: str) -> None:
        # The broker's last check closes the connection instead of responding. A client would just retry.
        for line in re.findall(".*withheld a response.*", broker_logs):
            self.note("leaks", 1, f"{self.label}: {line}")
        for listener in self.routes:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()
        self.note("responses", self.responses)
        for (kind, name), is_taken in self.neighbor.taken.copy().items():
            self.note("shared names" if is_taken else "missed", 1, f"{self.label}, {kind} {name!r}")


class FrontedOttla:
    """Stands in for `Ottla`. Its address is that of a proxy, whose clients are in the tenant."""

    def __init__(self, log: Path, data_dir: Path, **config: str) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.bootstrap, self.operator = f"127.0.0.1:{self.port}", f"127.0.0.1:{free_port()}"
        self.broker = Ottla(data_dir, kafka_protocol="SASL_PLAINTEXT", kafka_advertise=self.bootstrap, **config)
        self.configure(kafka_listener_operator_listen=self.operator, kafka_listener_operator_protocol="PLAINTEXT")
        self.front_log = log
        self.front: Front | None = None

    def __getattr__(self, name: str) -> object:
        return getattr(self.broker, name)

    def start(self) -> None:
        self.broker.start()
        routes = {self.listener: self.broker.bootstrap}
        self.front = self.front or Front(self.bootstrap, self.front_log, self.operator, routes)

    def remove(self) -> None:
        if self.front:
            self.front.close(self.broker.log())
        self.broker.remove()


def main(label: str, log: str, operator: str, *ports: str) -> None:
    routes = {socket.create_server(("127.0.0.1", int(port))): f"127.0.0.2:{port}" for port in ports}
    front = Front(label, Path(log), operator, routes)
    # A client waits while the neighbor takes a name, and some of Kafka's tests stop a broker for good.
    front.neighbor.patience = 5.0
    print("ready", flush=True)
    front.close(sys.stdin.read())


if __name__ == "__main__":
    main(*sys.argv[1:])
