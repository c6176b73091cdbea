"""A second tenant, which takes every name that the tested tenant uses, and marks all that it stores."""

from __future__ import annotations

import re
import struct
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import NamedTuple

from harness import access, brokers
from harness.table import expect
from harness.wire import CREATE_TOPICS, METADATA, Reader, Wire, batch_of, compact, string

MARK = "neighbor-mark"
"""The name of the neighbor, and of its admin, client, group member and own resources. Also its records' content."""
MARKED_NUMBER = "7357073570735707"
"""For configs, which take no free text."""
LEAKS = (re.compile(MARK.encode()), re.compile(MARKED_NUMBER.encode()), re.compile(rb"@[a-z0-9-]+\.[0-9a-f]{8}/"))
"""No response to the tested tenant may have a marker, or the prefix of any tenant's stored names."""

OFFSET_COMMIT, FIND_COORDINATOR, JOIN_GROUP, INIT_PRODUCER_ID, ADD_PARTITIONS_TO_TXN = 8, 10, 11, 22, 24
ALTER_CLIENT_QUOTAS, CONSUMER_GROUP_HEARTBEAT, SHARE_GROUP_HEARTBEAT, STREAMS_GROUP_HEARTBEAT = 49, 68, 76, 88
TAGGED_FROM = {
    METADATA: 9,
    CREATE_TOPICS: 5,
    FIND_COORDINATOR: 3,
    INIT_PRODUCER_ID: 2,
    OFFSET_COMMIT: 8,
    JOIN_GROUP: 6,
    CONSUMER_GROUP_HEARTBEAT: 0,
    SHARE_GROUP_HEARTBEAT: 0,
    STREAMS_GROUP_HEARTBEAT: 0,
}
"""The APIs in which a client first uses a name, each with its first version that has tagged fields."""
GROUP, TRANSACTION, TOPIC = "group", "transactional id", "topic"
RETRIABLE = {3, 5, 6, 7, 14, 15, 16, 51}


class User(NamedTuple):
    user: str
    password: str

    def connect(self, address: str) -> Wire:
        wire = Wire(address)
        wire.sign_in(self)
        return wire


def create_tenant(operator: str, name: str, admin: str, *limits: str) -> User:
    command = [brokers.ottla_binary(), "tenant", "create", name, "--admin", admin, *limits, "--brokers", operator]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    expect(f"the exit code of tenant create ({done.stderr})", done.returncode, 0)
    return User(f"{admin}@{name}", done.stdout.strip())


def names_in(request: Reader) -> Iterator[tuple[str, str]]:
    """Yields the kind and the name of each resource that a request introduces."""
    _, api, version, _ = request.take("ihhi")
    if api not in TAGGED_FROM:
        return
    request.string()
    tagged = version >= TAGGED_FROM[api]
    text = request.compact if tagged else request.string
    end_of_struct = request.tags if tagged else lambda: None
    end_of_struct()

    def entries() -> range:
        return range(request.uvarint() - 1 if tagged else request.number("i"))

    if api == METADATA:
        for _ in entries():
            request.bytes(16 if version >= 10 else 0)
            yield TOPIC, text()
            end_of_struct()
    elif api == CREATE_TOPICS:
        # A Metadata request follows for any further topics.
        if entries():
            yield TOPIC, text()
    elif api == FIND_COORDINATOR:
        keys = [text()] if version < 4 else []
        kind = request.number("b") if version else 0
        if kind in (0, 1):
            yield from (((GROUP, TRANSACTION)[kind], key) for key in keys or [text() for _ in entries()])
    else:
        yield TRANSACTION if api == INIT_PRODUCER_ID else GROUP, text()


def one_partition(topic: str) -> bytes:
    return string(topic) + struct.pack(">ii", 1, 0)


def code_of_partition(response: Reader) -> int:
    response.number("i")
    response.string()
    return response.take("iih")[2]


def create_topic(wire: Wire, name: str) -> int:
    config = struct.pack(">ihii", 1, 1, 0, 1) + string("retention.bytes") + string(MARKED_NUMBER)
    body = struct.pack(">i", 1) + string(name) + config + struct.pack(">i?", 5000, False)
    response = wire.request(CREATE_TOPICS, 4, body)
    response.take("ii")
    response.string()
    return response.number("h")


