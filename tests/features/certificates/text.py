"""Text that must not reach the operator's terminal: control characters in ids, and misplaced passwords."""

from __future__ import annotations

import json
import struct
import time
import unicodedata
from functools import partial
from pathlib import Path

import secret_names
from cases import DEADLINE, check, check_all
from confluent_kafka import Consumer
from harness.routes import FIND_COORDINATOR
from harness.table import Result, eventually, expect
from harness.wire import Reader, Wire, string
from node import Node
from raw_transactions import RawProducer

JOIN_GROUP, SYNC_GROUP, OFFSET_COMMIT = 11, 14, 8
TOPIC = "orders"
SESSION_MS = 600_000


def hostile(marker: str) -> str:
    """An id that erases a line, sets the window title, and starts a line of its own. U+009B is a one-character CSI."""
    return f"{marker}\x1b[2K\x1b]0;title\x07\x9b1m\x08\x7f\r\nforged"


GROUP, IDLE_GROUP, NEW_GROUP, ABSENT = map(hostile, ("groupid", "idleid", "newid", "absentid"))
CLIENT, TRANSACTION, USER = map(hostile, ("clientid", "txnid", "userid"))


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def one(item: bytes) -> bytes:
    """An array with one item."""
    return struct.pack(">i", 1) + item


class Member(Wire):
    """A connection whose client id is hostile, too."""

    def call(self, api: int, version: int, body: bytes) -> Reader:
        self.socket.sendall(sized(struct.pack(">hhi", api, version, 0) + string(CLIENT) + body))
        return Reader(self.exactly(struct.unpack(">i", self.exactly(4))[0])[4:])

    def commit(self, group: str) -> int:
        """Commit an offset without joining; the error code."""
        self.call(FIND_COORDINATOR, 0, string(group))
        offsets = one(string(TOPIC) + one(struct.pack(">iq", 0, 0) + string(hostile("metadata"))))
        head = string(group) + struct.pack(">i", -1) + string("") + struct.pack(">q", -1)
        return struct.unpack(">h", self.call(OFFSET_COMMIT, 2, head + offsets).data[-2:])[0]

    def join(self, group: str, protocol_type: str) -> None:
        """Become the only member of a classic group. Every string that a member chooses is hostile."""
        eventually("OffsetCommit", partial(self.commit, group), 0, DEADLINE)
        instance, topic, no_user_data = string(hostile("instanceid")), string(hostile("topicname")), sized(b"")
        protocols = one(string(hostile("assignor")) + sized(b"\0\0" + one(topic) + no_user_data))
        head = string(group) + struct.pack(">ii", SESSION_MS, SESSION_MS) + string("") + instance
        response = self.call(JOIN_GROUP, 5, head + string(protocol_type) + protocols)
        _, code, generation = response.take("ihi")
        expect("JoinGroup", code, 0)
        _protocol, _leader, member = response.string(), response.string(), string(response.string())

        assignment = sized(b"\0\0" + one(topic + one(struct.pack(">i", 0))) + no_user_data)
        body = string(group) + struct.pack(">i", generation) + member + instance + one(member + assignment)
        expect("SyncGroup", self.call(SYNC_GROUP, 3, body).take("ih")[1], 0)


def join_with_the_consumer_protocol(node: Node) -> Consumer:
    ids = {"group.id": NEW_GROUP, "client.id": CLIENT, "group.instance.id": hostile("instanceid")}
    settings = {"bootstrap.servers": node.bootstrap, "group.protocol": "consumer", "client.rack": hostile("rack")}
    consumer = Consumer(ids | settings | {"log_level": 0})
    consumer.subscribe([TOPIC])

    def is_assigned() -> bool:
        consumer.poll(0.05)
        return bool(consumer.assignment())

    eventually("the consumer has an assignment", is_assigned, True, DEADLINE)
    return consumer


