"""Requests for which client libraries hide the connection, the response field or the producer id."""

from __future__ import annotations

import struct
import time

from gate import Api
from harness.routes import FIND_COORDINATOR, nullable
from harness.wire import CRC_COVERS_FROM, FETCH, Wire, batch_of, crc32c, string
from raw_transactions import COORDINATOR_OF_TRANSACTION, PRODUCER_ID_AT, READ_COMMITTED

from .fixtures import DEADLINE_SECONDS


def now_ms() -> int:
    return int(time.time() * 1000)


def transaction_coordinator(address: str, transactional_id: str) -> int:
    """The coordinator's broker id, once there is one."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    with Wire(address) as wire:
        while True:
            body = string(transactional_id) + struct.pack(">b", COORDINATOR_OF_TRANSACTION)
            response = wire.request(FIND_COORDINATOR, 1, body)
            _, code = response.take("ih")
            nullable(response)
            if code == 0:
                return response.number("i")
            assert time.monotonic() < deadline, f"FindCoordinator returns error {code}"
            time.sleep(0.1)


def init_producer_id(wire: Wire, transactional_id: str) -> int:
    """The error code."""
    return wire.request(Api.InitProducerId, 1, string(transactional_id) + struct.pack(">i", 60_000)).take("ih")[1]


def commit_transaction(wire: Wire, transactional_id: str, producer_id: int, epoch: int) -> int:
    """The error code of an EndTxn of transaction protocol version 1."""
    body = string(transactional_id) + struct.pack(">qh?", producer_id, epoch, True)
    return wire.request(Api.EndTxn, 1, body).take("ih")[1]


def aborted_first_offsets(wire: Wire, topic: str) -> list[int]:
    """The first offsets of the aborted transactions in partition 0, in the order of the Fetch response."""
    limits = struct.pack(">iiiibi", -1, 0, 0, 1 << 20, READ_COMMITTED, 1)
    response = wire.request(FETCH, 4, limits + string(topic) + struct.pack(">iiqi", 1, 0, 0, 1 << 20))
    response.take("ii")
    response.string()
    code = response.take("iihqq")[2]
    assert code == 0, f"Fetch returns error {code}"
    return [response.take("qq")[1] for _ in range(response.number("i"))]


def produce_first_batches(wire: Wire, topic: str, producer_ids: range) -> list[tuple[int, int]]:
    """Write sequence 0 of each producer to partition 0 in one request. Returns the error codes and offsets."""
    batch = bytearray(batch_of([b"v"], now_ms()))
    body = struct.pack(">hhii", -1, -1, 30_000, 1) + string(topic) + struct.pack(">i", len(producer_ids))
    for producer_id in producer_ids:
        struct.pack_into(">qhi", batch, PRODUCER_ID_AT, producer_id, 0, 0)
        struct.pack_into(">I", batch, CRC_COVERS_FROM - 4, crc32c(batch[CRC_COVERS_FROM:]))
        body += struct.pack(">ii", 0, len(batch)) + batch

    response = wire.request(Api.Produce, 3, body)
    response.number("i")
    response.string()
    return [response.take("ihqq")[1:3] for _ in range(response.number("i"))]
