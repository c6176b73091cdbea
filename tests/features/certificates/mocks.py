"""Servers on loopback that Ottla connects to: a TLS endpoint, a web server and an HTTP proxy."""

from __future__ import annotations

import contextlib
import queue
import select
import socket
import socketserver
import ssl
import threading
from http.server import BaseHTTPRequestHandler
from typing import Self
from urllib.parse import urlsplit

from cases import DEADLINE
from peers import ANY_STRENGTH
from pki import Files


def server_context(files: Files, version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers(ANY_STRENGTH)
    context.maximum_version = version
    context.load_cert_chain(files.cert, files.key)
    return context


def relay(client: socket.socket, port: int, first: bytes = b"") -> None:
    """Copy bytes between a client and a loopback port until either side closes."""
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), DEADLINE) as upstream:
        upstream.sendall(first)
        while readable := select.select([client, upstream], [], [], DEADLINE)[0]:
            for source in readable:
                if not (data := source.recv(1 << 16)):
                    return
                (upstream if source is client else client).sendall(data)


class Server(socketserver.ThreadingTCPServer):
    """Serves inside a `with` block."""

    daemon_threads = True

    def __init__(self, handler: type[socketserver.BaseRequestHandler] = socketserver.BaseRequestHandler) -> None:
        super().__init__(("127.0.0.1", 0), handler)
        self.port = self.server_address[1]

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class TlsEndpoint(Server):
    """Presents any certificate, even one with which a broker would not start. Forwards to `upstream` if it is set."""

    def __init__(self) -> None:
        super().__init__()
        self.upstream: int | None = None
        self.current: tuple[ssl.SSLContext, queue.Queue[bool]] | None = None

    def present(self, files: Files, version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3) -> queue.Queue[bool]:
        """The queue gets True for each client that sends data, and False for each that sends a TLS alert."""
        self.current = (server_context(files, version), queue.Queue())
        return self.current[1]

    def finish_request(self, request: socket.socket, client_address: object) -> None:
        if self.current is None:
            return
        context, outcomes = self.current
        try:
            with context.wrap_socket(request, server_side=True) as secured:
                if first := secured.recv(1 << 16):
                    outcomes.put(True)
                    if self.upstream:
                        relay(secured, self.upstream, first)
        except OSError as error:
            # A client that only disconnects, after a timeout for example, has not judged the certificate.
            if isinstance(error, ssl.SSLError) and "ALERT" in str(error.reason):
                outcomes.put(False)


class QuietHandler(BaseHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


class PageHandler(QuietHandler):
    server: WebServer

    def do_GET(self) -> None:
        path = urlsplit(self.path).path
        self.server.requests.append(path)
        status, headers, body = self.server.pages.get(path, (404, {}, b""))
        self.send_response(status)
        for header, value in {"Content-Length": str(len(body)), **headers}.items():
            self.send_header(header, value)
        self.end_headers()
        self.wfile.write(body)


class WebServer(Server):
    """Serves `pages`: status, headers and body by path. Uses HTTPS if it has a certificate."""

    def __init__(self, files: Files | None = None) -> None:
        super().__init__(PageHandler)
        self.context = server_context(files) if files else None
        self.url = f"https://localhost:{self.port}" if files else f"http://127.0.0.1:{self.port}"
        self.pages: dict[str, tuple[int, dict[str, str], bytes]] = {}
        self.requests: list[str] = []
        self.connections = 0

    def finish_request(self, request: socket.socket, client_address: tuple[str, int]) -> None:
        self.connections += 1
        with (
            contextlib.suppress(OSError),
            self.context.wrap_socket(request, server_side=True) if self.context else request as connection,
        ):
            super().finish_request(connection, client_address)


class ProxyHandler(QuietHandler):
    server: Proxy

    def admit(self, authority: str) -> bool:
        self.server.requests.append(f"{self.command} {authority}")
        if authority == urlsplit(self.server.origin.url).netloc:
            return True
        self.send_error(403)
        return False

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        if self.admit(url.netloc):
            request = f"GET {url.path} HTTP/1.0\r\nHost: {url.netloc}\r\n\r\n"
            relay(self.connection, self.server.origin.port, request.encode())

    def do_CONNECT(self) -> None:
        if self.admit(self.path):
            self.send_response(200)
            self.end_headers()
            relay(self.connection, self.server.origin.port)


class Proxy(Server):
    """An HTTP proxy that leads to one web server and nowhere else."""

    def __init__(self, origin: WebServer) -> None:
        super().__init__(ProxyHandler)
        self.origin, self.url = origin, f"http://127.0.0.1:{self.port}"
        self.requests: list[str] = []
