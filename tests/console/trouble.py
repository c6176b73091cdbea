"""The steps in which brokers stop, die and stall."""

from __future__ import annotations

import contextlib
import math
import re
import signal
import struct
import threading
import time
from collections.abc import Iterator

from confluent_kafka import OFFSET_END, TopicPartition
from dev_cluster import PATIENCE, Dev
from harness.routes import Routes
from harness.table import eventually, expect
from harness.wire import PRODUCE, batch_of, string
from playwright.sync_api import expect as see
from visitor import Visitor

HEALTHY = "The cluster is healthy: 3 brokers"
TRAFFIC_SECONDS = 120
STALL_MS = 300


@contextlib.contextmanager
def traffic(dev: Dev) -> Iterator[None]:
    """Writes and reads at a rate that rises and falls, so that the charts of a screenshot show something."""

    def run() -> None:
        producer = dev.producer()
        with dev.consumer("unused") as consumer:
            consumer.assign([TopicPartition("greetings", it, OFFSET_END) for it in range(4)])
            while not ended.wait(0.1):
                for number in range(int(60 + 40 * math.sin(time.monotonic() / 12))):
                    producer.produce("greetings", bytes(500), partition=number % 4)
                producer.poll(0)
                consumer.consume(1000, 0)

    ended, thread = threading.Event(), threading.Thread(target=run)
    thread.start()
    try:
        time.sleep(TRAFFIC_SECONDS)
        yield
    finally:
        ended.set()
        thread.join()


def is_told_away(visitor: Visitor, broker: int) -> None:
    visitor.sees(re.compile("The cluster is not healthy: .*1 broker is offline"))
    visitor.sees(f"Restart broker {broker}: it catches up automatically. Meanwhile, other brokers lead its partitions.")
    see(visitor.row("Brokers", f"Broker {broker}")).to_contain_text("offline")
    eventually(
        "what is missing", lambda: {row[-1] for row in visitor.rows("Under-replicated")}, {f"{broker} offline"}, PATIENCE
    )


def a_broker_stops_and_comes_back(visitor: Visitor, dev: Dev) -> None:
    visitor.follow("Overview")
    visitor.sees(HEALTHY)
    loads = visitor.loads
    with visitor.another(dev.consoles[3]) as own:
        own.open("/")
        own.sees(HEALTHY)
        with traffic(dev) if visitor.pictures.manual else contextlib.nullcontext():
            dev.signal(3, signal.SIGTERM)
            # The browser's open connections must not keep the broker from stopping in order.
            expect("how it ended", dev.wait_said(r"broker-3 exited \((.*)\)")[1], "exit status: 0")
            is_told_away(visitor, 3)
            visitor.screenshot("overview", 730)
        own.sees(re.compile("Last updated at .*is not responding"))
        own.draw("stale")
        dev.start_again(3)
        visitor.sees(HEALTHY)
        see(own.page.locator("#stale")).to_be_hidden()
        expect("pages loaded from the broker that stopped", own.loads, 1)
    dev.signal(2, signal.SIGKILL)
    is_told_away(visitor, 2)
    with visitor.another() as other:
        meanwhile(other)
    dev.start_again(2)
    visitor.sees(HEALTHY)
    expect("pages loaded meanwhile", visitor.loads - loads, 0)


def meanwhile(visitor: Visitor) -> None:
    """While broker 2 is dead, pages name what lacks a replica, records are read, and a move to it waits."""
    visitor.open("/")
    visitor.inspect("overview")
    visitor.follow("Topics")
    see(visitor.row("Topics", "orders")).to_contain_text("3 partitions under-replicated")
    visitor.follow("orders", "Messages")
    expect("records on the page", len(visitor.rows("Messages")), 50)
    visitor.follow("Partitions")
    visitor.press("Reassign", {"Topic": "lonely", "Partition": "0", "Brokers": "2"})
    see(visitor.row("Reassignments", "lonely")).to_be_visible()
    visitor.inspect("partitions")
    visitor.press("Cancel")
    visitor.sees("No reassignments in progress.")


def a_slow_request(visitor: Visitor, dev: Dev) -> None:
    with Routes(dev.bootstrap) as routes:
        address = routes.leader("payments", 0)
        followers = [broker for broker, other in dev.addresses.items() if other != address]
        wire, batch = routes.to(address), batch_of([b"late"], int(time.time() * 1000))
        request = struct.pack(">hhii", -1, -1, STALL_MS, 1) + string("payments") + struct.pack(">iii", 1, 0, len(batch))
        try:
            for broker in followers:
                dev.signal(broker, signal.SIGSTOP)
            wire.request(PRODUCE, 3, request + batch)
        finally:
            for broker in followers:
                dev.signal(broker, signal.SIGCONT)
        client = "{}:{}".format(*wire.socket.getsockname())
    visitor.follow("Slow requests")
    see(visitor.row("Slow requests", client)).to_contain_text("Produce")
    visitor.inspect("slow")
