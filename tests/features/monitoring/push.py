"""The push by OTLP, to a collector that decodes it with OpenTelemetry's own messages."""

from __future__ import annotations

import itertools
import queue
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from opentelemetry.proto.collector.metrics.v1 import metrics_service_pb2 as service
from opentelemetry.proto.metrics.v1.metrics_pb2 import AGGREGATION_TEMPORALITY_CUMULATIVE, ResourceMetrics

from harness.brokers import BrokerFailed, Ottla, ottla_binary
from harness.routes import Routes
from harness.table import eventually, expect

from .samples import GROUP, PATIENCE_SECONDS, RECORDS, TOPIC, Key, fill, scrape, text_of

FAILS, WORKS_AGAIN = "failed to push metrics to admin.otlp", "resumed pushing metrics to admin.otlp"
SECRET = "Bearer s3cr3t"
RESTLESS = ("process_", "ottla_disk_free", "ottla_otlp_pushes", "ottla_log_scrubbed")
"""These change while no client does anything."""


@dataclass
class Push:
    path: str
    headers: Message
    body: bytes

    def decoded(self) -> ResourceMetrics:
        request = service.ExportMetricsServiceRequest.FromString(self.body)
        size = request.ByteSize()
        request.DiscardUnknownFields()
        expect("bytes in fields that OTLP does not have", size - request.ByteSize(), 0)
        (only,) = request.resource_metrics
        return only


class Collector(ThreadingHTTPServer):
    """Keeps what is pushed."""

    def __init__(self, port: int = 0) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.pushes: queue.Queue[Push] = queue.Queue()
        self.answer: tuple[int, bytes] | None = (200, b"")
        """Status and body. With `None` it is silent until the broker gives up."""

    def take(self) -> Push:
        return self.pushes.get(timeout=PATIENCE_SECONDS)


class Handler(BaseHTTPRequestHandler):
    server: Collector

    def do_POST(self) -> None:
        answer = self.server.answer
        self.server.pushes.put(Push(self.path, self.headers, self.rfile.read(int(self.headers["Content-Length"]))))
        # The broker may close the connection at any time.
        with suppress(OSError):
            if answer is None:
                self.rfile.read()
                return
            self.send_response(answer[0])
            self.send_header("Content-Length", str(len(answer[1])))
            self.end_headers()
            self.wfile.write(answer[1])

    def log_message(self, *_: object) -> None:
        """The test tells what went wrong."""


@contextmanager
def pushing(home: Path, url: str, tls: ssl.SSLContext | None = None, **config: str) -> Iterator[tuple[Collector, Ottla]]:
    """A collector, and a broker that is not started yet. `url` has {} for the port."""
    with Collector() as collector:
        if tls:
            collector.socket = tls.wrap_socket(collector.socket, server_side=True)
        threading.Thread(target=collector.serve_forever, daemon=True).start()
        broker = Ottla(home / "data", admin_otlp=url.format(collector.server_port), admin_otlp_seconds="1", **config)
        try:
            yield collector, broker
        finally:
            broker.remove()
            collector.shutdown()


def as_samples(pushed: ResourceMetrics) -> dict[Key, float]:
    """The series that Prometheus makes of a push."""
    samples = {}
    for metric in pushed.scope_metrics[0].metrics:
        for point in getattr(metric, metric.WhichOneof("data")).data_points:
            labels = frozenset((label.key, label.value.string_value) for label in point.attributes)
            if not metric.HasField("histogram"):
                expect(f"the value of {metric.name}", point.WhichOneof("value"), "as_double")
                samples[metric.name, labels] = point.as_double
                continue
            samples[f"{metric.name}_sum", labels], samples[f"{metric.name}_count", labels] = point.sum, point.count
            bounds = [*point.explicit_bounds, float("inf")]
            for bound, count in zip(bounds, itertools.accumulate(point.bucket_counts), strict=True):
                samples[f"{metric.name}_bucket", labels | {("le", str(bound))}] = count
    return samples


