"""Only the job that crashes its worker becomes a dead letter, although the worker fetches from three brokers."""

from __future__ import annotations

import time

from harness.table import expect

from .consumers import ACCEPT, JAVA, PATIENCE_SECONDS
from .testbed import Queue

PARTITIONS, POISON = 6, "poison"


def poison_job_across_brokers(queue: Queue) -> None:
    """The worker crashes as the guide's does on an exception: it closes its consumer without acknowledging."""
    options = ("--dead-letter", queue.dead_letter_topic, "--max-deliveries=2", "--config=share.retry.backoff.ms=0")
    queue.create_with_command(PARTITIONS, *options)
    healthy = [f"job-{number}" for number in range(2 * PARTITIONS - 1)]
    queue.send({"value": job, "partition": at % PARTITIONS} for at, job in enumerate([POISON, *healthy]))

    # An initial crash leaves the fetched and prefetched jobs with only their last delivery.
    worker = queue.join(JAVA, prefetch=True)
    worker.take()
    worker.close()

    accepted: list[str] = []
    deadline = time.monotonic() + PATIENCE_SECONDS
    while queue.total("lag") > 0:
        if time.monotonic() > deadline:
            raise TimeoutError(f"the queue is not empty; the worker accepted {accepted}")
        if not worker.is_open:
            worker = queue.join(JAVA, prefetch=True)
        jobs = [it.value for it in worker.poll()]
        if POISON in jobs:
            worker.close()
        elif jobs:
            worker.acknowledge(*[ACCEPT] * len(jobs))
            accepted += jobs

    letters = queue.ottla("consume", queue.dead_letter_topic, "--exit-at-end").split()
    expect("dead letters", set(letters), {POISON})
    expect("accepted jobs", sorted(accepted), sorted(healthy))


SCENARIOS = {poison_job_across_brokers: ()}
