"""Raw share group requests, which show the acquired ranges and the error code of each acknowledgement."""

from __future__ import annotations

import struct
import time
import uuid
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial

from .routes import Routes
from .table import eventually
from .wire import (
    BATCH_HEADER_BYTES,
    COORDINATORLESS,
    DESCRIBE_CONFIGS,
    INCREMENTAL_ALTER_CONFIGS,
    LEADERLESS,
    METADATA,
    NOT_COORDINATOR,
    SET,
    Batch,
    Reader,
    Wire,
    batches,
    compact,
    string,
    uvarint,
)

SHARE_GROUP_HEARTBEAT, SHARE_FETCH, SHARE_ACKNOWLEDGE, DESCRIBE_SHARE_GROUP_OFFSETS = 76, 78, 79, 90
OTTLA_ACKNOWLEDGE = 20008
RESOURCE_GROUP = 32
ACCEPT, RELEASE, REJECT, RENEW = 1, 2, 3, 4
REQUEST_TIMED_OUT, UNKNOWN_MEMBER_ID, UNSUPPORTED_VERSION, FENCED_MEMBER_EPOCH = 7, 25, 35, 110
INVALID_RECORD_STATE = 121
COORDINATOR_RETRIABLE = (*COORDINATORLESS, NOT_COORDINATOR, REQUEST_TIMED_OUT)
RECORD_LIMIT_MODE = 1
NO_TAGS = NULL = b"\0"
WAIT_SECONDS = 60.0


class Refused(Exception):
    """A response with an error code."""

    def __init__(self, api: str, code: int, message: str) -> None:
        super().__init__(f"{api} returned error {code}: {message}")
        self.code, self.message = code, message


@dataclass(frozen=True)
class Record:
    offset: int
    key: bytes
    value: bytes
    headers: dict[str, str]


@dataclass(frozen=True)
class Acquired:
    partition: int
    record: Record
    delivery_count: int


def array(items: Iterable[bytes]) -> bytes:
    """Encode a compact array."""
    listed = list(items)
    return uvarint(len(listed) + 1) + b"".join(listed)


def elements(response: Reader) -> Iterator[None]:
    """Iterate over a compact array of structures, and skip the tagged fields after each one."""
    for _ in range(response.uvarint() - 1):
        yield
        response.tags()


def check_error(api: str, response: Reader) -> None:
    """Read an error code and its message, and raise if the code is not 0."""
    code, message = response.number("h"), response.compact()
    if code:
        raise Refused(api, code, message)


def records(batch: Batch) -> Iterator[Record]:
    """Decode an uncompressed batch."""
    reader = Reader(batch.raw[BATCH_HEADER_BYTES:])

    def varint() -> int:
        value = reader.uvarint()
        return value >> 1 ^ -(value & 1)

    for _ in range(batch.records):
        _length, _attributes, _timestamp_delta = varint(), reader.number("b"), varint()
        offset = batch.base_offset + varint()
        key, value = reader.bytes(varint()), reader.bytes(varint())
        headers = [(reader.bytes(varint()).decode(), reader.bytes(varint()).decode()) for _ in range(varint())]
        yield Record(offset, key, value, dict(headers))


def read_partition(routes: Routes, topic: str, partition: int) -> list[Record]:
    """Read a whole partition as a plain consumer, again if its leader changes meanwhile."""
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        wire = routes.to(routes.leader(topic, partition, anew=True))
        try:
            return [record for batch in wire.stored(topic, partition) for record in records(batch)]
        except ValueError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def topic_id(wire: Wire, topic: str) -> bytes:
    body = array([bytes(16) + compact(topic) + NO_TAGS]) + struct.pack("??", False, False) + NO_TAGS
    response = wire.request(METADATA, 12, body, tagged=True)
    response.number("i")
    for _ in elements(response):
        _id, _host, _port, _rack = response.number("i"), response.compact(), response.number("i"), response.compact()
    _cluster, _controller, _topics = response.compact(), response.number("i"), response.uvarint()
    code, name = response.number("h"), response.compact()
    if code:
        raise Refused("Metadata", code, name)
    return response.bytes(16)


