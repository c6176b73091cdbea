"""Processes each pending payment exactly once, and exits."""
# mypy: disable-error-code="import-not-found"

import argparse
import json
import os
import sys
import time
from collections.abc import Callable
from contextlib import closing
from typing import Any

from confluent_kafka import KafkaException, Producer, TopicPartition
from topics import new_consumer, read_balances, read_to_end


def decide(payment: dict[str, Any], balances: dict[str, int]) -> dict[str, int]:
    """Returns the balances that a payment changes, or none if it is declined. A deposit has no payer."""
    payer, payee, cents = payment.get("from"), payment["to"], payment["cents"]
    if cents <= 0 or payer == payee or (payer and balances.get(payer, 0) < cents):
        return {}
    changed = {payer: balances[payer] - cents} if payer else {}
    return changed | {payee: balances.get(payee, 0) + cents}


def retry(operation: Callable[..., object], *arguments: object) -> None:
    """Repeats a transactional call whose outcome is unknown, for example after a timeout."""
    while True:
        try:
            operation(*arguments)
            return
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def process_payments(producer: Producer, delay: float, crash_at: str | None) -> None:
    balances = read_balances()
    print(f"restored balances: {dict(sorted(balances.items()))}")

    with closing(new_consumer()) as consumer:
        # Without an offset, the consumer starts at the offset that the last transaction committed.
        for message in read_to_end(consumer, [TopicPartition("example.payments", 0)]):
            payment = json.loads(message.value() or b"")
            changed = decide(payment, balances)
            outcome = "booked" if changed else "declined"

            producer.begin_transaction()
            producer.produce("example.ledger", json.dumps(payment | {"outcome": outcome}), payment["id"])
            for account, cents in changed.items():
                producer.produce("example.balances", str(cents), account)
            offsets = consumer.position(consumer.assignment())
            retry(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata())

            time.sleep(delay)
            if payment["id"] == crash_at:
                producer.flush()
                print(f"{crash_at}  written, but not committed: crashing now", flush=True)
                os._exit(9)

            retry(producer.commit_transaction)
            balances |= changed
            payer = payment.get("from", "cash")
            print(f"{payment['id']}  {payer:4} -> {payment['to']:4}  {payment['cents']:6}  {outcome}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--delay", type=float, default=0, help="seconds to keep each transaction open")
    parser.add_argument("--crash-at", metavar="ID", help="exit in the middle of this payment's transaction")
    options = parser.parse_args()

    producer = Producer({"bootstrap.servers": os.environ["OTTLA_BROKERS"], "transactional.id": "example.bank"})
    # Fences the previous instance and ends its transaction. Only then is it safe to read the balances.
    retry(producer.init_transactions)
    while True:
        try:
            process_payments(producer, options.delay, options.crash_at)
            return
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            print(f"aborting, and continuing from the last commit: {error}", file=sys.stderr)
            retry(producer.abort_transaction)


if __name__ == "__main__":
    main()