def expect_escaped(node: Node, command: list[str], *markers: str) -> None:
    """The output, be it a table or an error, shows the markers and no control character of an id."""
    text = node.cli(*command).text
    controls = sorted({it for it in text if unicodedata.category(it) == "Cc"} - {"\n"})
    assert not controls, f"the output has {controls}: {text}"
    assert not any(line.lstrip().startswith("forged") for line in text.split("\n")), f"an id starts a line: {text}"
    assert "panicked" not in text and "Usage:" not in text, f"the command did not run: {text}"
    assert all(marker in text for marker in markers), f"the output lacks one of {markers}: {text}"


def json_keeps_ids_exact(node: Node) -> None:
    listed = json.loads(node.cli("group", "list", "--format", "json").succeeded())
    assert json.dumps(GROUP) in json.dumps(listed), f"the id is changed: {listed}"


def commands(password_file: Path) -> list[tuple[list[str], tuple[str, ...]]]:
    """Each with the markers that its output must have. Those that change something come after those that read it."""
    acl = ["--principal", "ann", "--group", GROUP, "--transactional-id", TRANSACTION, "--operation", "describe"]
    return [
        (["group", "list"], ("groupid", "idleid", "newid")),
        (["group", "members", GROUP], ("clientid",)),
        (["group", "members", NEW_GROUP], ("clientid",)),
        (["group", "members", IDLE_GROUP], ()),
        (["group", "members", "other-type"], ("clientid",)),
        (["group", "describe", GROUP], ("groupid", "clientid")),
        (["group", "describe", NEW_GROUP], ("newid", "clientid")),
        (["group", "describe", "other-type"], ("clientid",)),
        (["group", "describe", ABSENT], ("absentid",)),
        (["group", "lag", NEW_GROUP], (TOPIC,)),
        (["group", "reset", GROUP, "--topic", TOPIC, "--to", "start", "--apply"], ("groupid",)),
        (["group", "reset", IDLE_GROUP, "--topic", TOPIC, "--to", "start", "--apply"], (TOPIC,)),
        (["group", "delete", GROUP], ("groupid",)),
        (["group", "delete", IDLE_GROUP], ()),
        (["topic", "describe", TOPIC], (TOPIC,)),
        (["txn", "list"], ("txnid",)),
        (["txn", "describe", TRANSACTION], ("txnid",)),
        (["txn", "describe", ABSENT], ("absentid",)),
        (["txn", "abort", TRANSACTION], ("txnid",)),
        (["quota", "set", "--client-id", CLIENT, "--producer-byte-rate", "1000000"], ("clientid",)),
        (["quota", "list"], ()),
        (["quota", "delete", "--client-id", CLIENT], ()),
        (["acl", "allow", *acl], ("groupid", "txnid")),
        (["acl", "list"], ()),
        (["acl", "why", *acl], ("groupid", "txnid")),
        (["acl", "delete", *acl], ()),
        (["user", "set", USER, "--new-password-file", str(password_file)], ()),
        (["user", "list"], ()),
        (["user", "delete", USER], ()),
    ]


def ids(home: Path) -> list[Result]:
    (home / "password").write_text("a-password")
    # A super user turns the authorizer on, which the `acl` commands need.
    node = Node(home, groups={"initial_rebalance_delay_ms": 0}, security={"super_users": ["User:ANONYMOUS"]})
    with node, Member(node.bootstrap) as member:
        expect("CreateTopics", member.create_topic(TOPIC), 0)
        member.join(GROUP, "consumer")
        member.join("other-type", hostile("protocoltype"))
        eventually("OffsetCommit", partial(member.commit, IDLE_GROUP), 0, DEADLINE)
        producer = RawProducer(member, TRANSACTION, TOPIC)
        producer.add_partition()
        producer.send("open", int(time.time() * 1000))
        consumer = join_with_the_consumer_protocol(node)
        try:
            results = [check("JSON keeps ids exact", partial(json_keeps_ids_exact, node))]
            for command, markers in commands(home / "password"):
                shown = " ".join(word.split("\x1b")[0] for word in command[:3])
                results.append(check(shown, partial(expect_escaped, node, command, *markers)))
            return results
        finally:
            consumer.close()


def run(home: Path) -> list[Result]:
    return ids(home) + check_all(secret_names.cases(home))
