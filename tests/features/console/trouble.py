"""The steps in which brokers stop, die and stall."""

from __future__ import annotations

import re
import signal
import struct
import time

from dev_cluster import PATIENCE, Dev
from harness.routes import Routes
from harness.table import eventually, expect
from harness.wire import PRODUCE, batch_of, string
from playwright.sync_api import expect as see
from visitor import Visitor

HEALTHY = "The cluster is healthy: 3 brokers"
STALL_MS = 300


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
        dev.signal(3, signal.SIGTERM)
        # The browser's open connections must not keep the broker from stopping in order.
        expect("how it ended", dev.wait_said(r"broker-3 exited \((.*)\)")[1], "exit status: 0")
        is_told_away(visitor, 3)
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
    visitor.inspect("topics-under-replicated")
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
