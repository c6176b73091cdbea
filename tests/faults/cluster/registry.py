"""What the upgrade scenarios check about the schema registry."""

from __future__ import annotations

import json
import urllib.request

from harness.brokers import Ottla
from harness.cluster import Cluster
from harness.table import expect

SCHEMA = '"string"'
PATIENCE = 60.0


def call(broker: Ottla, path: str, body: dict[str, str] | None = None) -> dict[str, object]:
    url, data = f"http://{broker.registry}{path}", json.dumps(body).encode() if body else None
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=PATIENCE) as response:
        return json.load(response)


def has_registry(cluster: Cluster) -> None:
    """Each broker must see what the ones before it registered."""
    registered: list[str] = []
    for number, broker in cluster.brokers.items():
        registered.append(f"subject-{number}")
        response = call(broker, f"/subjects/{registered[-1]}/versions", {"schema": SCHEMA})
        expect(f"the id at broker {number}", response["id"], 1)
        expect(f"the subjects at broker {number}", call(broker, "/subjects"), registered)