def alter_group_configs(wire: Wire, group: str, configs: dict[str, str]) -> None:
    entries = b"".join(string(name) + struct.pack(">b", SET) + string(value) for name, value in configs.items())
    resource = struct.pack(">b", RESOURCE_GROUP) + string(group) + struct.pack(">i", len(configs)) + entries
    response = wire.request(INCREMENTAL_ALTER_CONFIGS, 0, struct.pack(">i", 1) + resource + b"\0")
    if code := response.take("iih")[2]:
        raise Refused("IncrementalAlterConfigs", code, response.string())


def group_configs(wire: Wire, group: str, names: Iterable[str]) -> dict[str, str]:
    keys = [string(name) for name in names]
    resource = struct.pack(">b", RESOURCE_GROUP) + string(group) + struct.pack(">i", len(keys)) + b"".join(keys)
    response = wire.request(DESCRIBE_CONFIGS, 1, struct.pack(">i", 1) + resource + b"\0")
    code, message = response.take("iih")[2], response.string()
    if code:
        raise Refused("DescribeConfigs", code, message)
    _type, _group = response.number("b"), response.string()
    configs = {}
    for _ in range(response.number("i")):
        name = response.string()
        configs[name] = response.string()
        _read_only, _source, _sensitive, _synonyms = response.take("?b?i")
    return configs


def configure_group(routes: Routes, group: str, configs: dict[str, str]) -> None:
    """Set group configs, and wait until every bootstrap broker reports them."""
    alter_group_configs(routes.any(), group, configs)
    for address in routes.bootstrap:
        reported = partial(group_configs, routes.to(address), group, configs)
        eventually(f"configs of {group} at {address}", reported, configs, WAIT_SECONDS)


def progress(routes: Routes, group: str) -> dict[int, tuple[int, int]]:
    """Return the start offset and the lag by partition, for a group with one topic. Empty if they are unavailable."""
    wire = routes.to(routes.coordinator(group)[1])
    body = array([compact(group) + NULL + NO_TAGS]) + NO_TAGS
    response = wire.request(DESCRIBE_SHARE_GROUP_OFFSETS, 1, body, tagged=True)
    _throttle, _groups, _group = response.number("i"), response.uvarint(), response.compact()
    found = {}
    for _ in elements(response):
        _topic, _id = response.compact(), response.bytes(16)
        for _ in elements(response):
            partition, start, _epoch, lag, code = response.take("iqiqh")
            response.compact()
            if code == 0:
                found[partition] = start, lag
    code, message = response.number("h"), response.compact()
    if code and code not in COORDINATOR_RETRIABLE:
        raise Refused("DescribeShareGroupOffsets", code, message)
    return found


@dataclass
class Member:
    """A member of a share group that subscribes to one topic."""

    group: str
    topic: str
    id: str = field(default_factory=lambda: uuid.uuid4().hex)
    epoch: int = 0
    partitions: tuple[int, ...] = ()

    def heartbeat(self, coordinator: Wire) -> None:
        """Send one heartbeat, which joins if the epoch is 0 and leaves if it is -1."""
        topics = array([compact(self.topic)]) if self.epoch == 0 else NULL
        body = compact(self.group) + compact(self.id) + struct.pack(">i", self.epoch) + NULL + topics + NO_TAGS
        response = coordinator.request(SHARE_GROUP_HEARTBEAT, 1, body, tagged=True)
        response.number("i")
        check_error("ShareGroupHeartbeat", response)
        response.compact()
        self.epoch, _interval, has_assignment = response.take("iib")
        if has_assignment > 0:
            self.partitions = ()
            for _ in elements(response):
                response.bytes(16)
                self.partitions = response.take(f"{response.uvarint() - 1}i")

    def join(self, routes: Routes) -> Member:
        """Send heartbeats until the member has an assignment."""
        deadline = time.monotonic() + WAIT_SECONDS
        while True:
            try:
                self.heartbeat(routes.to(routes.coordinator(self.group)[1]))
            except Refused as refusal:
                if refusal.code not in COORDINATOR_RETRIABLE:
                    raise
            if self.partitions:
                return self
            if time.monotonic() > deadline:
                raise TimeoutError(f"no assignment in group {self.group} after {WAIT_SECONDS:.0f} s")
            time.sleep(0.1)

    def leave(self, routes: Routes) -> None:
        self.epoch = -1
        self.heartbeat(routes.to(routes.coordinator(self.group)[1]))


