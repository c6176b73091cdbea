"""Stands in for a carrier's HTTP API, and has an outage. Usage: shipping.py DIRECTORY

It reads the countries that it serves from DIRECTORY/countries, and appends to DIRECTORY/shipments.jsonl.
"""

import json
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

OUTAGE_AFTER_SHIPMENTS = 8
OUTAGE_SECONDS = 3


class Shipping(HTTPServer):
    def __init__(self, directory: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.directory = directory
        self.shipped: set[str] = set()
        self.down_until: float | None = None

    def ship(self, key: str, order: dict[str, object]) -> tuple[int, str]:
        if len(self.shipped) == OUTAGE_AFTER_SHIPMENTS:
            self.down_until = self.down_until or time.monotonic() + OUTAGE_SECONDS
            if time.monotonic() < self.down_until:
                return 503, "the shipping service is down"
        if order.get("country") not in (self.directory / "countries").read_text().split():
            return 422, "no shipping to this country"
        if key in self.shipped:
            return 200, "already shipped"

        with open(self.directory / "shipments.jsonl", "a") as shipments:
            print(json.dumps(order), file=shipments)
        self.shipped.add(key)
        return 201, "shipped"


class Handler(BaseHTTPRequestHandler):
    server: Shipping

    def do_POST(self) -> None:
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response_only(*self.server.ship(self.headers["Idempotency-Key"], order))
        self.end_headers()


if __name__ == "__main__":
    with Shipping(Path(sys.argv[1])) as server:
        (server.directory / "shipping.url").write_text(f"http://127.0.0.1:{server.server_port}/shipments\n")
        server.serve_forever()
