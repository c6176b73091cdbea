"""Tenants and views. `tests/integration/apis/released_tenants.rs` checks the result."""

from __future__ import annotations

import json

from .commands import KEPT, PASSWORD, Commands

LIMITS = (
    "--storage 1000000001 --partitions 102 --groups 103 --transactional-ids 104 --schemas 105 --connections 106 "
    "--produce-rate 10000007 --fetch-rate 10000008 --request-percentage 109"
)
NEW_PASSWORD = "--new-password-file -"


def write_tenant(operator: Commands, listener: str, stage: str, is_tiered: bool) -> None:
    """Leaves a tenant that is named after the stage, and a deleted one. `listener` requires SASL."""
    operator(f"tenant create {stage}-gone --admin ann {NEW_PASSWORD}", PASSWORD)
    operator.login(f"ann@{stage}-gone", listener)(f"topic create orders {KEPT}")
    operator(f"tenant delete {stage}-gone --yes")
    operator(f"tenant create {stage} --admin ann {NEW_PASSWORD}", PASSWORD)
    operator(f"tenant alter {stage} {LIMITS}")

    ann = operator.login(f"ann@{stage}", listener)
    ann(f"user create bob {NEW_PASSWORD}", PASSWORD)
    ann("acl allow --principal bob --topic orders --operation read")
    ann("quota set --principal bob --consumer-byte-rate 7000000")
    ann(f"topic create orders {KEPT} --config remote.storage.enable={str(is_tiered).lower()}")
    orders = "".join(f'{key}:{{"tenant":"{stage}","total":{total}}}\n' for total, key in enumerate("abc", 1))
    ann("produce orders --key-separator : --transactional-id till", orders)
    ann("group reset billing --topics orders --to 2 --apply")
    ann("schema register customers-value --type avro", json.dumps({"type": "record", "name": stage, "fields": []}))


def write_views(operator: Commands, listener: str, stage: str) -> None:
    """Leaves the tenant's own view, one that the default tenant has accepted, an offer and a deleted view."""
    ann = operator.login(f"ann@{stage}", listener)
    ann("view create large --from orders --filter total>1")
    ann("view create gone --from orders")
    ann("view delete gone --yes")
    ann(f"view create {stage}-accepted --from orders --filter @key=a --to-tenant default")
    ann(f"view create {stage}-offered --from orders --filter total=3 --to-tenant default")
    operator(f"view accept {stage}-accepted --from-tenant {stage}")
