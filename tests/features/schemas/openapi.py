"""schemathesis generates valid and invalid requests from the gateway's OpenAPI file, and checks the responses."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import dependencies
from harness import programs
from harness.brokers import ROOT, ottla_binary
from harness.table import expect
from rest import PATIENCE_SECONDS, Rest
from testbed import Testbed

FILE = ROOT / "src/services/gateway/openapi.json"
CHECKS = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"


def prepare(testbed: Testbed) -> None:
    """Creates what the file's examples and the hooks name."""
    testbed.create_topic("orders", 2)
    testbed.create_topic("openapi.empty")
    records = [{"value": b'{"id": 1}', "key": b"k"}, {"value": b"\xff", "headers": {"a": b"\xff", "b": None}}, {}]
    # The hooks receive a record for each request that needs a receipt.
    testbed.produce({"topic": "orders", **record} for record in records * (100 + 2 * testbed.options.examples))
    with testbed.registry(1) as registry:
        registry.ok("POST", "/subjects/openapi-value/versions", {"schema": '["null", "string", "long"]'})
    from_start = ["queue", "config", "workers", "--set=share.auto.offset.reset=earliest"]
    environment = os.environ | {"OTTLA_BROKERS": testbed.bootstrap}
    subprocess.run([ottla_binary(), *from_start], env=environment, stdout=subprocess.DEVNULL, check=True)


def openapi(testbed: Testbed) -> str:
    home, gateway = testbed.home / "schemathesis", testbed.brokers[3].gateway
    home.mkdir()
    prepare(testbed)
    document = json.loads(FILE.read_text())
    with Rest(gateway) as rest:
        expect("the served OpenAPI file", rest.ok("GET", "/v1/openapi.json"), document)

    options = {
        "url": f"http://{gateway}",
        "checks": CHECKS,
        "phases": "coverage,fuzzing",
        "max-examples": testbed.options.examples,
        "seed": testbed.options.seed,
        "generation-database": "none",
        "suppress-health-check": "all",
        "request-timeout": PATIENCE_SECONDS,
        "max-redirects": 0,
    }
    command = ["nice", dependencies.schemathesis(), "run", str(FILE), *(f"--{k}={v}" for k, v in options.items())]
    environment = os.environ | {"SCHEMATHESIS_HOOKS": "openapi_hooks", "PYTHONPATH": str(dependencies.HERE)}
    # Hypothesis keeps tables of Unicode characters there, which take seconds to compute.
    environment["HYPOTHESIS_STORAGE_DIRECTORY"] = str(programs.CACHE / "hypothesis")
    with open(home / "log", "w") as log:
        done = subprocess.run(command, cwd=home, env=environment, stdout=log, stderr=log, check=False)
    if done.returncode != 0:
        print((home / "log").read_text(), file=sys.stderr)
        raise AssertionError("schemathesis found failures; its report is above")

    statuses = [line.split() for line in (home / "statuses").read_text().splitlines()]
    successes = [operation for operation, status in statuses if status == "200"]
    operations = {it["operationId"] for path in document["paths"].values() for it in path.values()}
    expect("operations that never succeeded", operations - set(successes), set())
    return f"{len(statuses)} requests, of which {len(successes)} succeeded"
