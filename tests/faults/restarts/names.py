"""Stands in for DNS. A broker's name is a forwarded port, whose target is chosen when a connection is opened."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Callable

from .fixture import SPARE, Fixture

Resolver = Callable[[int, socket.socket], int]
"""From the broker id in a name, and the caller's connection, to a port."""


def shut_down(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


class Names:
    def __init__(self, fixture: Fixture, broker_ids: list[int], resolve: Resolver) -> None:
        self.resolve = resolve
        self.addresses = {broker_id: fixture.address(SPARE, broker_id) for broker_id in broker_ids}
        self.responses: set[tuple[int, int]] = set()
        """Each broker id in a name, with the ports that have responded under that name."""
        for broker_id in broker_ids:
            listener = fixture.cleanup.enter_context(
                socket.create_server(("127.0.0.1", fixture.port(SPARE, broker_id)))
            )
            fixture.cleanup.callback(shut_down, listener)
            threading.Thread(target=self.accept, args=(broker_id, listener), daemon=True).start()

    def accept(self, broker_id: int, listener: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                caller, _ = listener.accept()
                threading.Thread(target=self.forward, args=(broker_id, caller), daemon=True).start()

    def forward(self, broker_id: int, caller: socket.socket) -> None:
        with caller, contextlib.suppress(OSError):
            port = self.resolve(broker_id, caller)
            with socket.create_connection(("127.0.0.1", port)) as target:
                requests = threading.Thread(target=self.copy, args=(caller, target), daemon=True)
                requests.start()
                if target.recv(1, socket.MSG_PEEK):
                    self.responses.add((broker_id, port))
                self.copy(target, caller)
                requests.join()

    @staticmethod
    def copy(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                sink.sendall(data)
        shut_down(source)
        shut_down(sink)
