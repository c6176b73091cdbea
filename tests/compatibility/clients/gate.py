"""A proxy between clients and brokers that stops a client at a chosen request, so that a kill meets a known phase."""

from __future__ import annotations

import socket
import struct
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from enum import IntEnum

from harness.brokers import Ottla
from harness.wire import Reader


class Api(IntEnum):
    Produce = 0
    OffsetFetch = 9
    InitProducerId = 22
    AddPartitionsToTxn = 24
    AddOffsetsToTxn = 25
    EndTxn = 26
    TxnOffsetCommit = 28


@dataclass(frozen=True)
class Phase:
    """A request on its way to the broker or, if `answered`, its answer on the way back."""

    api: Api
    answered: bool = False

    def __str__(self) -> str:
        return f"{'after' if self.answered else 'before'}-{self.api.name}"


@dataclass
class Hold:
    """From the moment at which a client reaches the phase, all its requests and answers wait."""

    client: str
    """What the client's id begins with."""
    phase: Phase
    broker: Ottla | None = None
    """The broker of that request, once the phase is reached."""
    delivers: bool = False
    over: threading.Event = field(default_factory=threading.Event)

    def reached(self) -> bool:
        return self.broker is not None

    def deliver(self) -> None:
        self.delivers = True
        self.over.set()

    def drop(self) -> None:
        """What waits is lost, with its connections."""
        self.over.set()


def frames(source: socket.socket) -> Iterator[bytes]:
    """Whole frames, each with its length, until the connection ends."""
    with source.makefile("rb") as stream:
        while len(head := stream.read(4)) == 4:
            (length,) = struct.unpack(">i", head)
            if len(body := stream.read(length)) < length:
                return
            yield head + body


def forward(source: socket.socket, target: socket.socket, passes: Callable[[Reader], bool]) -> None:
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for frame in frames(source):
            if not passes(Reader(frame)):
                break
            target.sendall(frame)
    for end in (source, target):
        with suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)


class Gate:
    """Has each broker advertise a port of the proxy, from its next start on."""

    def __init__(self, brokers: list[Ottla], patience: float = 0.0) -> None:
        """A new connection waits `patience` seconds for a broker that is down."""
        self.patience = patience
        self.holds: list[Hold] = []
        self.versions: dict[tuple[str, int], list[int]] = defaultdict(list)
        """The version of each request so far, by client id and API."""
        self.listeners = [socket.create_server(("127.0.0.1", 0)) for _ in brokers]
        addresses = [f"127.0.0.1:{listener.getsockname()[1]}" for listener in self.listeners]
        self.bootstrap = ",".join(addresses)
        for broker, listener, address in zip(brokers, self.listeners, addresses, strict=True):
            broker.configure(kafka_advertise=address)
            threading.Thread(target=self.accept, args=(listener, broker), daemon=True).start()

    def close(self) -> None:
        for hold in self.holds:
            hold.drop()
        for listener in self.listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def hold(self, client: str, phase: Phase) -> Hold:
        hold = Hold(client, phase)
        self.holds.append(hold)
        return hold

    def accept(self, listener: socket.socket, broker: Ottla) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(listener.accept()[0], broker), daemon=True).start()

    def connect(self, broker: Ottla) -> socket.socket:
        deadline = time.monotonic() + self.patience
        while time.monotonic() < deadline:
            with suppress(ConnectionError):
                return socket.create_connection(("127.0.0.1", broker.port))
            time.sleep(0.1)
        return socket.create_connection(("127.0.0.1", broker.port))

    def serve(self, near: socket.socket, broker: Ottla) -> None:
        asked: dict[int, tuple[str, int]] = {}

        def request(frame: Reader) -> bool:
            _, api, version, correlation = frame.take("ihhi")
            client = frame.string()
            asked[correlation] = client, api
            self.versions[client, api].append(version)
            return self.passes(broker, client, api, answered=False)

        def answer(frame: Reader) -> bool:
            _, correlation = frame.take("ii")
            return self.passes(broker, *asked.pop(correlation), answered=True)

        with suppress(OSError), near, self.connect(broker) as far:
            back = threading.Thread(target=forward, args=(far, near, answer), daemon=True)
            back.start()
            forward(near, far, request)
            back.join()

    def passes(self, broker: Ottla, client: str, api: int, answered: bool) -> bool:
        """Whether a frame goes on. Waits while its client is held."""
        for hold in self.holds:
            if hold.over.is_set() or not client.startswith(hold.client):
                continue
            if not hold.reached() and (api, answered) == (hold.phase.api, hold.phase.answered):
                hold.broker = broker
            if hold.reached():
                hold.over.wait()
                return hold.delivers
        return True
