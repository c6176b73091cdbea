"""Drives the four AMQP clients, and states what each one's API can express.

`PROGRAM send ADDRESS QUEUE` sends the JSON array of messages on its standard input, and fails unless all are accepted.
`PROGRAM receive ADDRESS QUEUE COUNT` accepts that many messages, and prints them as such an array.
"""

from __future__ import annotations

import json
import subprocess

from features.amqp.proton_client import PATIENCE_SECONDS

from . import installation, proton_peer
from .messages import CASES, CONTAINERS, JMS_TYPES, Spec, Value, spec, string, types_in

CLIENTS = ("jms", "proton", "rhea", "go")
JMS_FIELDS = ("correlation-id", "subject", "reply-to", "group-id", "group-sequence")
GO_LACKS = {"char", "decimal32", "decimal64", "decimal128", "described"}


def run(client: str, *arguments: str, stdin: str = "") -> str:
    command = [*installation.PEERS[client](), *arguments]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
    assert done.returncode == 0, f"{client} {arguments[0]} ended with {done.returncode}: {done.stderr[:3000]}"
    return done.stdout


def send(client: str, address: str, queue: str, messages: list[Spec]) -> None:
    if client == "proton":
        proton_peer.send(address, queue, [proton_peer.encoded(it) for it in messages])
    else:
        run(client, "send", address, queue, stdin=json.dumps(messages))


def receive(client: str, address: str, queue: str, count: int) -> list[Spec]:
    if client == "proton":
        return [proton_peer.decoded(it) for it in proton_peer.receive(address, queue, count)]
    return json.loads(run(client, "receive", address, queue, str(count)))


def can_receive(client: str, name: str) -> bool:
    if client == "jms":
        # Qpid JMS keeps only one body section.
        return not name.endswith(".several")
    return client != "go" or not types_in(CASES[name]) & GO_LACKS


def can_send(client: str, name: str) -> bool:
    if client != "jms":
        return can_receive(client, name)
    if name.startswith("property."):
        return types_in(CASES[name]) <= set(JMS_TYPES)
    bodies = ("value.null", "value.string", "value.large", "data.", "sequence.")
    others = ("value.map", "value.map_empty", "fields.jms", "fields.group")
    return can_receive(client, name) and (name.startswith((*bodies, "correlation-id.")) or name in others)


def canonical(value: Value, symbols_are_strings: bool) -> Value:
    """Sorts maps, whose order Go and Java do not keep."""
    kind, content = value
    if kind == "symbol" and symbols_are_strings:
        return string(content)
    if kind not in CONTAINERS:
        return value
    items = [canonical(it, symbols_are_strings) for it in content]
    return [kind, sorted(zip(items[::2], items[1::2], strict=True), key=str) if kind == "map" else items]


def visible(client: str, message: Spec, sent: Spec) -> Spec:
    """What a client's API shows of a message, without the fields and annotations that senders and brokers add."""

    def shown(value: Value) -> Value:
        return canonical(value, symbols_are_strings=client == "go")

    body, fields = message["body"], [*sent["fields"]]
    if client == "jms":
        fields = [it for it in fields if it in (*JMS_FIELDS, "message-id", "creation-time", "absolute-expiry-time")]
        match body:
            case ["value", ["binary", content]]:
                body = ["data", [content]]
            case ["sequence", [items]]:
                body = ["value", ["list", items]]
    match body:
        case ["value", value]:
            body = ["value", shown(value)]
        case ["sequence", lists]:
            body = ["sequence", [shown(["list", it]) for it in lists]]
    return spec(
        body,
        {key: shown(it) for key, it in message["properties"].items()},
        {key: shown(it) for key, it in message["fields"].items() if key in fields},
        {key: shown(it) for key, it in message["annotations"].items() if key in sent["annotations"]},
    )


def expect_no_differences(results: dict[str, tuple[object, object]]) -> None:
    """Each result is what arrived and what was wanted."""
    wrong = {name: it for name, it in results.items() if it[0] != it[1]}
    for name, (got, wanted) in wrong.items():
        print(f"{name}:\n  got    {str(got)[:600]}\n  wanted {str(wanted)[:600]}", flush=True)
    assert results, "nothing was compared"
    assert not wrong, f"{len(wrong)} of {len(results)} differ: {', '.join(wrong)}"


def pair(address: str, sender: str, receiver: str) -> None:
    queue = f"{sender}-to-{receiver}"
    cases = {name: it for name, it in CASES.items() if can_send(sender, name) and can_receive(receiver, name)}
    send(sender, address, queue, list(cases.values()))
    received = zip(cases.items(), receive(receiver, address, queue, len(cases)), strict=True)
    expect_no_differences(
        {name: (visible(receiver, got, sent), visible(receiver, sent, sent)) for (name, sent), got in received}
    )