def produce(wire: Wire, topic: str) -> int:
    return wire.produce(topic, 0, batch_of([MARK.encode()], int(time.time() * 1000), MARK.encode()))[0]


def find_coordinator(wire: Wire, kind: str) -> int:
    return wire.request(FIND_COORDINATOR, 1, string(MARK) + bytes([kind == TRANSACTION])).take("ih")[1]


def commit(wire: Wire, group: str, topics: list[str]) -> int:
    offsets = b"".join(one_partition(topic) + struct.pack(">q", 1) + string(MARK) for topic in topics)
    body = string(group) + struct.pack(">i", -1) + string("") + struct.pack(">qi", -1, len(topics)) + offsets
    return code_of_partition(wire.request(OFFSET_COMMIT, 2, body))


def join(wire: Wire, group: str) -> int:
    member = compact(MARK) + struct.pack(">ibbi", 0, 0, 0, 300_000) + b"\2" + compact(MARK) + b"\0\0\1\0"
    return wire.request(CONSUMER_GROUP_HEARTBEAT, 1, compact(group) + member, tagged=True).take("ih")[1]


def begin_transaction(wire: Wire, name: str) -> int:
    _, code, *producer = wire.request(INIT_PRODUCER_ID, 0, string(name) + struct.pack(">i", 60_000)).take("ihqh")
    if code:
        return code
    body = string(name) + struct.pack(">qhi", *producer, 1) + one_partition(MARK)
    response = wire.request(ADD_PARTITIONS_TO_TXN, 0, body)
    response.number("i")
    return code_of_partition(response)


def allow(wire: Wire) -> int:
    access.set_describe(wire, MARK, MARK, allowed=True)
    return 0


def set_quota(wire: Wire) -> int:
    entity = struct.pack(">ii", 1, 1) + string("client-id") + string(MARK)
    quota = struct.pack(">i", 1) + string("producer_byte_rate") + struct.pack(">d??", 1e9, False, False)
    return wire.request(ALTER_CLIENT_QUOTAS, 0, entity + quota).take("iih")[2]


class Neighbor:
    def __init__(self, operator: str, addresses: list[str]) -> None:
        """`addresses` are the SASL listeners of all brokers."""
        self.admin = create_tenant(operator, MARK, MARK)
        self.addresses = addresses
        self.wires: dict[str, Wire] = {}
        self.lock = threading.Lock()
        self.taken: dict[tuple[str, str], bool] = {}
        """False for a name that is invalid, or whose broker the test had stopped."""
        self.kinds = {TOPIC}
        self.topics: list[str] = []
        self.patience = brokers.READY_SECONDS
        done = [self.take(TOPIC, MARK), self.call(allow), self.call(set_quota)]
        expect("the steps that set up the neighbor", done, [True] * len(done))

    def imitate(self, request: Reader) -> None:
        """Takes the request's new names, so that they exist before the broker gets the request."""
        # Some tests send malformed requests.
        with suppress(struct.error, UnicodeDecodeError):
            for key in names_in(request):
                if key[1] and key not in self.taken:
                    with self.lock:
                        if key not in self.taken:
                            self.taken[key] = self.take(*key)

    def take(self, kind: str, name: str) -> bool:
        # The first FindCoordinator creates the internal topic. Many tests create it before they use a group.
        if kind not in self.kinds:
            self.kinds.add(kind)
            self.call(find_coordinator, kind)
            self.take(kind, MARK)
        if kind == TRANSACTION:
            return self.call(begin_transaction, name)
        if kind == GROUP:
            return self.call(commit, name, sorted({*self.topics[-10:], MARK})) and self.call(join, name)
        if not self.call(create_topic, name):
            return False
        self.topics.append(name)
        return self.call(produce, name)

    def call(self, send: Callable[..., int], *arguments: object) -> bool:
        """Tries the brokers in turn until the leader or coordinator responds, and returns whether that succeeded."""
        deadline = time.monotonic() + self.patience
        while time.monotonic() < deadline:
            for address in self.addresses:
                try:
                    if address not in self.wires:
                        self.wires[address] = self.admin.connect(address)
                    if (code := send(self.wires[address], *arguments)) not in RETRIABLE:
                        return code == 0
                except OSError:
                    self.wires.pop(address, None)
            time.sleep(0.01)
        return False
