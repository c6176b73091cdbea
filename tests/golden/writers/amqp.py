"""AMQP messages and a durable subscription. `tests/features/amqp/ottla_cases/released.py` checks the result."""

from __future__ import annotations

from features.amqp.ottla_cases.released import CLIENT_ID, MESSAGES, subscribe
from features.amqp.proton_client import Connection
from proton import Message

from .commands import KEPT, Commands


def write_amqp(operator: Commands, address: str, stage: str) -> None:
    """Leaves a queue with one message of each kind, and a subscription that has accepted one of its two messages."""
    queue, topic = f"{stage}-inbox", f"{stage}-news"
    for name in (queue, topic):
        operator(f"topic create {name} {KEPT}")
    with Connection(address, client_id=CLIENT_ID) as connection:
        connection.sender(queue, "queue").send(*MESSAGES)
        subscription = subscribe(connection, topic, credit=1)
        regions = enumerate(("eu", "us", "eu"))
        news = [Message(f"news {number}", properties={"region": region}) for number, region in regions]
        connection.sender(topic, "topic").send(news[0])
        subscription.take()
    with Connection(address) as connection:
        connection.sender(topic, "topic").send(*news[1:])
