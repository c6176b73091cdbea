"""A consumer with a large prefetch loses its connection whenever it meets one message."""

from __future__ import annotations

import time

from features.amqp.proton_client import PATIENCE_SECONDS, Receiver
from harness.table import expect
from proton import Message

from .testbed import Testbed, wait_for

QUEUE, POISON = "jobs", "poison"
PREFETCH, HEALTHY, DELIVERY_LIMIT = 1000, 1200, 10


def meets_poison(testbed: Testbed, receiver: Receiver, handled: set[str]) -> bool:
    """Accepts healthy messages until the poison arrives or the queue is finished."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        if receiver.poll():
            delivery, message = receiver.next()
            if message.body == POISON:
                return True
            handled.add(message.body)
            receiver.accept(delivery)
            deadline = time.monotonic() + PATIENCE_SECONDS
        elif testbed.unfinished(QUEUE) == 0:
            return False
    raise TimeoutError(f"the queue is stuck after {len(handled)} healthy messages")


def run(testbed: Testbed, position: int) -> None:
    testbed.start()
    healthy = [f"job {it}" for it in range(HEALTHY)]
    with testbed.connect() as connection:
        bodies = [*healthy[:position], POISON, *healthy[position:]]
        connection.sender(QUEUE).send(*(Message(it, durable=True) for it in bodies))

    handled: set[str] = set()
    crashes = 0
    while crashes <= DELIVERY_LIMIT:
        with testbed.connect() as connection:
            receiver = connection.receiver(QUEUE, prefetch=PREFETCH)
            if crashes == 0:
                connection.wait("a full prefetch", lambda link=receiver.link: link.queued == PREFETCH, receiver.link)
            if not meets_poison(testbed, receiver, handled):
                break
            connection.flush()
            connection.cut()
            crashes += 1

    wait_for("the dead letters", lambda: testbed.values(f"{QUEUE}.dead"), [POISON.encode()])
    expect("healthy messages that were not handled", sorted(set(healthy) - handled), [])
    expect("the deliveries of the poison", crashes, DELIVERY_LIMIT)
