"""Changes ACLs and users by raw requests: the caller chooses the broker, and goes on the moment that it answers."""

from __future__ import annotations

import hashlib
import os
import struct

from .login import Login
from .table import expect
from .wire import Wire, compact, string, uvarint

CREATE_ACLS, DELETE_ACLS, ALTER_USERS = 30, 31, 51
TOPIC, LITERAL, DESCRIBE, ALLOW = 2, 3, 8, 3
SCRAM_SHA_256, ITERATIONS = 1, 4096


def set_describe(wire: Wire, user: str, topic: str, allowed: bool) -> None:
    """Create or delete the ACL that lets a user describe a topic."""
    resource = struct.pack(">b", TOPIC) + string(topic) + struct.pack(">b", LITERAL)
    entry = string(f"User:{user}") + string("*") + struct.pack(">bb", DESCRIBE, ALLOW)
    answer = wire.request(CREATE_ACLS if allowed else DELETE_ACLS, 1, struct.pack(">i", 1) + resource + entry)
    expect(f"the change of an ACL of {user}", (answer.take("iih")[2], answer.string()), (0, ""))


def set_password(wire: Wire, login: Login) -> None:
    """Create a user, or replace the password."""
    salt = os.urandom(16)
    salted = hashlib.pbkdf2_hmac("sha256", login.password.encode(), salt, ITERATIONS)
    secret = b"".join(uvarint(len(part) + 1) + part for part in (salt, salted))
    user = compact(login.user) + struct.pack(">bi", SCRAM_SHA_256, ITERATIONS) + secret + b"\0"
    alter_user(wire, uvarint(1) + uvarint(2) + user)


def delete_user(wire: Wire, user: str) -> None:
    """Delete a user that `set_password` has made."""
    alter_user(wire, uvarint(2) + compact(user) + struct.pack(">b", SCRAM_SHA_256) + b"\0" + uvarint(1))


def alter_user(wire: Wire, changes: bytes) -> None:
    answer = wire.request(ALTER_USERS, 0, changes + b"\0", tagged=True)
    answer.number("i")
    answer.uvarint()
    expect(f"the change of user {answer.compact()}", (answer.number("h"), answer.compact()), (0, ""))
