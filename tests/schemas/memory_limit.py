"""The largest batches of each schema type, from many connections, at a broker that is limited to 1 GiB."""

from __future__ import annotations

import json
import os
import re
import struct
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path

from harness.brokers import Ottla
from harness.table import expect
from harness.wire import Wire, batch_of, uvarint, varint
from rest import PATIENCE_SECONDS, Rest

MIB = 1 << 20
CONNECTIONS = 16
HTTP_CLIENTS = 48
BATCH_BYTES = 64 * MIB - 4096
"""The payloads of a batch that is just within the limit on its decompressed size."""
REQUEST_TIMED_OUT, INVALID_RECORD = 7, 87
SCHEMAS = {
    "AVRO": '"string"',
    "PROTOBUF": 'syntax = "proto3"; message Note { string text = 1; }',
    "JSON": json.dumps({"type": ["string", "array"]}),
}


def text(kind: str, size: int) -> bytes:
    before, after = {"AVRO": (varint(size), b""), "PROTOBUF": (b"\0\x0a" + uvarint(size), b""), "JSON": (b'"', b'"')}[kind]
    return before + b"x" * size + after


def objects(size: int) -> bytes:
    """JSON that takes many times its size once it is parsed."""
    return b"[" + b'{"v":0},' * (size // 8) + b"0]"


def loads(kind: str) -> list[tuple[list[bytes], int]]:
    """The payloads of each batch, and the error code that it must get."""
    # The time limit of validation, which a busy machine reaches, is checked only from the 16th record.
    many = [text(kind, BATCH_BYTES // 15)] * 15
    if kind == "JSON":
        return [(many, 0), ([objects(8 * MIB)], 0), ([objects(BATCH_BYTES)], INVALID_RECORD)]
    return [(many, 0), ([text(kind, BATCH_BYTES)], 0)]


def create_topic(broker: Ottla, wire: Wire, topic: str, kind: str) -> bytes:
    """Creates a topic with payload validation, and returns the prefix of its values."""
    expect(f"creating {topic}", wire.create_topic(topic, ottla_value_schema_payload_validation="true"), 0)
    with Rest(broker.registry) as registry:
        version = registry.ok("POST", f"/subjects/{topic}-value/versions", {"schemaType": kind, "schema": SCHEMAS[kind]})
    return struct.pack(">bi", 0, version["id"])


def send(broker: Ottla, topic: str, batch: bytes) -> int:
    deadline, code = time.monotonic() + PATIENCE_SECONDS, REQUEST_TIMED_OUT
    with Wire(f"127.0.0.1:{broker.port}", PATIENCE_SECONDS) as wire:
        while code == REQUEST_TIMED_OUT and time.monotonic() < deadline:
            code = wire.produce(topic, 0, batch)[0]
    return code


def call_at_once(url: str, count: int, body: bytes | None = None) -> list[bytes]:
    """Sends a request from many clients, and returns the bodies' starts and ends. Some may get 503."""

    def call(_: int) -> bytes:
        request = urllib.request.Request(url, body, {"Content-Type": "application/x-ndjson"})
        try:
            with urllib.request.urlopen(request, timeout=PATIENCE_SECONDS) as response:
                data = response.read()
                return data[:100] + data[-100:]
        except urllib.error.HTTPError as error:
            expect(f"the status of {url}", error.code, 503)
            return b""

    with ThreadPoolExecutor(count) as pool:
        served = [it for it in pool.map(call, range(count)) if it]
    expect(f"{url} serves some clients", bool(served), True)
    return served


def expanding_requests(broker: Ottla, wire: Wire, now: int) -> None:
    """Small requests to the gateway and the console that stand for many megabytes."""
    prefix = create_topic(broker, wire, "pages", "AVRO")
    values = [prefix + text("AVRO", 10), prefix + text("AVRO", 15 * MIB)]
    expect("writing a page", send(broker, "pages", batch_of(values, now, is_gzip=True)), 0)
    records = f"http://{broker.gateway}/v1/topics/pages/records"
    for page in call_at_once(f"{records}?decode=true", HTTP_CLIENTS):
        count = 2 if b"x" * 11 in page else 1
        expect("the position after a full or a shortened page", page[:12], b'{"next":"0:%d' % count)

    schema = {"type": "record", "name": "R", "fields": [{"name": "a", "type": "string", "default": "x" * 10_000}]}
    with Rest(broker.registry) as registry:
        registry.ok("POST", "/subjects/defaults/versions", {"schema": json.dumps(schema)})
    call_at_once(f"{records}?schema=defaults&dry_run=true", HTTP_CLIENTS, b"{}\n" * 3100)

    prefix = create_topic(broker, wire, "search", "AVRO")
    values = [prefix + text("AVRO", 10), prefix + text("AVRO", BATCH_BYTES)]
    expect("writing a batch", send(broker, "search", batch_of(values, now, is_gzip=True)), 0)
    call_at_once(f"http://{broker.admin}/message?topic=search&partition=0&offset=0", CONNECTIONS)


def memory_limit(home: Path) -> str:
    # The limit also counts the stacks of threads, whose number depends on the cores.
    cores = ",".join(map(str, sorted(os.sched_getaffinity(0))[:4]))
    broker = Ottla(home / "memory-limit", ("taskset", "-c", cores, "prlimit", f"--data={1024 * MIB}", "--core=0"))
    now, waits, refusals = int(time.time() * 1000), [], 0
    with ThreadPoolExecutor(CONNECTIONS) as pool, ExitStack() as stack:
        stack.callback(broker.remove)
        stack.callback(lambda: (home / "memory-limit.log").write_text(broker.log()))
        broker.start()
        wire = stack.enter_context(Wire(f"127.0.0.1:{broker.port}", PATIENCE_SECONDS))
        small = batch_of([create_topic(broker, wire, "other", "JSON") + text("JSON", 100)], now)
        for kind in SCHEMAS:
            prefix = create_topic(broker, wire, kind, kind)
            batches = [(batch_of([prefix + it for it in values], now, is_gzip=True), code) for values, code in loads(kind)]
            batches = (batches * CONNECTIONS)[:CONNECTIONS]
            sent = [pool.submit(send, broker, kind, batch) for batch, _ in batches]
            while wait(sent, 0.02).not_done:
                began = time.monotonic()
                expect(f"another topic's error code beside {kind}", wire.produce("other", 0, small)[0], 0)
                waits.append(time.monotonic() - began)
            codes = [code for _, code in batches]
            expect(f"the error codes for {kind}", [it.result() for it in sent], codes)
            refusals += codes.count(INVALID_RECORD)

        expanding_requests(broker, wire, now)
        expect("the metric counts the refusals", broker.metric("ottla_schema_memory_refusals") >= refusals, True)
        peak = int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{broker.pid}/status").read_text())[0]) >> 10
        broker.stop()
    return f"peak {peak} MiB; {len(waits)} writes to another topic, the slowest in {max(waits):.2f} s"
