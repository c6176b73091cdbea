"""Delegation tokens by raw requests, because neither the CLI nor librdkafka has them."""

from __future__ import annotations

import hashlib
import hmac
import secrets
import struct
from base64 import b64decode, b64encode
from dataclasses import dataclass

from harness.login import trusting
from harness.table import expect
from harness.wire import SASL_AUTHENTICATE, SASL_HANDSHAKE, Reader, Wire, string

from .users import PATIENCE_SECONDS, User

CREATE, EXPIRE, DESCRIBE = 38, 40, 41


@dataclass(frozen=True)
class Token:
    id: str
    secret: bytes


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def parse(user: User, answer: Reader) -> Token:
    user.screen("a token's owner", answer.string() + answer.string())
    answer.take("qqq")
    return Token(answer.string(), answer.bytes(answer.number("i")))


def create(user: User) -> Token:
    with user.wire() as wire:
        answer = wire.request(CREATE, 1, struct.pack(">iq", 0, -1))
    expect("the error of CreateDelegationToken", answer.number("h"), 0)
    return parse(user, answer)


def listed(user: User) -> list[Token]:
    """The tokens that the user may describe. None has a renewer."""
    with user.wire() as wire:
        answer = wire.request(DESCRIBE, 1, struct.pack(">i", -1))
    expect("the error of DescribeDelegationToken", answer.number("h"), 0)
    return [(parse(user, answer), answer.number("i"))[0] for _ in range(answer.number("i"))]


def expire(user: User, token: Token) -> int:
    """Returns the error code."""
    with user.wire() as wire:
        return wire.request(EXPIRE, 1, sized(token.secret) + struct.pack(">q", -1)).number("h")


def sees(user: User, token: Token, topic: str) -> bool | None:
    """Whether a client with the token finds a topic in the user's cluster. None if the token is refused."""
    with Wire(user.bootstrap, PATIENCE_SECONDS) as wire:
        wire.socket = trusting(user.login.authority).wrap_socket(wire.socket, server_hostname="127.0.0.1")
        expect("the error of SaslHandshake", wire.request(SASL_HANDSHAKE, 1, string("SCRAM-SHA-256")).number("h"), 0)
        first = f"n={token.id},r={secrets.token_hex(16)},tokenauth=true"
        challenge = exchange(wire, f"n,,{first}")
        if challenge is None or exchange(wire, final_message(token, first, challenge)) is None:
            return None
        return wire.partitions(topic) > 0


def exchange(wire: Wire, message: str) -> str | None:
    answer = wire.request(SASL_AUTHENTICATE, 1, sized(message.encode()))
    code, _ = answer.number("h"), answer.string()
    return None if code else answer.bytes(answer.number("i")).decode()


def final_message(token: Token, first: str, challenge: str) -> str:
    fields = dict(it.split("=", 1) for it in challenge.split(","))
    salted = hashlib.pbkdf2_hmac("sha256", b64encode(token.secret), b64decode(fields["s"]), int(fields["i"]))
    key, final = hmac.digest(salted, b"Client Key", "sha256"), f"c=biws,r={fields['r']}"
    signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{final}".encode(), "sha256")
    return f"{final},p={b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True))).decode()}"
