"""An issuer of tokens on a local port: it serves its public key, and OAuth's grant for client credentials."""

from __future__ import annotations

import json
import subprocess
import threading
import time
from base64 import b64decode, urlsafe_b64encode
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness import programs

AUDIENCE = "ottla"
TOKEN_SECONDS = 3600
KEY_ID = "the-only-key"


def encoded(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")


def openssl(*arguments: str, given: bytes = b"") -> bytes:
    command = [programs.apt("openssl", "openssl"), *arguments]
    return subprocess.run(command, input=given, capture_output=True, check=True).stdout


class Issuer(ThreadingHTTPServer):
    """Serves until it is closed."""

    def __init__(self, home: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.audiences: dict[str, str] = {}
        """For which service each client gets tokens, by "id:secret"."""
        self.key = str(home / "issuer.key")
        openssl("genrsa", "-out", self.key, "2048")
        modulus = openssl("rsa", "-in", self.key, "-noout", "-modulus").decode().strip().removeprefix("Modulus=")
        numbers = {"n": encoded(bytes.fromhex(modulus)), "e": "AQAB"}
        self.keys = {"keys": [{"kty": "RSA", "alg": "RS256", "use": "sig", "kid": KEY_ID, **numbers}]}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def token(self, user: str, audience: str) -> str:
        now = int(time.time())
        header = {"alg": "RS256", "typ": "JWT", "kid": KEY_ID}
        claims = {"iss": self.url, "aud": audience, "sub": user, "iat": now, "exp": now + TOKEN_SECONDS}
        signed = ".".join(encoded(json.dumps(part).encode()) for part in (header, claims))
        return f"{signed}.{encoded(openssl('dgst', '-sha256', '-sign', self.key, given=signed.encode()))}"


class Handler(BaseHTTPRequestHandler):
    server: Issuer

    def do_GET(self) -> None:
        self.answer(HTTPStatus.OK, self.server.keys)

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        client = b64decode(self.headers["Authorization"].removeprefix("Basic ")).decode()
        if audience := self.server.audiences.get(client):
            token = self.server.token(client.partition(":")[0], audience)
            self.answer(HTTPStatus.OK, {"access_token": token, "token_type": "Bearer", "expires_in": TOKEN_SECONDS})
        else:
            self.answer(HTTPStatus.UNAUTHORIZED, {"error": "invalid_client"})

    def answer(self, status: HTTPStatus, body: object) -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def log_request(self, *_: object) -> None:
        """Requests that succeed are not worth a line."""
