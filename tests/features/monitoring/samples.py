"""A broker with something to show, and the text of its /metrics."""

from __future__ import annotations

import re
import subprocess
import time
import urllib.request

from harness.brokers import Ottla, ottla_binary
from harness.routes import Routes
from harness.table import eventually, expect
from harness.wire import batch_of

TOPIC, RECORDS = "orders", 100
GROUP = 'a "group", {with} \\ and\nä'
"""It has all that the text format escapes, or splits at."""
PATIENCE_SECONDS = 90.0
Key = tuple[str, frozenset[tuple[str, str]]]
LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


def write(bootstrap: str) -> None:
    """Write a batch, and read it."""
    batch = batch_of([b"record"] * RECORDS, int(time.time() * 1000))

    def once() -> int:
        with Routes(bootstrap, PATIENCE_SECONDS) as routes:
            leader = routes.to(routes.leader(TOPIC, 0))
            return leader.produce(TOPIC, 0, batch)[0] or leader.fetch(TOPIC, 0, 0)[0]

    eventually("a write and a read", once, 0, PATIENCE_SECONDS)


def fill(bootstrap: str, replicas: int) -> None:
    """Make a topic with records, and a group that has read none of them."""
    with Routes(bootstrap, PATIENCE_SECONDS) as routes:
        routes.create_topic(TOPIC, 1, replicas)
    write(bootstrap)
    reset = ["group", "reset", GROUP, "--topics", TOPIC, "--to", "start", "--apply", "--timeout", "60"]
    done = subprocess.run([ottla_binary(), *reset, "--brokers", bootstrap], capture_output=True, text=True, check=False)
    expect(f"group reset: {done.stderr}", done.returncode, 0)


def create_queue(bootstrap: str) -> None:
    """Creates a share group that has finished none of the topic's records."""
    reset = ["queue", "reset", "workers", "--topic", TOPIC, "--to", "earliest", "--apply", "--timeout", "60"]
    done = subprocess.run([ottla_binary(), *reset, "--brokers", bootstrap], capture_output=True, text=True, check=False)
    expect(f"queue reset: {done.stderr}", done.returncode, 0)


def text_of(broker: Ottla) -> str:
    with urllib.request.urlopen(f"http://{broker.admin}/metrics", timeout=PATIENCE_SECONDS) as answer:
        return answer.read().decode()


def scrape(broker: Ottla) -> dict[Key, float]:
    """Each sample by its name and labels. The bounds of buckets are as Python prints them."""
    samples = {}
    for line in text_of(broker).split("\n"):
        if line and not line.startswith("#"):
            series, value = line.rsplit(" ", 1)
            labels = {
                name: str(float(text)) if name == "le" else re.sub(r"\\(.)", lambda it: it[1].replace("n", "\n"), text)
                for name, text in LABEL.findall(series)
            }
            samples[series.partition("{")[0], frozenset(labels.items())] = float(value)
    return samples
