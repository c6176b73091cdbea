"""Workers of all clients carry on when the partition leader and the group coordinator are killed."""

from __future__ import annotations

import time
from contextlib import suppress

from harness.routes import Routes
from harness.table import expect
from remote import Refused

from .consumers import ACCEPT, CLIENTS, FRANZ, PATIENCE_SECONDS, RELEASE, Consumer
from .testbed import NO_RETRY, Queue, concurrently, wait_for

RECORDS = 300


def broker_kill(queue: Queue) -> None:
    """The new leader has every confirmed accept and back-off, and redelivers the records that were in flight."""
    cluster = queue.testbed.cluster
    queue.testbed.create_topic(queue.topic)
    victim = cluster.view(queue.topic).leaders()[0]
    with Routes(cluster.bootstrap) as routes:
        names = (f"{queue.group}-{number}" for number in range(100))
        queue.group = next(name for name in names if routes.coordinator(name)[0] == victim)
    queue.configure(NO_RETRY)

    # The delayed record pins the start offset, so the accepts must survive as ranges above it.
    queue.send(["delayed"])
    first = queue.join(FRANZ)
    first.receive(1, lambda _: RELEASE)
    first.close()
    values = {str(number) for number in range(RECORDS)}
    queue.send(values, batch_num_messages=10)
    consumers = [queue.join(client, max_records=10) for client in CLIENTS]
    confirmed = {it.value for received in concurrently(lambda it: it.receive(30), consumers) for it in received}
    held = dict(zip(consumers, concurrently(Consumer.take, consumers), strict=True))

    cluster.brokers[victim].kill()
    delivered: set[str] = set()

    def resume(consumer: Consumer) -> None:
        """Acknowledgements of held and prefetched records fail, because their locks were lost with the leader."""
        deliveries, deadline = held[consumer], time.monotonic() + PATIENCE_SECONDS
        while deliveries or not (delivered >= values - confirmed and queue.shows(lag=1)):
            if time.monotonic() > deadline:
                raise TimeoutError(f"not delivered after the kill: {sorted(values - confirmed - delivered)}")
            if deliveries:
                with suppress(Refused):
                    consumer.acknowledge(*[ACCEPT] * len(deliveries))
            deliveries = consumer.poll()
            delivered.update(it.value for it in deliveries)

    concurrently(resume, consumers)
    expect("records that were delivered again after their accept, or early", delivered - (values - confirmed), set())
    queue.wait_for(start_offset=0, lag=1, delayed=1, members=len(consumers))

    # A worker that has not recovered would go unnoticed while the others do its work.
    queue.send(map(str, range(RECORDS)), batch_num_messages=10)
    concurrently(Consumer.take, consumers)
    cluster.start(victim)
    wait_for("the partition's replicas", lambda: len(cluster.view(queue.topic).parts[0].isr), len(cluster.ids))


SCENARIOS = {broker_kill: ()}
