"""The new broker has the delegation tokens that a release has issued. No command manages them."""

from __future__ import annotations

import struct
from pathlib import Path

from harness import releases
from harness.table import eventually, expect
from harness.wire import SASL_AUTHENTICATE, SASL_HANDSHAKE, Reader, Wire, string
from sandbox import Sandbox

CREATE, DESCRIBE = 38, 41
PASSWORD = "a-password-that-is-long-enough-to-sign-tokens"


def request(sandbox: Sandbox, api: int, body: bytes) -> Reader:
    """Sends a request as the user `admin`, and returns the response after its error code."""
    login = f"\0admin\0{PASSWORD}".encode()
    authentication = [(SASL_HANDSHAKE, string("PLAIN")), (SASL_AUTHENTICATE, struct.pack(">i", len(login)) + login)]
    with Wire(sandbox.broker.bootstrap) as wire:
        for key, data in (*authentication, (api, body)):
            response = wire.request(key, 1, data)
            expect(f"the error code of Kafka API {key}", response.number("h"), 0)
    return response


def describe(sandbox: Sandbox) -> list[tuple[object, ...]]:
    """The owner, times, id, HMAC and number of renewers of each token."""
    it = request(sandbox, DESCRIBE, struct.pack(">i", -1))
    return sorted(
        (it.string(), it.string(), it.take("qqq"), it.string(), bytes(it.bytes(it.number("i"))), it.number("i"))
        for _ in range(it.number("i"))
    )


def check(release: str, new: Path) -> None:
    sandbox = Sandbox(releases.binary(release))
    broker = sandbox.broker
    (sandbox.home / "password").write_text(PASSWORD)
    secret = f"file:{sandbox.home / 'password'}"
    broker.configure(kafka_protocol="SASL_PLAINTEXT", security_admin_password=secret, delegation_tokens_secret=secret)
    with sandbox:
        # The first token is in a checkpoint, and the second only in the log.
        request(sandbox, CREATE, struct.pack(">iq", 0, -1))
        broker.stop()
        broker.start()
        request(sandbox, CREATE, struct.pack(">iq", 0, -1))
        tokens = describe(sandbox)
        expect("the number of tokens", len(tokens), 2)
        broker.kill()

        broker.binary = new
        broker.start()
        eventually("the tokens after the upgrade", lambda: describe(sandbox), tokens)
        sandbox.output("cluster upgrade --apply --user admin --password-file password", new)
        broker.stop()
        broker.start()
        eventually("the tokens at the newest cluster version", lambda: describe(sandbox), tokens)
