"""A light share group load that continues while brokers restart."""

from __future__ import annotations

import threading
import time

from harness import queues
from harness.routes import Routes
from harness.table import eventually
from harness.wire import LATEST, Wire, batch_of

QUEUE, PARTITIONS = "tasks", 3
JOB_SECONDS, PATIENCE_SECONDS = 0.1, 60.0
TYPES = (queues.RELEASE, queues.REJECT, *[queues.ACCEPT] * 8)
"""The acknowledgement by offset. A record that is always released reaches the delivery limit."""


class Worker(threading.Thread):
    """Produces to one partition, and processes its records."""

    def __init__(self, bootstrap: str, partition: int) -> None:
        super().__init__(daemon=True)
        self.bootstrap, self.partition = bootstrap, partition
        self.is_running = True
        self.delivered: set[int] = set()
        self.finished: set[int] = set()
        self.repeated: set[int] = set()
        self.last_error: Exception | None = None

    def run(self) -> None:
        while self.is_running:
            try:
                with Routes(self.bootstrap) as routes, Wire(routes.leader(QUEUE, self.partition)) as wire:
                    member = queues.Member(QUEUE, QUEUE, f"worker-{self.partition}").join(routes)
                    self.work(queues.Session(wire, member, queues.topic_id(wire, QUEUE), [self.partition]))
            except (OSError, ValueError, queues.Refused) as error:
                self.last_error = error
                time.sleep(JOB_SECONDS)

    def work(self, session: queues.Session) -> None:
        while self.is_running and not session.errors:
            session.wire.produce(QUEUE, self.partition, batch_of([b"task"], int(time.time() * 1000)))
            types = {it.record.offset: TYPES[it.record.offset % len(TYPES)] for it in session.fetch(10)}
            self.delivered.update(types)
            self.repeated |= self.finished.intersection(types)
            # Hold the locks most of the time, so that a stopping broker has some.
            time.sleep(JOB_SECONDS)
            if types and session.acknowledge(self.partition, types) == 0:
                self.finished.update(offset for offset, kind in types.items() if kind != queues.RELEASE)


class QueueLoad:
    """Every record must be delivered, and none again after a confirmed accept or reject."""

    def __init__(self, bootstrap: str) -> None:
        self.bootstrap = bootstrap
        with Routes(bootstrap) as routes:
            routes.create_topic(QUEUE, PARTITIONS)
            queues.configure_group(routes, QUEUE, {"share.auto.offset.reset": "earliest"})
        self.workers = [Worker(bootstrap, partition) for partition in range(PARTITIONS)]
        for worker in self.workers:
            worker.start()

    def await_progress(self) -> None:
        before = {worker: len(worker.finished) for worker in self.workers}

        def stalled() -> dict[int, Exception | None]:
            return {it.partition: it.last_error for it in self.workers if len(it.finished) == before[it]}

        eventually("the queue's stalled partitions", stalled, {}, PATIENCE_SECONDS)

    def finish(self) -> list[str]:
        """Wait for the records that exist now, stop the workers, and return the violations."""
        with Routes(self.bootstrap) as routes:
            ends = [routes.offset(QUEUE, partition, LATEST) for partition in range(PARTITIONS)]

            def drained() -> int:
                return sum(start >= ends[at] for at, (start, _) in queues.progress(routes, QUEUE).items())

            eventually("the queue's drained partitions", drained, PARTITIONS, PATIENCE_SECONDS)

        wrong = []
        for worker, end in zip(self.workers, ends, strict=True):
            worker.is_running = False
            worker.join()
            found = {"never delivered": set(range(end)) - worker.delivered, "delivered again": worker.repeated}
            wrong += [f"{QUEUE}-{worker.partition}: {what}: {sorted(it)}" for what, it in found.items() if it]
        return wrong
