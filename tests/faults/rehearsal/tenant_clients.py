"""A tenant's applications: a consumer of its view of the orders, and both ends of its AMQP queue."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable
from contextlib import closing

from confluent_kafka import Consumer, TopicPartition
from features.amqp.proton_client import ACCEPTED, Connection
from proton import Message

from .clients import READER, TICK_SECONDS, Clients
from .history import MESSAGE_GROUPS, ORDERS, PARCELS, PARTITIONS, TENANT_ADMIN, VIEW
from .sites import SEEDS

IDLE_SECONDS = 10
"""An AMQP client leaves a hung broker only when its heartbeats stop."""
ACTIVITIES = [f"send {PARCELS}-0", f"receive {PARCELS}-0", *(f"view {VIEW}-{it}" for it in range(PARTITIONS[ORDERS]))]


class TenantClients:
    def __init__(self, clients: Clients) -> None:
        self.clients, self.history = clients, clients.history

    def start(self) -> None:
        self.clients.add([self.send], [self.receive, self.view], ACTIVITIES)

    def view(self) -> None:
        clients, ends = self.clients, {it.partition: it.offset + 1 for it in self.history.viewed}
        with closing(Consumer(clients.config("view", TENANT_ADMIN) | READER)) as consumer:
            consumer.assign([TopicPartition(VIEW, at, ends.get(at, 0)) for at in range(PARTITIONS[ORDERS])])
            for _ in clients.lifetime():
                orders = clients.records("view", consumer.consume(5000, 0.5))
                self.history.viewed += orders
                for partition in {it.partition for it in orders}:
                    clients.succeeded("view", VIEW, partition)

    def connected(self, name: str, work: Callable[[Connection], None]) -> None:
        """Works on a connection to any broker. The caller is run again if that fails."""
        site = self.clients.site
        address = site.amqp_address(self.clients.draw.choice(SEEDS))
        try:
            with Connection(address, site.user(TENANT_ADMIN), idle_seconds=IDLE_SECONDS) as connection:
                work(connection)
        except OSError as error:
            self.history.errors[f"{name}: {getattr(error, 'name', '') or type(error).__name__}"] += 1
            time.sleep(TICK_SECONDS)

    def send(self) -> None:
        """Sends numbered messages, and repeats each until it is accepted."""

        def work(connection: Connection) -> None:
            sender = connection.sender(PARCELS)
            for number in itertools.count(self.history.messages_accepted):
                if not self.clients.producing.is_set():
                    return
                message = Message(str(number), durable=True, group_id=f"group-{number % MESSAGE_GROUPS}")
                if (outcome := sender.pipeline([message])[0]) != ACCEPTED:
                    self.history.errors[f"send: {outcome.name}"] += 1
                    return
                self.history.messages_accepted += 1
                self.clients.succeeded("send", PARCELS, 0)
                time.sleep(TICK_SECONDS / 4)

        self.connected("send", work)

    def receive(self) -> None:
        def work(connection: Connection) -> None:
            receiver = connection.receiver(PARCELS, prefetch=50)
            for _ in self.clients.lifetime():
                if receiver.poll():
                    delivery, message = receiver.next()
                    self.history.messages_received.append(int(message.body))
                    receiver.accept(delivery)
                    self.clients.succeeded("receive", PARCELS, 0)

        self.connected("receive", work)
