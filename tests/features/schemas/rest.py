"""A JSON client for the registry and the gateway that keeps its connection open."""

from __future__ import annotations

import http.client
import json
import time
from typing import Any, Self

PATIENCE_SECONDS = 90.0
IDLE_SECONDS = 60.0
"""The broker closes a connection that has been idle for twice this long."""


class Unreachable(Exception):
    """The broker did not respond, so the request may or may not have taken effect."""


class Rest:
    """One connection, for one thread. It reconnects after a failure."""

    def __init__(self, address: str, timeout: float = PATIENCE_SECONDS) -> None:
        self.connection = http.client.HTTPConnection(address, timeout=timeout)
        self.last_used = time.monotonic()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()

    def send(self, method: str, path: str, body: object = None) -> None:
        text = None if body is None else json.dumps(body).encode()
        if time.monotonic() > self.last_used + IDLE_SECONDS:
            self.connection.close()
        self.last_used = time.monotonic()
        try:
            self.connection.request(method, path, text, {"Content-Type": "application/json"})
        except OSError as error:
            self.connection.close()
            raise Unreachable(f"{method} {path}: {error}") from error

    def receive(self) -> tuple[int, Any]:
        try:
            response = self.connection.getresponse()
            return response.status, json.loads(response.read())
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            raise Unreachable(str(error)) from error

    def request(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        self.send(method, path, body)
        return self.receive()

    def ok(self, method: str, path: str, body: object = None) -> Any:
        """Returns the body of a response that must be a success."""
        status, response = self.request(method, path, body)
        if status != 200:
            raise AssertionError(f"{method} {path} returned {status}: {response}")
        return response
