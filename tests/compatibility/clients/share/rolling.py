"""A graceful rolling restart neither loses a job nor runs one twice, with any kind of worker."""

from __future__ import annotations

import itertools
import json
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from http import HTTPStatus
from http.client import HTTPException
from typing import Any

from harness.table import expect, render
from remote import Refused

from .consumers import ACCEPT, CONFLUENT, JAVA, PATIENCE_SECONDS, Consumer
from .testbed import Queue, wait_for

PARTITIONS, WORKERS, JOB_SECONDS = 6, 4, 5
PLANNED_ELECTIONS = 2
JAVA_PREFETCH, HTTP, COMMAND = "java-prefetch", "http", "queue-work"
KINDS = (JAVA, JAVA_PREFETCH, CONFLUENT, HTTP, COMMAND)


class Workload:
    """A queue with one kind of worker. Each partition gets a new job when its previous one has ended."""

    def __init__(self, parent: Queue, kind: str) -> None:
        name = f"{parent.topic}.{kind}"
        self.kind, self.testbed = kind, parent.testbed
        self.queue = Queue(self.testbed, name, parent.stack, name)
        self.queue.create_with_command(PARTITIONS)
        self.testbed.wait_for_preferred_leaders(name, PARTITIONS)
        self.first_epochs = self.leader_epochs()
        self.log = self.testbed.home / f"{name}.log"
        self.log.touch()
        self.sent: set[str] = set()
        self.stop_producing, self.stop_working = threading.Event(), threading.Event()
        self.threads: list[Future[None]] = []
        self.processes: list[subprocess.Popen[bytes]] = []

    def start(self) -> None:
        pool = ThreadPoolExecutor(WORKERS + 1)
        for number in range(WORKERS):
            if self.kind == COMMAND:
                self.start_command()
            elif self.kind == HTTP:
                self.threads.append(pool.submit(self.repeat, partial(self.poll_gateway, number)))
            else:
                prefetch = self.kind == JAVA_PREFETCH
                consumer = self.queue.join(JAVA if prefetch else self.kind, max_records=1, prefetch=prefetch)
                self.threads.append(pool.submit(self.repeat, partial(self.poll_consumer, consumer)))
        self.producing = pool.submit(self.produce)
        for cleanup in (pool.shutdown, self.stop_producing.set, self.stop_working.set):
            self.queue.stack.callback(cleanup)

    def logged(self, event: str) -> Counter[str]:
        """How often each job has logged `start` or `end`."""
        return Counter(line.split()[1] for line in self.log.read_text().splitlines() if line.startswith(event))

    def produce(self) -> None:
        producer = self.testbed.producer()
        latest: dict[int, str] = {}
        while not self.stop_producing.wait(0.1):
            ended = self.logged("end")
            for partition in range(PARTITIONS):
                if partition not in latest or latest[partition] in ended:
                    job = latest[partition] = f"{partition}-{len(self.sent)}"
                    self.sent.add(job)
                    producer.produce(self.queue.topic, job, partition=partition, on_delivery=expect_delivered)
            expect("jobs that were not sent", producer.flush(PATIENCE_SECONDS), 0)

    def run_job(self, job: str) -> None:
        with self.log.open("a", buffering=1) as log:
            log.write(f"start {job}\n")
            time.sleep(JOB_SECONDS)
            log.write(f"end {job}\n")

    def start_command(self) -> None:
        script = f'job=$(cat); echo "start $job" >> "$0"; sleep {JOB_SECONDS}; echo "end $job" >> "$0"'
        words = ("queue", "work", self.queue.group, "--topic", self.queue.topic, "--", "sh", "-c", script, self.log)
        process = subprocess.Popen(self.testbed.command(*words), stdin=subprocess.DEVNULL)
        self.queue.stack.callback(process.wait)
        self.queue.stack.callback(process.kill)
        self.processes.append(process)

    def repeat(self, poll: Callable[[], None]) -> None:
        """Like the guide's workers, reports a refused request and continues."""
        while not self.stop_working.is_set():
            try:
                poll()
            except (Refused, urllib.error.HTTPError) as error:
                print(f"{self.queue.group}: {error}", file=sys.stderr)
                self.stop_working.wait(0.1)

    def poll_consumer(self, consumer: Consumer) -> None:
        if deliveries := consumer.poll():
            for delivery in deliveries:
                self.run_job(delivery.value)
            consumer.acknowledge(*[ACCEPT] * len(deliveries))

    def poll_gateway(self, worker: int) -> None:
        for record in self.post(worker, f"topics/{self.queue.topic}/receive?wait_ms=1000")["records"]:
            self.run_job(record["value"])
            self.post(worker, "acknowledge", json.dumps({"receipts": [record["receipt"]]}).encode())

    def post(self, worker: int, path: str, body: bytes = b"") -> dict[str, Any]:
        """Sends a request to the worker's gateway, or to the next available one, as a load balancer would."""
        brokers = itertools.islice(itertools.cycle(self.testbed.cluster.brokers.values()), worker, None)
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            url = f"http://{next(brokers).gateway}/v1/queues/{self.queue.group}/{path}"
            try:
                with urllib.request.urlopen(url, body, PATIENCE_SECONDS) as response:
                    return json.load(response)
            except (OSError, HTTPException) as error:
                is_final = isinstance(error, urllib.error.HTTPError) and error.code < HTTPStatus.INTERNAL_SERVER_ERROR
                if is_final or time.monotonic() > deadline:
                    raise
            time.sleep(0.1)

    def is_running_job_of(self, broker: int) -> bool:
        leaders = self.testbed.cluster.view(self.queue.topic).leaders()
        return any(leaders.get(int(job.split("-")[0])) == broker for job in self.logged("start") - self.logged("end"))

    def finish(self) -> None:
        """Waits until the queue is empty, so that no job can run again."""
        self.producing.result()
        wait_for(f"the lag of {self.queue.group}", partial(self.queue.total, "lag"), 0)
        wait_for(f"running jobs of {self.queue.group}", lambda: self.logged("start") - self.logged("end"), Counter())
        self.stop_working.set()

    def check_workers(self) -> None:
        for thread in self.threads:
            thread.result()
        expect("workers that exited", [it.returncode for it in self.processes if it.poll() is not None], [])

    def repeated(self) -> list[str]:
        return [job for job, starts in self.logged("start").items() if starts > 1]

    def leader_epochs(self) -> list[int]:
        described = json.loads(self.testbed.ottla("topic", "describe", self.queue.topic, "--format", "json"))
        return [it["leader_epoch"] for it in described["topics"][0]["partitions"]]

    def repeated_without_failover(self) -> list[str]:
        """On a busy machine, a broker can stall for longer than its lease. That failover loses locks, like a crash."""
        elections = [last - first for first, last in zip(self.first_epochs, self.leader_epochs(), strict=True)]
        if max(elections) > PLANNED_ELECTIONS:
            print(f"{self.kind} had unplanned failovers; elections by partition: {elections}")
        return [job for job in self.repeated() if elections[int(job.split("-")[0])] <= PLANNED_ELECTIONS]

    def lost(self) -> list[str]:
        return sorted(self.sent - set(self.logged("end")))


