"""Hooks for schemathesis that keep its requests short, and let many of them get past the gateway's first checks.

Random names and receipts would almost never exist. The hooks replace only well-formed values, and only some of them.
"""

from __future__ import annotations

import itertools
import re
import zlib
from typing import Any

import requests
import schemathesis

TOPICS = ("orders", "orders", "openapi.empty", "openapi.missing")
QUEUE, CONSUMER_GROUP = "workers", "openapi.consumers"
SETTLEMENTS = ("acknowledge", "release", "reject", "renew")
STARTS = ("from", "offset", "time")
# Each of these is refused with most bodies or values.
INPUT_OPTIONS = ("columns", "skip_lines", "trim", "null", "encoding")
SCHEMA_OPTIONS = ("decimal_comma", "date_format", "time_counts", "json_encoding", "key_schema_version")
WAIT_MS_MAX = 60_000
REQUESTS = itertools.count()


def pick(value: object, choices: tuple[Any, ...]) -> Any:
    return choices[zlib.crc32(repr(value).encode()) % len(choices)]


def end_stream(response: requests.Response, **_: object) -> None:
    """Reads only the start of an event stream, which never ends."""
    if response.headers.get("Content-Type") == "text/event-stream":
        response._content = next(response.iter_content(chunk_size=None), b"")
        response._content_consumed = True
        response.raw.close()


def shorten_wait(query: dict[str, Any]) -> None:
    waits = query.get("wait_ms")
    for wait in waits if isinstance(waits, list) else [waits]:
        if re.fullmatch(r"\+?[0-9]{1,20}", str(wait)) and 10 < int(wait) <= WAIT_MS_MAX:
            query["wait_ms"] = 10


def use_receipt(case: schemathesis.Case) -> None:
    url = f"{case.operation.schema.get_base_url()}/v1/queues/{QUEUE}/topics/orders/receive?wait_ms={WAIT_MS_MAX}"
    (record,) = requests.post(url).json()["records"]
    case.path_parameters["group"], case.query = QUEUE, {"receipt": record["receipt"]}
    if isinstance(case.body, dict) and isinstance(case.body.get("receipts"), list):
        case.body["receipts"] = []


def use_partitions(case: schemathesis.Case) -> None:
    offsets = case.body.get("offsets") if isinstance(case.body, dict) else None
    if isinstance(offsets, list):
        case.path_parameters["group"] = CONSUMER_GROUP
        for offset in offsets:
            if isinstance(offset, dict) and isinstance(offset.get("topic"), str):
                offset |= {"topic": "orders", "partition": pick(offset, (0, 1))}


def make_plausible(case: schemathesis.Case, operation: str) -> None:
    query = case.query or {}
    for name in [it for it in STARTS if it in query][1:]:
        del query[name]
    for name in INPUT_OPTIONS + SCHEMA_OPTIONS:
        query.pop(name, None)
    for name in {"schema", "key_schema"} & set(query):
        query[name] = "openapi-value"
    if "schema_version" in query:
        query["schema_version"] = "latest"
    if operation in SETTLEMENTS:
        use_receipt(case)
    if operation == "commitOffsets":
        use_partitions(case)


@schemathesis.hook
def before_call(_context: object, case: schemathesis.Case, kwargs: dict[str, Any]) -> None:
    path = case.path_parameters or {}
    if re.fullmatch(r"[\w.-]{1,249}", str(path.get("topic", "")), re.ASCII) and path["topic"] not in TOPICS:
        path["topic"] = pick(path["topic"], TOPICS)
    # Each new group would count towards the broker's limits.
    if re.fullmatch(r"\w{1,249}", str(path.get("group", "")), re.ASCII) and path["group"] != QUEUE:
        path["group"] = pick(path["group"], (QUEUE, CONSUMER_GROUP))
    shorten_wait(case.query or {})
    if next(REQUESTS) % 2:
        make_plausible(case, case.operation.definition.raw["operationId"])
    kwargs["hooks"] = {"response": end_stream}


@schemathesis.hook
def after_call(_context: object, case: schemathesis.Case, response: schemathesis.Response) -> None:
    with open("statuses", "a") as statuses:
        print(case.operation.definition.raw["operationId"], response.status_code, file=statuses)
