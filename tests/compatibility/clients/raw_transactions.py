"""Transactions V1 by raw requests to a single broker, for what no client does on purpose."""

from __future__ import annotations

import struct

from gate import Api
from harness.routes import FIND_COORDINATOR
from harness.table import eventually, expect
from harness.wire import CRC_COVERS_FROM, LATEST, LIST_OFFSETS, RETRY_SECONDS, Wire, batch_of, crc32c, string

COORDINATOR_OF_TRANSACTION, READ_COMMITTED, TRANSACTIONAL = 1, 1, 0x10
PRODUCER_ID_AT = 43
TIMEOUT_MS = 900_000


def last_stable(wire: Wire, topic: str, partition: int) -> int:
    body = struct.pack(">ibi", -1, READ_COMMITTED, 1) + string(topic) + struct.pack(">iiq", 1, partition, LATEST)
    answer = wire.request(LIST_OFFSETS, 2, body)
    answer.take("ii")
    answer.string()
    _, _, code, _, offset = answer.take("iihqq")
    expect("ListOffsets", code, 0)
    return offset


class RawProducer:
    """Writes to partition 0 of one topic."""

    def __init__(self, wire: Wire, transactional_id: str, topic: str) -> None:
        self.wire, self.name, self.topic = wire, string(transactional_id), string(topic)
        self.id, self.epoch, self.sequence = -1, -1, 0
        eventually("InitProducerId", self.init, 0, RETRY_SECONDS)

    def init(self) -> int:
        self.wire.request(FIND_COORDINATOR, 1, self.name + struct.pack(">b", COORDINATOR_OF_TRANSACTION))
        answer = self.wire.request(Api.InitProducerId, 1, self.name + struct.pack(">i", TIMEOUT_MS))
        _, code, self.id, self.epoch = answer.take("ihqh")
        return code

    def add_partition(self) -> None:
        body = self.name + struct.pack(">qhi", self.id, self.epoch, 1) + self.topic + struct.pack(">ii", 1, 0)
        answer = self.wire.request(Api.AddPartitionsToTxn, 1, body)
        answer.take("ii")
        answer.string()
        expect("AddPartitionsToTxn", answer.take("iih")[2], 0)

    def send(self, value: str, timestamp: int) -> int:
        """The record's offset."""
        batch = bytearray(batch_of([value.encode()], timestamp))
        struct.pack_into(">h", batch, CRC_COVERS_FROM, TRANSACTIONAL)
        struct.pack_into(">qhi", batch, PRODUCER_ID_AT, self.id, self.epoch, self.sequence)
        struct.pack_into(">I", batch, CRC_COVERS_FROM - 4, crc32c(batch[CRC_COVERS_FROM:]))
        head = self.name + struct.pack(">hii", -1, 30_000, 1) + self.topic + struct.pack(">iii", 1, 0, len(batch))
        answer = self.wire.request(Api.Produce, 3, head + batch)
        answer.number("i")
        answer.string()
        _, _, code, offset = answer.take("iihq")
        expect("Produce", code, 0)
        self.sequence += 1
        return offset

    def commit(self) -> None:
        answer = self.wire.request(Api.EndTxn, 1, self.name + struct.pack(">qh?", self.id, self.epoch, True))
        expect("EndTxn", answer.take("ih")[1], 0)
