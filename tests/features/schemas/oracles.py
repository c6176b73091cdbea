"""Runs the `*_oracle.py` modules, which compare the registry with real libraries, each in its own process."""

from __future__ import annotations

import hashlib
import importlib
import os
import subprocess
import sys
from typing import TYPE_CHECKING, Any

from harness import programs
from rest import Rest

if TYPE_CHECKING:
    from testbed import Testbed

INVALID_SCHEMA = 42201


class Registry:
    """The registry as an oracle sees it. Every text gets its own subject, in contexts that only this oracle uses."""

    def __init__(self, rest: Rest, oracle: str) -> None:
        self.rest = rest
        self.contexts = {False: f":.{oracle}:", True: f":.{oracle}-lenient:"}
        self.registered: set[str] = set()
        for lenient, context in self.contexts.items():
            config = {"compatibility": "BACKWARD", "compatibilityPolicy": "LENIENT" if lenient else "STRICT"}
            rest.ok("PUT", f"/config/{context}", config)

    def post(self, path: str, schema_type: str, text: str) -> Any:
        status, response = self.rest.request("POST", path, {"schemaType": schema_type, "schema": text})
        if status == 200:
            return response
        if response["error_code"] == INVALID_SCHEMA:
            raise ValueError(response["message"])
        raise AssertionError(f"POST {path} returned {response} for {text}")

    def subject(self, schema_type: str, text: str, lenient: bool = False, normalize: bool = False) -> str:
        """Returns a subject whose only version is this schema."""
        digest = hashlib.sha256(repr((schema_type, text, normalize)).encode()).hexdigest()
        subject = self.contexts[lenient] + digest[:24]
        if subject not in self.registered:
            self.post(f"/subjects/{subject}/versions?normalize={normalize}", schema_type, text)
            self.registered.add(subject)
        return subject

    def verdict(self, schema_type: str, reader_text: str, writer_text: str, lenient: bool = False) -> list[str]:
        """Returns the reasons why the reader cannot read the writer. Raises ValueError for an invalid schema."""
        path = f"/compatibility/subjects/{self.subject(schema_type, writer_text, lenient)}/versions/latest"
        verbose = self.post(f"{path}?verbose=true", schema_type, reader_text)
        assert verbose["is_compatible"] == (not verbose["messages"]), verbose
        if verbose["messages"]:
            # Only a request without `verbose` tells an invalid schema from an incompatible one.
            assert self.post(path, schema_type, reader_text) == {"is_compatible": False}, verbose
        return verbose["messages"]

    def canonical(self, schema_type: str, text: str, normalize: bool = False) -> str:
        subject = self.subject(schema_type, text, normalize=normalize)
        return self.rest.ok("GET", f"/subjects/{subject}/versions/1")["schema"]


def oracle(testbed: Testbed, name: str) -> str:
    # The controller's leader responds without a round trip to another broker.
    arguments = [name, testbed.brokers[testbed.controller()].registry, testbed.options.pairs, testbed.options.seed]
    command = ["nice", sys.executable, __file__, *map(str, arguments)]
    environment = os.environ | {"PYTHONPATH": str(programs.TESTS)}
    done = subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        raise AssertionError(f"the oracle failed with --seed {testbed.options.seed}; its traceback is above")
    return done.stdout.strip()


def main(name: str, address: str, pairs: str, seed: str) -> None:
    with Rest(address) as rest:
        print(importlib.import_module(f"{name}_oracle").check(Registry(rest, name), int(pairs), int(seed)))


if __name__ == "__main__":
    main(*sys.argv[1:])
