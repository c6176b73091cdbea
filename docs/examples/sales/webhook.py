"""Stands in for a partner's HTTP API, and appends each sale to DIRECTORY/webhook.jsonl. Usage: webhook.py DIRECTORY"""

import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

DIRECTORY = Path(sys.argv[1])
received: set[str] = set()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        sale = self.rfile.read(int(self.headers["Content-Length"]))
        if (key := self.headers["Idempotency-Key"]) not in received:
            with open(DIRECTORY / "webhook.jsonl", "ab") as file:
                file.write(sale + b"\n")
            received.add(key)
        self.send_response_only(204)
        self.end_headers()


with HTTPServer(("127.0.0.1", 0), Handler) as server:
    (DIRECTORY / "webhook.url").write_text(f"http://127.0.0.1:{server.server_port}/sales\n")
    server.serve_forever()
