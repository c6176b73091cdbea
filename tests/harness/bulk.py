"""Writes to thousands of partitions with a few raw requests, and checks that the acknowledged records are stored."""

from __future__ import annotations

import struct
import time
from collections.abc import Callable, Collection, Iterable
from itertools import count

from .routes import Routes
from .wire import FETCH, PRODUCE, Wire, batch_of, batches, string

PARTITIONS_PER_REQUEST = 500
RETRY_SECONDS = 0.05
TIMEOUT_SECONDS = 300.0
Request = Callable[[Wire, list[int]], Iterable[int]]
"""Sends one request for some partitions, and returns those for which it succeeded."""


def send_to_leaders(bootstrap: str, topic: str, partitions: Iterable[int], request: Request) -> None:
    """Send a request for each partition to its leader, and retry until it succeeds."""
    left, deadline = set(partitions), time.monotonic() + TIMEOUT_SECONDS
    with Routes(bootstrap, TIMEOUT_SECONDS) as routes:
        while left:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{len(left)} partitions of {topic} are unavailable, such as {min(left)}")
            view = routes.view(topic)
            by_address: dict[str, list[int]] = {}
            for partition, leader in view.targets().items():
                if partition in left and leader in view.brokers:
                    by_address.setdefault(view.brokers[leader], []).append(partition)
            for address, led in by_address.items():
                try:
                    for at in range(0, len(led), PARTITIONS_PER_REQUEST):
                        left.difference_update(request(routes.to(address), led[at : at + PARTITIONS_PER_REQUEST]))
                except OSError:
                    routes.drop(address)
            if left:
                time.sleep(RETRY_SECONDS)


class BulkLedger:
    """Writes single records with acks=all, and remembers the offset of each acknowledged one."""

    def __init__(self) -> None:
        self.acked: dict[tuple[str, int], dict[int, bytes]] = {}
        self.numbers = count()

    def next_value(self) -> bytes:
        return b"record-%012d" % next(self.numbers)

    def note(self, topic: str, partition: int, offset: int, value: bytes) -> None:
        self.acked.setdefault((topic, partition), {})[offset] = value

    def produce(self, wire: Wire, topic: str, partitions: list[int]) -> list[int]:
        """Send one Produce request with a record for each partition; the partitions that acknowledged it."""
        values = {partition: self.next_value() for partition in partitions}
        body = struct.pack(">hhii", -1, -1, 30_000, 1) + string(topic) + struct.pack(">i", len(values))
        for partition, value in values.items():
            batch = batch_of([value], int(time.time() * 1000))
            body += struct.pack(">ii", partition, len(batch)) + batch
        response = wire.request(PRODUCE, 3, body)
        response.number("i")
        response.string()
        acked = []
        for _ in range(response.number("i")):
            partition, code, offset, _ = response.take("ihqq")
            if code == 0:
                self.note(topic, partition, offset, values[partition])
                acked.append(partition)
        return acked

    def write(self, bootstrap: str, topic: str, partitions: Iterable[int]) -> None:
        """Write one record to each partition. A retry may store a second one."""
        send_to_leaders(bootstrap, topic, partitions, lambda wire, led: self.produce(wire, topic, led))

    def count_lost(self, bootstrap: str, wanted: Collection[tuple[str, int]]) -> int:
        """Read these partitions back; the number of acknowledged records that are not at their offsets."""
        lost = 0
        for topic in {topic for topic, _ in wanted}:
            stored = read(bootstrap, topic, [partition for name, partition in wanted if name == topic])
            for partition, found in stored.items():
                acked = self.acked[topic, partition]
                lost += sum(value not in found.get(offset, b"") for offset, value in acked.items())
        return lost


def read(bootstrap: str, topic: str, partitions: list[int]) -> dict[int, dict[int, bytes]]:
    """The batches of each partition by base offset, up to its high watermark."""
    stored: dict[int, dict[int, bytes]] = {partition: {} for partition in partitions}
    positions = dict.fromkeys(partitions, 0)

    def fetch(wire: Wire, led: list[int]) -> list[int]:
        wanted = b"".join(struct.pack(">iqi", partition, positions[partition], 1 << 16) for partition in led)
        body = struct.pack(">iiiibi", -1, 0, 0, 1 << 24, 0, 1) + string(topic) + struct.pack(">i", len(led)) + wanted
        response = wire.request(FETCH, 4, body)
        response.take("ii")
        response.string()
        complete = []
        for _ in range(response.number("i")):
            partition, code, high_watermark, _ = response.take("ihqq")
            response.take(f"{max(response.number('i'), 0) * 2}q")
            for batch in batches(response.bytes(response.number("i"))):
                stored[partition][batch.base_offset] = batch.raw
                positions[partition] = batch.next_offset
            if code == 0 and positions[partition] >= high_watermark:
                complete.append(partition)
        return complete

    send_to_leaders(bootstrap, topic, partitions, fetch)
    return stored