def what_is_pushed_equals_what_is_scraped(home: Path) -> None:
    with pushing(home, "http://127.0.0.1:{}", cluster_name="shop") as (collector, broker):
        before = time.time()
        broker.start()
        fill(broker.bootstrap, 1)

        def differences() -> list[Key]:
            pushed, scraped = as_samples(collector.take().decoded()), scrape(broker)
            unequal = {key for key, _ in pushed.items() ^ scraped.items() if not key[0].startswith(RESTLESS)}
            return list(unequal | (pushed.keys() ^ scraped.keys()))

        eventually("series that differ", differences, [], PATIENCE_SECONDS)
        push = collector.take()
        pushed, samples = push.decoded(), as_samples(push.decoded())
        print(f"{len(samples)} series are pushed as they are scraped, in {len(push.body)} bytes", flush=True)
        expect("lag", samples["ottla_group_lag_records", frozenset({("group", GROUP), ("topic", TOPIC)})], RECORDS)
        head = (push.path, push.headers["Content-Type"], push.headers["Authorization"])
        expect("path and headers", head, ("/v1/metrics", "application/x-protobuf", None))
        with Routes(broker.bootstrap) as routes:
            wanted = {"service.name": "ottla", "service.namespace": "shop", "service.instance.id": "1"}
            wanted["ottla.cluster.id"] = routes.cluster()[0]
        attributes = {label.key: label.value.string_value for label in pushed.resource.attributes}
        expect("the resource", {key: attributes[key] for key in wanted}, wanted)
        started = samples["process_start_time_seconds", frozenset()]
        assert before - 1 <= started <= time.time(), started
        check_kinds(pushed, text_of(broker), started)


def check_kinds(pushed: ResourceMetrics, text: str, started: float) -> None:
    metrics = {metric.name: metric for metric in pushed.scope_metrics[0].metrics}
    for name, metric in metrics.items():
        kind = "sum" if name.endswith("_total") else "histogram" if f"# TYPE {name} histogram" in text else "gauge"
        expect(f"the kind of {name}", metric.WhichOneof("data"), kind)
        data = getattr(metric, kind)
        assert all(started <= point.time_unix_nano / 1e9 + 0.001 <= time.time() + 1 for point in data.data_points), name
        if kind != "gauge":
            expect(f"the temporality of {name}", data.aggregation_temporality, AGGREGATION_TEMPORALITY_CUMULATIVE)
            expect(f"{name} is monotonic", kind == "histogram" or data.is_monotonic, True)
            starts = {point.start_time_unix_nano // 10**6 for point in data.data_points}
            expect(f"the start of {name}", starts, {round(started * 1000)})
    units = [metrics[name].unit for name in ("process_cpu_seconds_total", "ottla_disk_free_bytes", "ottla_groups")]
    expect("units", units, ["s", "By", ""])


def https_and_a_secret_work_without_an_admin_port(home: Path) -> None:
    subprocess.run([ottla_binary(), "cluster", "certs", "--dir", home / "certs"], check=True, capture_output=True)
    tls, secret = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), home / "secret"
    tls.load_cert_chain(home / "certs/broker-1/tls.crt", home / "certs/broker-1/tls.key")
    secret.write_text(f"{SECRET}\n")
    config = {"admin_listen": "", "admin_otlp_authorization": f"file:{secret}"}
    with pushing(home, "https://127.0.0.1:{}/otlp?tenant=a", tls, **config) as (collector, broker):
        broker.start()
        eventually("the refusal of an unknown authority", lambda: FAILS in broker.log(), True, PATIENCE_SECONDS)
        broker.stop()
        expect("pushes to a collector that is not trusted", collector.pushes.qsize(), 0)
        broker.prefix = ("env", f"SSL_CERT_FILE={home / 'certs/ca.crt'}")
        broker.start()
        push = collector.take()
        expect("path and secret", (push.path, push.headers["Authorization"]), ("/otlp?tenant=a", SECRET))
        expect("brokers", as_samples(push.decoded())["ottla_cluster_brokers", frozenset()], 1)
        secret.write_bytes("Bearer néw".encode())
        # The collector decodes headers as Latin-1.
        new = secret.read_text("latin-1")
        eventually("the new secret", lambda: collector.take().headers["Authorization"], new, PATIENCE_SECONDS)