class Session:
    """A member's share session with one broker. Closing the connection releases its locks."""

    def __init__(self, wire: Wire, member: Member, topic: bytes, partitions: Iterable[int]) -> None:
        self.wire, self.member, self.topic, self.partitions = wire, member, topic, tuple(partitions)
        self.epoch = 0
        self.errors: dict[int, int] = {}
        """The error codes of the last fetch, by partition."""

    def request(self, api: int, name: str, body: bytes) -> Reader:
        head = compact(self.member.group) + compact(self.member.id) + struct.pack(">i", self.epoch)
        response = self.wire.request(api, 2, head + body + NO_TAGS, tagged=True)
        response.number("i")
        check_error(name, response)
        _lock_timeout = response.number("i")
        self.epoch += 1
        return response

    def fetch(self, max_records: int, max_wait_ms: int = 100) -> list[Acquired]:
        """Acquire at most `max_records` records."""
        limits = struct.pack(">iiiiib?", max_wait_ms, 1, 1 << 20, max_records, max_records, RECORD_LIMIT_MODE, False)
        partitions = array(struct.pack(">i", partition) + array([]) + NO_TAGS for partition in self.partitions)
        topics, forgotten = array([self.topic + partitions + NO_TAGS]), array([])
        response = self.request(SHARE_FETCH, "ShareFetch", limits + topics + forgotten)

        acquired, self.errors = [], {}
        for _ in elements(response):
            response.bytes(16)
            for _ in elements(response):
                partition, code = response.take("ih")
                if code:
                    self.errors[partition] = code
                _message, _ack_code, _ack_message = response.compact(), response.number("h"), response.compact()
                _leader, _ = response.take("ii"), response.tags()
                data = response.bytes(response.uvarint() - 1)
                sent = {record.offset: record for batch in batches(data) for record in records(batch)}
                for _ in elements(response):
                    first, last, count = response.take("qqh")
                    acquired += [Acquired(partition, sent[offset], count) for offset in range(first, last + 1)]
        return acquired

    def acknowledge(self, partition: int, types: dict[int, int]) -> int:
        """Acknowledge offsets, each with its own type, and return the partition's error code."""
        ranges = array(struct.pack(">qq", at, at) + array([bytes([types[at]])]) + NO_TAGS for at in sorted(types))
        topics = array([self.topic + array([struct.pack(">i", partition) + ranges + NO_TAGS]) + NO_TAGS])
        body = struct.pack("?", RENEW in types.values()) + topics
        response = self.request(SHARE_ACKNOWLEDGE, "ShareAcknowledge", body)
        _topics, _id, _partitions = response.uvarint(), response.bytes(16), response.uvarint()
        return response.take("ih")[1]

    def reject(self, held: Acquired, reason: str) -> None:
        """Reject a record with a reason for its dead letter."""
        head = compact(self.member.group) + compact(self.member.id) + self.topic
        deliveries = array([struct.pack(">qh", held.record.offset, held.delivery_count) + NO_TAGS])
        body = head + struct.pack(">ib", held.partition, REJECT) + deliveries + struct.pack(">q", -1) + compact(reason)
        response = self.wire.request(OTTLA_ACKNOWLEDGE, 1, body + NO_TAGS, tagged=True)
        response.number("i")
        check_error("OttlaAcknowledge", response)


def acquire_through(routes: Routes, member: Member, last: int) -> tuple[Session, list[Acquired]]:
    """Acquire records from partition 0 until the one at offset `last` arrives. The caller closes the session's wire."""
    deadline = time.monotonic() + WAIT_SECONDS
    topic = topic_id(routes.any(), member.topic)
    while True:
        session = Session(Wire(routes.leader(member.topic, 0, anew=True)), member, topic, [0])
        acquired: list[Acquired] = []
        while not session.errors and time.monotonic() < deadline:
            acquired += session.fetch(100)
            if any(one.record.offset == last for one in acquired):
                return session, acquired
        session.wire.close()
        if session.errors.get(0) not in LEADERLESS or time.monotonic() > deadline:
            raise AssertionError(f"offset {last} was not delivered: errors {session.errors}, acquired {acquired}")
        time.sleep(0.1)