def expect_delivered(error: object, _message: object) -> None:
    expect("the producer's error", error, None)


def restart(workloads: list[Workload], broker: int) -> None:
    testbed = workloads[0].testbed
    for it in workloads:
        wait_for(f"{it.kind} runs a job of broker {broker}", partial(it.is_running_job_of, broker), True)
    testbed.ottla("cluster", "can-stop", broker, "--wait")

    began = time.monotonic()
    testbed.cluster.brokers[broker].stop()
    stopped = time.monotonic()
    testbed.cluster.start(broker)
    for it in workloads:
        testbed.wait_for_preferred_leaders(it.queue.topic, PARTITIONS)
    print(f"broker {broker} stopped in {stopped - began:.1f} s, and led again {time.monotonic() - stopped:.1f} s later")


def rolling_restart(queue: Queue) -> None:
    """Every partition changes its leader twice: when its broker stops, and when that broker returns."""
    workloads = [Workload(queue, kind) for kind in KINDS]
    for it in workloads:
        it.start()
    try:
        for broker in queue.testbed.cluster.ids:
            restart(workloads, broker)
        for it in workloads:
            it.stop_producing.set()
        for it in workloads:
            it.finish()
    finally:
        rows = [(it.kind, len(it.sent), len(it.logged("end")), len(it.repeated()), len(it.lost())) for it in workloads]
        print(render(("workers", "jobs", "ran", "ran twice", "lost"), rows), flush=True)

    for it in workloads:
        it.check_workers()
    expect("lost jobs", {it.kind: it.lost() for it in workloads if it.lost()}, {})
    expect("jobs that ran twice", {it.kind: jobs for it in workloads if (jobs := it.repeated_without_failover())}, {})


SCENARIOS = {rolling_restart: ()}
