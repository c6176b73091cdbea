"""Topics and subscriptions are deleted and created again while clients use them."""

from __future__ import annotations

from features.amqp.proton_client import Connection, Receiver, put_symbols
from harness.table import expect
from proton import Endpoint, Message, Terminus

from .testbed import Testbed, wait_for

TOPIC, HANDOVERS = "news", 12
DURABLE_GROUP = "amqp.durable..subscription"


def subscribe(connection: Connection, *, is_durable: bool, credit: int = 10) -> Receiver:
    link = connection.session.receiver("subscription")
    link.source.address = TOPIC
    link.source.durability = Terminus.DELIVERIES if is_durable else Terminus.NONDURABLE
    put_symbols(link.source.capabilities, ("topic", "shared", "global"))
    connection.attach(link)
    link.flow(credit)
    return Receiver(connection, link)


def recreated_topic(testbed: Testbed) -> None:
    """A producer that stays attached creates the topic again, and a durable subscription misses nothing of it."""
    testbed.start()
    with testbed.connect() as connection:
        subscribe(connection, is_durable=True)
    with testbed.connect() as connection:
        sender = connection.sender(TOPIC, "topic")
        testbed.ottla("topic", "delete", TOPIC, "--yes")
        expect("the first outcome", sender.pipeline([Message("refused")])[0][:2], ("rejected", "amqp:not-found"))
        sender.send(Message("kept"))
        expect("the message", subscribe(connection, is_durable=True).take().body, "kept")


def recreated_without_credit(testbed: Testbed) -> None:
    """A consumer without credit does not notice the deletion, so its heartbeat subscribes to the new topic."""
    testbed.start()
    with testbed.connect() as idle, testbed.connect() as connection:
        subscribe(idle, is_durable=True, credit=0)
        testbed.ottla("topic", "delete", TOPIC, "--yes")
        connection.sender(TOPIC, "topic").send(Message("kept"))
        wait_for("the backlog", lambda: testbed.unfinished(DURABLE_GROUP), 1)
    with testbed.connect() as connection:
        expect("the message", subscribe(connection, is_durable=True).take().body, "kept")


def deleted_group(testbed: Testbed) -> None:
    """A subscription that an admin has deleted starts at the end of its topic again."""
    testbed.start()
    with testbed.connect() as connection:
        subscribe(connection, is_durable=True)
        connection.sender(TOPIC, "topic").send(Message("old"))
    testbed.ottla("group", "delete", DURABLE_GROUP, "--yes")
    with testbed.connect() as connection:
        receiver = subscribe(connection, is_durable=True)
        connection.sender(TOPIC, "topic").send(Message("new"))
        expect("the message", receiver.take().body, "new")


def handover(testbed: Testbed) -> None:
    """The last consumer of a shared subscription leaves one broker while the next one arrives at another."""
    testbed.start_cluster()
    with testbed.connect(broker=1) as one, testbed.connect(broker=2) as two, testbed.connect(broker=3) as three:
        leaving, sender = subscribe(one, is_durable=False), three.sender(TOPIC, "topic")
        for number in range(HANDOVERS):
            leaving.link.close()
            leaving.connection.flush()
            arriving = subscribe((two, one)[number % 2], is_durable=False)
            leaving.connection.wait("the detach", lambda link=leaving.link: link.state & Endpoint.REMOTE_CLOSED)
            leaving.link.free()
            sender.send(Message(number))
            expect("the message", arriving.take().body, number)
            leaving = arriving


def expired_dead_letter(testbed: Testbed) -> None:
    """The dead-letter queue comes first, and honors expiry like any other."""
    testbed.start()
    with testbed.connect() as connection:
        connection.receiver("jobs.dead")
    testbed.ottla("queue", "create", "jobs.dead", "--jms")
    with testbed.connect() as connection:
        connection.sender("jobs").send(Message("late", expiry_time=1))
        connection.receiver("jobs")
        connection.flush()
        wait_for("the dead letters", lambda: testbed.values("jobs.dead"), [b"late"])
        expect("the dead letter", connection.receiver("jobs.dead").take().body, "late")
