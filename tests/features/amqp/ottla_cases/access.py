"""Authentication, ACLs, tenants, schemas and quotas apply to AMQP clients as they do to Kafka clients."""

from __future__ import annotations

import json
import ssl
import struct
import urllib.error
import urllib.request
from dataclasses import replace
from functools import partial

from features.amqp.proton_client import ACCEPTED, PATIENCE_SECONDS, UNAUTHORIZED, Connection, refusal
from harness.login import Login
from harness.table import expect
from proton import Message

from .testbed import Testbed, ottla, wait_for

QUEUE = "orders"
THROTTLED = "ottla_quota_throttled_seconds"


def round_trip(connection: Connection, text: str = "hello") -> None:
    connection.sender(QUEUE).send(Message(text))
    receiver = connection.receiver(QUEUE)
    expect("the message", receiver.take().body, text)
    receiver.link.close()


def allow(testbed: Testbed, user: Login, grant: str) -> None:
    testbed.ottla("acl", "allow", "--principal", user.user, *grant.split())


def plain(testbed: Testbed) -> None:
    admin = testbed.start_secured()
    testbed.create_queue(QUEUE)
    wrong = testbed.login("stranger")
    # The admin's open connection must not vouch for a wrong password.
    with testbed.connect(admin) as connection:
        round_trip(connection)
        for login in (replace(admin, password_file=wrong.password_file), wrong):
            ended = refusal(partial(testbed.connect, login))
            expect(f"the refusal of {login.user}", (ended.what, ended.name), ("transport", UNAUTHORIZED))
        round_trip(connection, "still signed in")


def tls(testbed: Testbed) -> None:
    admin = testbed.start_secured(amqp_tls="true")
    testbed.create_queue(QUEUE)
    with testbed.connect(admin, authority=admin.authority) as connection:
        round_trip(connection, "several TLS records " * 10_000)
    expect("what ends without TLS", refusal(partial(testbed.connect, admin)).what, "transport")

    ottla("cluster", "certs", "--dir", str(testbed.home / "other"))
    try:
        testbed.connect(admin, authority=testbed.home / "other" / "ca.crt").cut()
    except ssl.SSLCertVerificationError:
        with testbed.connect(admin, authority=admin.authority) as connection:
            round_trip(connection)
    else:
        raise AssertionError("another authority verifies the broker's certificate")


def gateway_status(testbed: Testbed) -> int:
    """The status of a read of records without credentials."""
    port = testbed.brokers[1].gateway.rsplit(":", 1)[1]
    try:
        with urllib.request.urlopen(
            f"http://127.0.0.1:{port}/v1/topics/{QUEUE}/records", timeout=PATIENCE_SECONDS
        ) as it:
            return it.status
    except urllib.error.HTTPError as error:
        return error.code


def anonymous_allowed(testbed: Testbed) -> None:
    testbed.start()
    for sasl in (True, False):
        with testbed.connect(sasl=sasl) as connection:
            round_trip(connection, f"SASL: {sasl}")
    expect("the gateway's status", gateway_status(testbed), 200)


def expect_anonymous_refused(testbed: Testbed) -> None:
    testbed.ottla("topic", "create", QUEUE)
    assert gateway_status(testbed) in (401, 403), "the gateway does not refuse"
    expect("the refusal of SASL ANONYMOUS", refusal(testbed.connect).name, UNAUTHORIZED)
    # Without SASL, the broker may demand it by its protocol header.
    refusal(partial(testbed.connect, sasl=False))


def anonymous_secured(testbed: Testbed) -> None:
    testbed.start_secured()
    expect_anonymous_refused(testbed)


def anonymous_with_token(testbed: Testbed) -> None:
    token = Login.drawn(testbed.home, "", testbed.home / "token")
    testbed.start(admin_token=f"file:{token.password_file}")
    expect_anonymous_refused(testbed)


def anonymous_beyond_loopback(testbed: Testbed) -> None:
    testbed.start(amqp_host="0.0.0.0", gateway_listen="0.0.0.0:0", security_open="true")
    expect_anonymous_refused(testbed)


