"""The versions of each Kafka API that a broker advertises."""

from __future__ import annotations

from harness.brokers import Ottla
from harness.table import expect
from harness.wire import Wire
from steps import Facts

API_VERSIONS = 18


def observe(broker: Ottla) -> Facts:
    with Wire(broker.bootstrap) as wire:
        response = wire.request(API_VERSIONS, 0, b"")
    expect("the error code of ApiVersions", response.number("h"), 0)
    ranges = [response.take("hhh") for _ in range(response.number("i"))]
    return {f"Kafka API {key}": {f"v{it}" for it in range(first, last + 1)} for key, first, last in ranges}
