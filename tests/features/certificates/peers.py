"""Clients of a broker's TLS ports: Python's ssl, confluent-kafka, and a visitor of the console."""

from __future__ import annotations

import http.client
import re
import socket
import ssl
import time
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode

from cases import DEADLINE
from confluent_kafka import KafkaError, KafkaException, Producer
from harness.login import trusting
from pki import Files

API_VERSIONS_REQUEST = bytes.fromhex("0000000a 0012 0000 00000001 0000")
HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes.fromhex("000000 04 00 00000000")
"""Opens a connection to the inter-broker port."""
TLS_VERSIONS = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)
ANY_STRENGTH = "DEFAULT:@SECLEVEL=0"
"""Lets OpenSSL use weak certificates, so that Ottla is the side that rejects them."""


@dataclass(frozen=True)
class Exchange:
    """The outcome of one request over a new TLS connection."""

    local_port: int
    error: str | None

    def accepted(self) -> None:
        assert self.error is None, f"the connection was rejected: {self.error}"

    def rejected(self) -> None:
        assert self.error is not None, "the connection was accepted"


def exchange(
    port: int,
    ca: Path,
    own: Files | None = None,
    version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3,
    request: bytes = API_VERSIONS_REQUEST,
    host: str = "localhost",
) -> Exchange:
    """Send a request. Raises if the server's certificate is not valid or nothing happens: neither is a rejection."""
    context = trusting(ca)
    context.set_ciphers(ANY_STRENGTH)
    context.minimum_version = context.maximum_version = version
    if own:
        context.load_cert_chain(own.cert, own.key)
    with socket.create_connection(("127.0.0.1", port), DEADLINE) as plain:
        local_port = plain.getsockname()[1]
        try:
            with context.wrap_socket(plain, server_hostname=host) as secured:
                # In TLS 1.3 the client's handshake ends before the server has checked its certificate.
                secured.sendall(request)
                return Exchange(local_port, None if secured.recv(1) else "closed without a response")
        except ssl.SSLCertVerificationError as error:
            raise AssertionError(f"the server's certificate is not valid: {error}") from None
        except (ssl.SSLError, ConnectionError) as error:
            return Exchange(local_port, str(error))


def served_certificate(port: int) -> str:
    return ssl.get_server_certificate(("127.0.0.1", port), timeout=DEADLINE)


def librdkafka(port: int, ca: Path, own: Files | None = None) -> None:
    """Fetch metadata with confluent-kafka. Fails at the first TLS error, which the library would retry."""
    errors: list[KafkaError] = []
    config = {
        "bootstrap.servers": f"localhost:{port}",
        "broker.address.family": "v4",
        "security.protocol": "SSL",
        "ssl.ca.location": str(ca),
        "ssl.endpoint.identification.algorithm": "https",
        "error_cb": errors.append,
        "log_level": 0,
    }
    if own:
        config |= {"ssl.certificate.location": str(own.cert), "ssl.key.location": str(own.key)}
    producer, deadline = Producer(config), time.monotonic() + DEADLINE
    while True:
        try:
            assert producer.list_topics(timeout=1).brokers, "confluent-kafka got metadata without brokers"
            return
        except KafkaException as error:
            producer.poll(0)
            assert not errors and time.monotonic() < deadline, f"confluent-kafka: {errors[0] if errors else error}"


class Browser:
    """Visits the admin port over HTTPS, and keeps its cookie."""

    def __init__(self, port: int, ca: Path) -> None:
        self.port, self.context = port, trusting(ca)
        self.headers: dict[str, str] = {}

    def request(self, path: str, form: dict[str, str] | None = None) -> tuple[int, str]:
        connection = http.client.HTTPConnection("localhost", self.port)
        plain = socket.create_connection(("127.0.0.1", self.port), DEADLINE)
        connection.sock = self.context.wrap_socket(plain, server_hostname="localhost")
        try:
            connection.request("POST" if form else "GET", path, urlencode(form) if form else None, self.headers)
            response = connection.getresponse()
            if cookie := response.headers["Set-Cookie"]:
                self.headers["Cookie"] = cookie.split(";")[0]
            return response.status, response.read().decode()
        finally:
            connection.close()

    def expect(self, status: int, path: str, form: dict[str, str] | None = None) -> str:
        got, page = self.request(path, form)
        assert got == status, f"{path} returned {got}: {re.sub(r'<[^>]*>', ' ', page.split('<main')[-1]).strip()}"
        return page

    def log_in(self, user: str, password: str) -> None:
        """Log in and load a page. For both, the console connects to the SASL listener as a Kafka client."""
        token = re.search(r'name="token" value="([^"]+)"', self.expect(200, "/sign-in"))
        assert token, "the console has no login form"
        self.expect(303, "/sign-in", {"token": token[1], "user": user, "password": password})
        self.expect(200, "/topics")