def acls(testbed: Testbed) -> None:
    testbed.start_secured()
    testbed.create_queue(QUEUE)
    nobody, writer, reader, groupless = map(testbed.create_user, ("nobody", "writer", "reader", "groupless"))
    allow(testbed, writer, f"--topic {QUEUE} --operation write")
    allow(testbed, reader, f"--consumer --topic {QUEUE} --group {QUEUE}")
    allow(testbed, groupless, f"--topic {QUEUE} --operation read")
    # A queue without its dead-letter topic would discard failed messages.
    creator = testbed.create_user("creator")
    allow(testbed, creator, "--topic missing --operation all")
    allow(testbed, creator, "--group missing --operation all")

    denied = (
        *((it, Connection.sender, QUEUE, "queue") for it in (nobody, reader)),
        *((it, Connection.receiver, QUEUE, "queue") for it in (nobody, writer, groupless)),
        *((it, Connection.receiver, QUEUE, "topic") for it in (nobody, writer)),
        (writer, Connection.sender, "missing", "queue"),
        (reader, Connection.receiver, "missing", "queue"),
        (creator, Connection.sender, "missing", "queue"),
    )
    for user, attach, address, capability in denied:
        with testbed.connect(user) as connection:
            what = f"the {attach.__name__} of {user.user} on the {capability} {address}"
            print(what, flush=True)
            ended = refusal(partial(attach, connection, address, capability))
            expect(what, (ended.what, ended.name), ("link", UNAUTHORIZED))
    assert "missing" not in testbed.ottla("topic", "list"), "a refused attach has created a topic"

    with testbed.connect(reader) as connection:
        (outcome,) = connection.sender(None).pipeline([Message("denied", address=QUEUE)])
        expect("the outcome on a link without an address", outcome[:2], ("rejected", UNAUTHORIZED))
    with testbed.connect(writer) as connection:
        connection.sender(QUEUE).send(Message("allowed"))
    with testbed.connect(reader) as connection:
        expect("the message", connection.receiver(QUEUE).take().body, "allowed")
    expect("the records", testbed.values(QUEUE), [b"allowed"])


def tenants(testbed: Testbed) -> None:
    testbed.start_secured()
    admins = {tenant: testbed.login(f"ann@{tenant}") for tenant in ("acme", "globex")}
    connections = {}
    for tenant, admin in admins.items():
        testbed.ottla("tenant", "create", tenant, "--admin", "ann", "--new-password-file", str(admin.password_file))
        testbed.create_queue(QUEUE, admin)
        connections[tenant] = connection = testbed.connect(admin, client_id="billing")
        testbed.stack.callback(connection.cut)
        connection.sender(QUEUE).send(*(Message(f"{tenant} {it}") for it in range(3)))

    for tenant, admin in admins.items():
        wanted = [f"{tenant} {it}" for it in range(3)]
        receiver = connections[tenant].receiver(QUEUE)
        expect(f"the messages of {tenant}", [it.body for it in receiver.drain()], wanted)
        expect(f"the records of {tenant}", testbed.values(QUEUE, admin), [it.encode() for it in wanted])
        ended = refusal(partial(testbed.connect, admin, client_id="billing"))
        expect(f"a second use of the client id within {tenant}", ended.name, "amqp:invalid-field")
    for connection in connections.values():
        connection.close()


def schemas(testbed: Testbed) -> None:
    testbed.start()
    testbed.ottla(
        "topic", "create", QUEUE, "--partitions", "1", "--config", "ottla.value.schema.payload.validation=true"
    )
    testbed.create_queue(QUEUE)
    register = ("schema", "register", f"{QUEUE}-value", "--type", "avro", "--format", "json")
    schema_id = json.loads(testbed.ottla(*register, stdin='"string"'))["id"]
    values = [struct.pack(">bib", 0, schema_id, 2 * 3) + b"%03d" % it for it in range(200)]
    position, invalid = 120, b"no schema"
    with testbed.connect() as connection:
        sent = [*values[:position], invalid, *values[position:]]
        outcomes = connection.sender(QUEUE).pipeline(Message(it, inferred=True) for it in sent)
        others = {number: it.state for number, it in enumerate(outcomes) if it != ACCEPTED}
        expect("the outcomes other than accepted", others, {position: "rejected"})
        reason = outcomes[position].description
        assert "schema" in reason.lower(), f"the reason does not mention the schema: {reason}"
        receiver = connection.receiver(QUEUE)
        expect("the messages", [receiver.take().body for _ in values], values)
    expect("the records", testbed.values(QUEUE), values)


def quota(testbed: Testbed) -> None:
    testbed.start_secured()
    testbed.create_queue(QUEUE)
    limited, free = map(testbed.create_user, ("limited", "free"))
    testbed.ottla("quota", "set", "--principal", limited.user, "--producer-byte-rate", "50000")
    values = [b"%010d" % it * 1000 for it in range(70)]
    for user, is_throttled in ((free, False), (limited, True)):
        allow(testbed, user, f"--topic {QUEUE} --operation write")
        with testbed.connect(user) as connection:
            connection.sender(QUEUE).send(*(Message(it, inferred=True) for it in values))
        wait_for(f"whether {user.user} is throttled", lambda: testbed.brokers[1].metric(THROTTLED) > 0, is_throttled)
    expect("the records", testbed.values(QUEUE), values * 2)
