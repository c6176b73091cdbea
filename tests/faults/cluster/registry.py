"""What the upgrade scenarios check about the schema registry and the gateway."""

from __future__ import annotations

import json
import subprocess
import urllib.request

from harness.brokers import Ottla, ottla_binary
from harness.cluster import Cluster
from harness.table import expect

SCHEMAS_FROM = 8
"""The first cluster version with the schema registry."""
PORTS = ("registry", "gateway")
SCHEMA = '"string"'
PATIENCE = 60.0


def use_default_ports(broker: Ottla) -> None:
    """Leave both ports at their default from the next start on. A released binary may not know their keys."""
    for port in PORTS:
        if broker.binary:
            broker.settings.pop(f"{port}_listen", None)
        else:
            broker.settings[f"{port}_listen"] = "auto"


def has_closed_ports(broker: Ottla) -> None:
    expect("the HTTP ports of an upgraded broker", (broker.registry, broker.gateway), ("", ""))


def has_no_validation(at: Ottla) -> None:
    """A broker of this version must refuse the topic configs that older brokers do not know."""
    command = [str(ottla_binary()), "topic", "create", "validated", "--brokers", at.bootstrap]
    command += ["--config", "confluent.value.schema.validation=true"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    expect(f"a validated topic: {done.stderr!r}", (done.returncode, "ottla cluster upgrade" in done.stderr), (1, True))


def call(broker: Ottla, path: str, body: dict[str, str] | None = None) -> dict[str, object]:
    url, data = f"http://{broker.registry}{path}", json.dumps(body).encode() if body else None
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=PATIENCE) as response:
        return json.load(response)


def has_registry(cluster: Cluster) -> None:
    """Open the registry's port in a rolling restart. Each broker must see what the ones before it registered."""
    registered: list[str] = []
    for number, broker in cluster.brokers.items():
        broker.configure(registry_listen="127.0.0.1:0")
        broker.stop()
        broker.start()
        registered.append(f"subject-{number}")
        response = call(broker, f"/subjects/{registered[-1]}/versions", {"schema": SCHEMA})
        expect(f"the id at broker {number}", response["id"], 1)
        expect(f"the subjects at broker {number}", call(broker, "/subjects"), registered)
