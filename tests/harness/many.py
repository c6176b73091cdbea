"""Topics with thousands of partitions: creates them, and waits until they are led, or rest."""

from __future__ import annotations

import time
from collections.abc import Collection

from .brokers import Ottla
from .measure import run_ottla
from .routes import Routes
from .table import eventually

RESTING = "ottla_partitions_hibernating"
LED_SECONDS = 300.0
REST_SECONDS = 200.0
"""A replica rests 75 s after its last use at the latest, and a follower after its leader."""


def create(bootstrap: str, topic: str, partitions: int, replicas: int, *options: str) -> float:
    """Create a topic; seconds until a leader answered for each partition."""
    began = time.monotonic()
    size = ["--partitions", str(partitions), "--replication-factor", str(replicas)]
    run_ottla("topic", "create", topic, *size, *options, "--brokers", bootstrap, "--timeout", str(LED_SECONDS))
    wait_served(bootstrap, topic, partitions)
    return time.monotonic() - began


def wait_served(bootstrap: str, topic: str, partitions: int) -> None:
    """Wait until one of these brokers answers for each partition: metadata may name a leader before it serves."""
    with Routes(bootstrap, LED_SECONDS) as routes:

        def served() -> int:
            told = [routes.to(address).ends(topic, partitions) for address in routes.bootstrap]
            return len({partition for ends in told for partition, (code, _) in ends.items() if code == 0})

        eventually(f"partitions of {topic} that are served", served, partitions, LED_SECONDS)


def can_rest(broker: Ottla) -> bool:
    """Whether the broker is of a version whose replicas rest."""
    return bool(broker.samples(RESTING))


def resting(brokers: Collection[Ottla]) -> list[int]:
    """How many replicas rest on each broker."""
    return [int(broker.metric(RESTING)) for broker in brokers]


def wait_resting(brokers: Collection[Ottla], replicas: int, seconds: float = REST_SECONDS) -> bool:
    """Wait until so many replicas rest on each broker; whether they did in time."""
    deadline = time.monotonic() + seconds
    while min(resting(brokers)) < replicas:
        if time.monotonic() > deadline:
            return False
        time.sleep(1)
    return True
