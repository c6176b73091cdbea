"""The largest batches of each schema type, from many connections, at a broker that is limited to 1 GiB."""

from __future__ import annotations

import json
import os
import re
import struct
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from pathlib import Path

from harness.brokers import Ottla, ottla_binary
from harness.table import expect
from harness.wire import Wire, batch_of, uvarint, varint
from rest import Rest

MIB = 1 << 20
PATIENCE_SECONDS = 600.0
"""Only ends a hang: a request may wait for the work of all the others."""
LOCK_MS = "3600000"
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
    """Sends a request from many clients, and returns the bodies without their padding. Some may get 503."""

    def call(_: int) -> bytes:
        request = urllib.request.Request(url, body, {"Content-Type": "application/x-ndjson"})
        try:
            with urllib.request.urlopen(request, timeout=PATIENCE_SECONDS) as response:
                return response.read().replace(b"x" * 1024, b"")
        except urllib.error.HTTPError as error:
            expect(f"the status of {url}", error.code, 503)
            return b""

    with ThreadPoolExecutor(count) as pool:
        served = [it for it in pool.map(call, range(count)) if it] or [call(0)]
    expect(f"{url} serves a client, at the latest when it is alone", all(served), True)
    return served


def expanding_requests(broker: Ottla, wire: Wire, now: int) -> None:
    """Small requests to the gateway and the console that stand for many megabytes."""
    prefix = create_topic(broker, wire, "pages", "AVRO")
    values = [prefix + text("AVRO", 10), prefix + text("AVRO", 15 * MIB)]
    expect("writing a page", send(broker, "pages", batch_of(values, now, is_gzip=True)), 0)
    records = f"http://{broker.gateway}/v1/topics/pages/records"
    for page in call_at_once(f"{records}?decode=true", HTTP_CLIENTS):
        count = len(json.loads(page)["records"])
        expect("the position after a full or a shortened page", page[:12], b'{"next":"0:%d' % count)

    schema = {"type": "record", "name": "R", "fields": [{"name": "a", "type": "string", "default": "x" * 10_000}]}
    with Rest(broker.registry) as registry:
        registry.ok("POST", "/subjects/defaults/versions", {"schema": json.dumps(schema)})
    call_at_once(f"{records}?schema=defaults&dry_run=true", HTTP_CLIENTS, b"{}\n" * 3100)

    prefix = create_topic(broker, wire, "search", "AVRO")
    values = [prefix + text("AVRO", 10), prefix + text("AVRO", BATCH_BYTES)]
    expect("writing a batch", send(broker, "search", batch_of(values, now, is_gzip=True)), 0)
    call_at_once(f"http://{broker.admin}/message?topic=search&partition=0&offset=0", CONNECTIONS)


def queue_receivers(broker: Ottla, wire: Wire, now: int) -> None:
    """One fetch can acquire more than 1 GiB. What does not fit returns without using up a delivery."""
    create = [str(ottla_binary()), "queue", "create", "jobs", "--partitions", "1", "--brokers", f"127.0.0.1:{broker.port}"]
    subprocess.run([*create, "-c", f"share.record.lock.duration.ms={LOCK_MS}"], check=True, capture_output=True)
    batch = batch_of([b"x" * (33 * MIB)], now, is_gzip=True)
    for _ in range(32):
        expect("writing a job", send(broker, "jobs", batch), 0)
    url = f"http://{broker.gateway}/v1/queues/jobs/topics/jobs/receive?wait_ms=20000"
    pages = call_at_once(f"{url}&limit=500", 1, b"") + call_at_once(f"{url}&limit=2", CONNECTIONS, b"")
    jobs = [it for page in pages for it in json.loads(page)["records"]]
    expect("the jobs' deliveries and values", {(it["deliveries"], it["value"]) for it in jobs}, {(1, "")})
    expect("each job is received once", len({it["offset"] for it in jobs}), len(jobs))


@contextmanager
def limited_broker(data_dir: Path, data_mib: int) -> Iterator[tuple[Ottla, Wire]]:
    # The limit also counts the stacks of threads, whose number depends on the cores.
    cores = ",".join(map(str, sorted(os.sched_getaffinity(0))[:4]))
    broker = Ottla(data_dir, ("taskset", "-c", cores, "prlimit", f"--data={data_mib * MIB}", "--core=0"))
    broker.configure(queues_lock_duration_max_ms=LOCK_MS)
    try:
        broker.start()
        with Wire(f"127.0.0.1:{broker.port}", PATIENCE_SECONDS) as wire:
            yield broker, wire
        broker.stop()
    finally:
        data_dir.with_suffix(".log").write_text(broker.log())
        broker.remove()


def peak_mib(broker: Ottla) -> int:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{broker.pid}/status").read_text())[0]) >> 10


def memory_limit(home: Path) -> str:
    now, waits, refusals = int(time.time() * 1000), [], 0
    with ThreadPoolExecutor(CONNECTIONS) as pool, limited_broker(home / "memory-limit", 1024) as (broker, wire):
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

        expect("the metric counts the refusals", broker.metric("ottla_schema_memory_refusals") >= refusals, True)
        peak = peak_mib(broker)

    # The data limit also counts addresses that the allocator keeps after it has returned their memory, which
    # add up over different kinds of work. So this part checks the resident memory, as a container's limit does.
    with limited_broker(home / "memory-limit-http", 4096) as (broker, wire):
        expanding_requests(broker, wire, now)
        queue_receivers(broker, wire, now)
        http_peak = peak_mib(broker)
        expect(f"the peak of {http_peak} MiB is below 1 GiB", http_peak < 1024, True)
    return f"peak {peak} MiB, {http_peak} MiB for HTTP; {len(waits)} writes to another topic, the slowest in {max(waits):.2f} s"