def failures_are_told_once_and_without_secrets(home: Path) -> None:
    (home / "secret").write_text(SECRET)
    config = {"admin_otlp_authorization": f"file:{home / 'secret'}", "log_level": "debug"}
    partial = service.ExportMetricsServiceResponse(partial_success={"rejected_data_points": 3, "error_message": SECRET})
    failures = {
        "the server returned 401": (401, SECRET.encode()),
        "rejected 3 points": (200, partial.SerializeToString()),
        "length limit exceeded": (200, bytes(5 << 20)),
    }
    with pushing(home, "http://127.0.0.1:{}/v1/metrics?key=s3cr3t", **config) as (collector, broker):
        broker.start()
        for number, (words, answer) in enumerate(failures.items(), 1):
            collector.answer, wanted = answer, broker.metric("ottla_otlp_pushes_failed") + 2
            eventually(words, lambda n=wanted: broker.metric("ottla_otlp_pushes_failed") >= n, True, PATIENCE_SECONDS)
            collector.answer = (200, b"not protobuf")
            eventually("the good news", lambda: broker.log().count(WORKS_AGAIN), number, PATIENCE_SECONDS)
            warnings = [line for line in broker.log().splitlines() if FAILS in line]
            expect(f"warnings, the last with '{words}'", (len(warnings), words in warnings[-1]), (number, True))
        expect("the secret in the log", "s3cr3t" in broker.log(), False)


def a_silent_collector_holds_up_neither_clients_nor_the_stop(home: Path) -> None:
    with pushing(home, "http://127.0.0.1:{}") as (collector, broker):
        collector.answer = None
        broker.start()
        collector.take()
        fill(broker.bootstrap, 1)
        eventually("the warning", lambda: "the request timed out" in broker.log(), True, PATIENCE_SECONDS)
        collector.take()
        assert collector.pushes.qsize() < broker.metric("ottla_otlp_pushes_failed"), "one push at a time"
        broker.stop()
        collector.pushes = queue.Queue()
        broker.start()
        collector.take()
        broker.stop()
        expect("warnings, if the stop has not waited for the end of the push", broker.log().count(FAILS), 1)


def a_collector_that_is_down_is_told_and_a_bad_secret_ends_the_start(home: Path) -> None:
    # A port that is bound and does not listen refuses connections.
    with socket.socket() as down:
        down.bind(("127.0.0.1", 0))
        broker = Ottla(home / "data", admin_otlp=f"http://127.0.0.1:{down.getsockname()[1]}")
        try:
            broker.start()
            eventually("the warning", lambda: "refused" in broker.log().partition(FAILS)[2], True, PATIENCE_SECONDS)
            broker.stop()
            (home / "secret").write_text("Bearer\ns3cr3t")
            broker.configure(admin_otlp_authorization=f"file:{home / 'secret'}")
            with suppress(BrokerFailed):
                broker.start()
            told = ("admin.otlp_authorization: the secret must be one line" in broker.log(), "s3cr3t" in broker.log())
            expect("the reason, and the secret, in the log", told, (True, False))
        finally:
            broker.remove()


CHECKS = (
    what_is_pushed_equals_what_is_scraped,
    https_and_a_secret_work_without_an_admin_port,
    failures_are_told_once_and_without_secrets,
    a_silent_collector_holds_up_neither_clients_nor_the_stop,
    a_collector_that_is_down_is_told_and_a_bad_secret_ends_the_start,
)
