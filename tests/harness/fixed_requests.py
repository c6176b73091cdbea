"""A producer and a consumer of partitions that share a leader. Unlike real clients, they never batch by timing."""

from __future__ import annotations

import struct
import time

from .wire import FETCH, PRODUCE, Reader, Wire, batch_of, batches, string

INIT_PRODUCER_ID = 22
FETCH_BYTES, FETCH_WAIT_MS = 1 << 20, 5000


def check(api: str, code: int) -> None:
    if code:
        raise RuntimeError(f"{api} failed with error {code}")


def partition_count(response: Reader) -> int:
    """Reads up to the partitions of the response's only topic."""
    if not response.number("i"):
        return 0
    response.string()
    return response.number("i")


class FixedProducer:
    """An idempotent producer with acks=all. Each request has one keyed record for every partition."""

    def __init__(self, wire: Wire, topic: str, partitions: int, record_bytes: int) -> None:
        self.wire, self.topic, self.partitions, self.value = wire, topic, partitions, bytes(record_bytes)
        response = wire.request(INIT_PRODUCER_ID, 1, struct.pack(">hi", -1, 60_000))
        _, code, self.id, self.epoch = response.take("ihqh")
        check("InitProducerId", code)
        self.sequence = 0

    def produce(self) -> None:
        producer = (self.id, self.epoch, self.sequence)
        batch = batch_of([self.value], int(time.time() * 1000), b"%08d" % self.sequence, producer)
        body = struct.pack(">hhii", -1, -1, 30_000, 1) + string(self.topic) + struct.pack(">i", self.partitions)
        body += b"".join(struct.pack(">ii", partition, len(batch)) + batch for partition in range(self.partitions))
        response = self.wire.request(PRODUCE, 7, body)
        for _ in range(partition_count(response)):
            check("Produce", response.take("ihqqq")[1])
        self.sequence += 1


class SessionConsumer:
    """Reads from the end of every partition, with incremental fetches."""

    def __init__(self, wire: Wire, topic: str, partitions: int) -> None:
        self.wire, self.topic = wire, topic
        self.session = self.epoch = 0
        self.changed_offsets: dict[int, int] = {}
        for partition, (code, end) in wire.ends(topic, partitions).items():
            check("ListOffsets", code)
            self.changed_offsets[partition] = end

    def consume(self, records: int) -> int:
        """Waits for this many records, and returns the number of Fetch requests."""
        first_epoch = self.epoch
        while records > 0:
            records -= self.fetch()
        return self.epoch - first_epoch

    def fetch(self) -> int:
        body = struct.pack(">iiiibii", -1, FETCH_WAIT_MS, 1, FETCH_BYTES, 0, self.session, self.epoch)
        body += struct.pack(">i", 1) + string(self.topic) + struct.pack(">i", len(self.changed_offsets))
        body += b"".join(struct.pack(">iqqi", *it, -1, FETCH_BYTES) for it in self.changed_offsets.items())
        response = self.wire.request(FETCH, 7, body + struct.pack(">i", 0))
        _, code, self.session = response.take("ihi")
        check("Fetch", code)
        if not self.session:
            raise RuntimeError("the broker created no fetch session")
        self.epoch += 1

        self.changed_offsets, records = {}, 0
        for _ in range(partition_count(response)):
            partition, code, *_, aborted_transactions = response.take("ihqqqi")
            check("Fetch", code)
            response.bytes(16 * aborted_transactions)
            for batch in batches(response.bytes(response.number("i"))):
                self.changed_offsets[partition] = batch.next_offset
                records += batch.records
        if not records:
            raise RuntimeError(f"no record arrived within {FETCH_WAIT_MS} ms")
        return records
