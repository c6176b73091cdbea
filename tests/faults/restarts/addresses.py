"""Brokers restart at each other's addresses while their names are stale, as pods do when DNS lags behind."""

from __future__ import annotations

import contextlib
import re
import socket
from concurrent.futures import Future, ThreadPoolExecutor

from harness.proxy import holds, inode_of
from harness.table import eventually, expect

from .fixture import CLUSTER, DEADLINE_SECONDS, Fixture, await_healthy
from .names import Names
from .workload import Workload

LOG_LINE = "reached (the wrong|another) broker"


class MovingCluster:
    """Three brokers under load. Broker N starts at address N; address 4 is unused."""

    def __init__(self, fixture: Fixture, old_ids: tuple[int, ...] = ()) -> None:
        self.fixture = fixture
        # Entered before the cluster, so that a failed case kills the brokers before it waits for their starts.
        self.pool = fixture.cleanup.enter_context(ThreadPoolExecutor(3))
        self.starts: list[Future[float]] = []
        self.cluster = fixture.cluster()
        self.actual = {broker_id: fixture.port(CLUSTER, broker_id) for broker_id in self.cluster.ids}
        self.published = dict(self.actual)
        self.current_for: tuple[int, ...] = ()
        """Brokers whose resolver is never stale."""
        self.names = Names(fixture, self.cluster.ids, self.resolve)

        seeds = ",".join(self.names.addresses.values())
        for broker_id, broker in self.cluster.brokers.items():
            broker.configure(cluster_advertise=self.names.addresses[broker_id], cluster_seeds=seeds)
            broker.binary = fixture.old if broker_id in old_ids else None
        self.cluster.start()
        await_healthy(self.cluster)
        self.workload = Workload(fixture, self.cluster.bootstrap)
        expect("brokers that report a wrong peer before any has moved", self.reporting(), [])

    def resolve(self, broker_id: int, caller: socket.socket) -> int:
        if self.current_for:
            inode = inode_of(caller.getpeername()[1], caller.getsockname()[1])
            if any(holds(self.cluster.brokers[other].pid, inode) for other in self.current_for):
                return self.actual[broker_id]
        return self.published[broker_id]

    def reporting(self) -> list[int]:
        return [broker_id for broker_id, broker in self.cluster.brokers.items() if re.search(LOG_LINE, broker.log())]

    def move(self, addresses: dict[int, int]) -> None:
        """Restarts these brokers together. It does not wait: a broker may not get ready while its name is stale."""
        for broker_id in addresses:
            self.cluster.brokers[broker_id].stop()
        self.names.responses.clear()
        for broker_id, address in addresses.items():
            self.actual[broker_id] = self.fixture.port(CLUSTER, address)
            self.cluster.brokers[broker_id].configure(cluster_listen=self.fixture.address(CLUSTER, address))
        self.starts += [self.pool.submit(self.cluster.brokers[broker_id].start) for broker_id in addresses]

    def update_names(self, *stale: int) -> None:
        """Corrects all names, once the names of these brokers have led a caller to another broker."""
        wrong = {(broker_id, self.published[broker_id]) for broker_id in stale}
        eventually("stale names that nobody has used", lambda: wrong - self.names.responses, set(), DEADLINE_SECONDS)
        # Gives the callers time to notice. `verify` checks the log after the recovery, which matters more.
        with contextlib.suppress(AssertionError):
            eventually("the log line", lambda: bool(self.reporting()), True)
        self.published = dict(self.actual)

    def await_starts(self) -> None:
        eventually("brokers that are not ready", lambda: sum(not it.done() for it in self.starts), 0, DEADLINE_SECONDS)
        for start in self.starts:
            start.result()

    def verify(self) -> None:
        await_healthy(self.cluster)
        self.await_starts()
        self.workload.verify()
        expect(f"a broker logs {LOG_LINE!r}", bool(self.reporting()), True)


def all_three(fixture: Fixture) -> None:
    cluster = MovingCluster(fixture)
    cluster.move({1: 2, 2: 3, 3: 1})
    cluster.update_names(1, 2, 3)
    cluster.verify()


def two(fixture: Fixture) -> None:
    cluster = MovingCluster(fixture)
    cluster.move({2: 3, 3: 2})
    cluster.update_names(2, 3)
    cluster.verify()


def one_after_another(fixture: Fixture) -> None:
    """As in a rolling update, in which a pod gets the address that the previous one has given up."""
    cluster = MovingCluster(fixture)
    cluster.move({3: 4})
    cluster.move({2: 3})
    cluster.update_names(3)
    cluster.verify()


def new_broker_reaches_old_ones(fixture: Fixture) -> None:
    """Only the new broker has stale names. It must tell the two old brokers apart."""
    cluster = MovingCluster(fixture, old_ids=(2, 3))
    cluster.current_for = (2, 3)
    cluster.move({2: 3, 3: 2})
    cluster.update_names(2, 3)
    cluster.verify()
    expect("brokers that report a wrong peer", cluster.reporting(), [1])


def old_broker_reaches_new_ones(fixture: Fixture) -> None:
    cluster = MovingCluster(fixture, old_ids=(1,))
    cluster.move({2: 3, 3: 2})
    cluster.update_names(2, 3)
    cluster.verify()
