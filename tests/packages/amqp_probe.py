"""Opens an AMQP 1.0 connection and a session, and prints the outcome. As a program, it can run in another network."""

from __future__ import annotations

import argparse
import socket
import ssl
import struct
from typing import BinaryIO

SASL_HEADER, AMQP_HEADER = b"AMQP\x03\x01\x00\x00", b"AMQP\x00\x01\x00\x00"
AMQP_FRAME, SASL_FRAME = 0, 1
OPEN, BEGIN, SASL_MECHANISMS, SASL_INIT, SASL_OUTCOME = 0x10, 0x11, 0x40, 0x41, 0x44
NULL, ZERO, BINARY, STRING, SYMBOL, LIST = b"\x40", b"\x43", b"\xa0", b"\xa1", b"\xa3", b"\xc0"


def sized(constructor: bytes, value: bytes) -> bytes:
    return constructor + bytes([len(value)]) + value


def frame(kind: int, performative: int, *fields: bytes) -> bytes:
    body = bytes([0, 0x53, performative]) + sized(LIST, bytes([len(fields)]) + b"".join(fields))
    return struct.pack(">IBBH", 8 + len(body), 2, kind, 0) + body


def read_fields(stream: BinaryIO, performative: int) -> bytes:
    """The encoded fields of the next frame, which must be of this type."""
    size, header_words = struct.unpack(">IB", stream.read(5))
    body = stream.read(size - 5)[4 * header_words - 5 :]
    assert body[:3] == bytes([0, 0x53, performative]), f"expected performative {performative:#x}, got {body!r}"
    return body[6:] if body[3:4] == LIST else body[12:]


def handshake(connection: socket.socket, login: str | None) -> str:
    stream = connection.makefile("rb")
    connection.sendall(SASL_HEADER)
    assert stream.read(8) == SASL_HEADER
    read_fields(stream, SASL_MECHANISMS)

    mechanism, response = (b"PLAIN", "\0" + login.replace(":", "\0", 1)) if login else (b"ANONYMOUS", "")
    connection.sendall(frame(SASL_FRAME, SASL_INIT, sized(SYMBOL, mechanism), sized(BINARY, response.encode())))
    if not read_fields(stream, SASL_OUTCOME).startswith(b"\x50\x00"):
        return "authentication failed"

    connection.sendall(AMQP_HEADER + frame(AMQP_FRAME, OPEN, sized(STRING, b"probe")))
    assert stream.read(8) == AMQP_HEADER
    read_fields(stream, OPEN)

    # A broker also sends `open` before it refuses a connection.
    connection.sendall(frame(AMQP_FRAME, BEGIN, NULL, ZERO, ZERO, ZERO))
    read_fields(stream, BEGIN)
    return "opened"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", metavar="HOST:PORT")
    parser.add_argument("--user", metavar="NAME:PASSWORD")
    parser.add_argument("--ca", metavar="FILE", help="use TLS, and trust this CA")
    given = parser.parse_args()

    host, _, port = given.address.rpartition(":")
    connection = socket.create_connection((host, int(port)), timeout=60)
    if given.ca:
        connection = ssl.create_default_context(cafile=given.ca).wrap_socket(connection, server_hostname=host)
    with connection:
        print(handshake(connection, given.user))


if __name__ == "__main__":
    main()
