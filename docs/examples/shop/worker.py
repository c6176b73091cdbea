"""Takes orders from the queue and sends each to the shipping service. Usage: worker.py NAME SHIPPING_URL"""
# mypy: disable-error-code="import-not-found"

import json
import os
import signal
import sys
import threading
from http.client import HTTPException
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from confluent_kafka import AcknowledgeType, ShareConsumer


def ship(url: str, order: bytes) -> tuple[AcknowledgeType, str]:
    """Calls the shipping service, and decides what happens to the order's record."""
    try:
        # Delivery is at least once. The key lets the service recognize an order that it has already shipped.
        headers = {"Content-Type": "application/json", "Idempotency-Key": str(json.loads(order)["id"])}
    except (ValueError, KeyError, TypeError):
        return AcknowledgeType.REJECT, "rejected: not an order"

    try:
        with urlopen(Request(url, order, headers), timeout=5):
            return AcknowledgeType.ACCEPT, "shipped"
    except HTTPError as error:
        if error.code == 422:  # The order itself is the problem, so a retry would fail too.
            return AcknowledgeType.REJECT, f"rejected: {error.reason}"
        return AcknowledgeType.RELEASE, f"will be retried: {error.reason}"
    except (OSError, HTTPException) as error:
        return AcknowledgeType.RELEASE, f"will be retried: {error}"


def main(name: str, url: str) -> None:
    stopping = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stopping.set())

    config = {
        "bootstrap.servers": os.environ["OTTLA_BROKERS"],
        "group.id": "example.shipping",
        "share.acknowledgement.mode": "explicit",
        # Five calls that time out still end within the lock duration of 30 seconds.
        "max.poll.records": 5,
    }
    with ShareConsumer(config) as consumer:
        consumer.subscribe(["example.orders"])
        while not stopping.is_set():
            for message in consumer.poll(0.5):
                if message.error():
                    print(f"{name}: {message.error()}", file=sys.stderr)
                    continue
                outcome, text = ship(url, message.value() or b"")
                consumer.acknowledge(message, outcome)
                key = (message.key() or b"").decode(errors="replace")
                sys.stdout.write(f"{name}  {key}  delivery {message.delivery_count()}  {text}\n")

            # A record whose acknowledgement fails may be delivered again, so there is nothing to undo.
            for error in consumer.commit_sync().values():
                if error:
                    print(f"{name}: not acknowledged: {error}", file=sys.stderr)


if __name__ == "__main__":
    main(*sys.argv[1:])
