"""Recomputes every balance from the ledger, and exits with 1 if the compacted topic disagrees."""

import json
import sys
from collections import Counter

from topics import read_balances, replay


def main() -> None:
    replayed: Counter[str] = Counter()
    outcomes: Counter[str] = Counter()
    for _, value in replay("example.ledger"):
        event = json.loads(value)
        outcomes[event["outcome"]] += 1
        if event["outcome"] == "booked":
            replayed[event["to"]] += event["cents"]
            if "from" in event:
                replayed[event["from"]] -= event["cents"]

    stored = read_balances()
    print("ACCOUNT  LEDGER  BALANCE")
    for account in sorted(replayed.keys() | stored.keys()):
        print(f"{account:7}  {replayed[account]:6}  {stored.get(account, 0):7}")
    if dict(replayed) != stored:
        sys.exit("the balances do not match the ledger")
    print(f"{outcomes['booked']} payments booked, {outcomes['declined']} declined; the balances match the ledger")


if __name__ == "__main__":
    main()
