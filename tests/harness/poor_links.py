"""A variant of the proxy between brokers that impairs links instead of cutting them."""

from __future__ import annotations

import asyncio
import contextlib
import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

from . import programs
from .cluster import Cluster
from .proxy import PIECE, Caller, Forwarder, Link, Links

SLOW, UNDIALABLE, ONE_WAY, SMALL_PACKETS = FAULTS = ("slow-links", "undialable", "one-way", "small-packets")
ROUND_TRIP_SECONDS = 0.4
PACKET_BYTES_MAX = 1400
QUEUED_PIECES_MAX = 4096


class PoorForwarder(Forwarder):
    """`cut` holds the impaired links. As with TCP, data that cannot pass also blocks the data behind it."""

    def __init__(self, ways: dict[int, Link], fault: str, round_trip_seconds: float) -> None:
        super().__init__(ways)
        self.fault, self.round_trip_seconds = fault, round_trip_seconds

    def find(self, caller: Caller) -> None:
        # A lookup fails if the broker closes a file meanwhile, and that connection would escape the fault.
        for _ in range(3):
            super().find(caller)

    async def wait_open(self, links: Callable[[], set[Link]]) -> None:
        """Only a one-way link blocks the handshakes of both sides."""
        if self.fault == ONE_WAY:
            await super().wait_open(links)

    async def pump(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, links: Callable[[], set[Link]]
    ) -> None:
        is_response = writer.get_extra_info("sockname")[1] in (port for port, _ in self.ways.values())
        queue: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(QUEUED_PIECES_MAX)

        async def receive() -> None:
            with contextlib.suppress(OSError):
                while piece := await reader.read(PIECE):
                    await queue.put((time.monotonic(), piece))
            await queue.put((time.monotonic(), b""))

        def affected() -> set[Link]:
            is_reversed = self.fault == UNDIALABLE and is_response
            return {(to, source) for source, to in links()} if is_reversed else links()

        receiver = asyncio.create_task(receive())
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while True:
                received_at, piece = await queue.get()
                if affected() & self.cut:
                    if self.fault == SLOW:
                        await asyncio.sleep(received_at + self.round_trip_seconds / 2 - time.monotonic())
                    elif self.fault != SMALL_PACKETS or len(piece) > PACKET_BYTES_MAX:
                        await super().wait_open(affected)
                if not piece:
                    break
                writer.write(piece)
                await writer.drain()
        receiver.cancel()


class PoorLinks(Links):
    """The handle of a proxy that can cause one of `FAULTS`."""

    def __init__(self, ways: dict[int, Link], fault: str, round_trip_seconds: float = ROUND_TRIP_SECONDS) -> None:
        command = [sys.executable, "-m", __name__, json.dumps(ways), fault, str(round_trip_seconds)]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=programs.TESTS
        )
        self.fault, self.pids, self.cut = fault, {}, []
        self.answer("ready")

    @classmethod
    def between(cls, cluster: Cluster, fault: str) -> PoorLinks:
        """Puts the proxy between brokers that have not started yet."""
        ways = {number: (cluster.port + 200 + number, cluster.port + 100 + number) for number in cluster.ids}
        seeds = ",".join(f"127.0.0.1:{port}" for port, _ in ways.values())
        for number, broker in cluster.brokers.items():
            broker.configure(cluster_advertise=f"127.0.0.1:{ways[number][0]}", cluster_seeds=seeds)
        return cls(ways, fault)

    @contextlib.contextmanager
    def impair(self, victim: int, pids: dict[int, int]) -> Iterator[None]:
        """Impairs the links between one broker and all others. Over one-way links, it sends but receives nothing."""
        incoming = [(other, victim) for other in pids if other != victim]
        outgoing = [(victim, other) for other, _ in incoming]
        self.know(pids)
        self.cut_off(incoming if self.fault in (UNDIALABLE, ONE_WAY) else incoming + outgoing)
        try:
            yield
        finally:
            self.cut_off([])


@contextlib.contextmanager
def distance(ways: dict[int, Link], round_trip_seconds: float) -> Iterator[None]:
    """Delays what any client exchanges with these brokers. `ways` has the proxy's port and the broker's for each."""
    proxy = PoorLinks(ways, SLOW, round_trip_seconds)
    try:
        # A caller that is no broker has the number 0.
        proxy.cut_off([link for broker in ways for link in ((0, broker), (broker, 0))])
        yield
    finally:
        proxy.remove()


if __name__ == "__main__":
    given = {int(broker): (way[0], way[1]) for broker, way in json.loads(sys.argv[1]).items()}
    asyncio.run(PoorForwarder(given, sys.argv[2], float(sys.argv[3])).run())
