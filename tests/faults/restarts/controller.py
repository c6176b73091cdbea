"""A model of the StatefulSet controller with podManagementPolicy Parallel, which also checks each broker's stop.

Whenever a broker stops, a marker record is written without it. The broker counts as down until that record is on its
disk: it must not pass its readiness probe before then, and no other broker may be stopped.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable
from dataclasses import dataclass

from harness.table import eventually, expect

from .fixture import DEADLINE_SECONDS, KAFKA, Fixture
from .kubelet import Pod, Release
from .workload import Workload, contains


@dataclass
class Stop:
    """The moment at which the broker of a deleted pod had exited."""

    ordinal: int
    has_timed_out: bool
    seconds: float
    others_down: list[int]


class StatefulSet:
    def __init__(self, fixture: Fixture, release: Release) -> None:
        expect("the policy that is modelled here", release.spec["podManagementPolicy"], "Parallel")
        self.fixture, self.release = fixture, release
        self.replicas: int = release.spec["replicas"]
        self.bootstrap = ",".join(f"localhost:{fixture.port(KAFKA, ordinal)}" for ordinal in range(self.replicas))
        self.pods: dict[int, Pod] = {}
        self.stops: list[Stop] = []
        self.workload: Workload | None = None
        self.markers: dict[int, bytes] = {}
        self.held_back: set[int] = set()
        """Pods whose containers cannot start at present."""
        self.losing_volume: set[int] = set()
        """Pods whose volumes are emptied when they next stop."""

    def run_until(self, what: str, condition: Callable[[], bool], seconds: float = 2 * DEADLINE_SECONDS) -> None:
        def step() -> bool:
            for pod in list(self.pods.values()):
                self.sync_pod(pod)
            self.reconcile()
            return condition()

        eventually(what, step, True, seconds)

    def await_rollout(self) -> None:
        def complete() -> bool:
            updated = [it for it in self.pods.values() if it.release is self.release and not it.terminating]
            return len(self.pods) == self.replicas == sum(pod.ready for pod in updated)

        self.run_until("all pods are updated and ready", complete)

    def reconcile(self) -> None:
        for ordinal in range(self.replicas):
            if ordinal not in self.pods:
                self.pods[ordinal] = Pod(self.fixture, self.release, ordinal)
        for ordinal, pod in self.pods.items():
            if ordinal >= self.replicas and not pod.terminating:
                pod.delete()

        # An update waits only for pods with a higher ordinal, and not for minReadySeconds.
        for ordinal in reversed(range(self.replicas)):
            pod = self.pods[ordinal]
            if pod.release is not self.release and not pod.terminating:
                pod.delete()
            if pod.terminating or not pod.ready:
                return

    def sync_pod(self, pod: Pod) -> None:
        if pod.process is None and not pod.terminating and pod.ordinal not in self.held_back:
            pod.start()

        was_ready = pod.ready
        pod.poll()
        if pod.ready and not was_ready and self.is_down(pod.ordinal):
            raise AssertionError(f"{pod.name} is ready without a record that was acknowledged before it started")

        if not pod.terminating or not pod.has_exited():
            return
        if pod.process is not None:
            down = [other for other in self.pods if other != pod.ordinal and self.is_down(other)]
            down += [other for other in range(self.replicas) if other not in self.pods]
            has_timed_out = pod.has_logged("stopping although partitions may need this broker")
            self.stops.append(Stop(pod.ordinal, has_timed_out, time.monotonic() - pod.deleted_at, sorted(down)))
        del self.pods[pod.ordinal]
        self.after_exit(pod)

    def is_down(self, ordinal: int) -> bool:
        pod = self.pods[ordinal]
        if ordinal in self.markers and contains(pod.data_dir, self.markers[ordinal]):
            del self.markers[ordinal]
        return not pod.running or ordinal in self.markers

    def crash(self, ordinal: int) -> None:
        """Kills a broker, which stays down until it is taken out of `held_back`."""
        self.held_back.add(ordinal)
        self.pods[ordinal].kill()
        self.after_exit(self.pods[ordinal])

    def after_exit(self, pod: Pod) -> None:
        if pod.ordinal in self.losing_volume:
            self.losing_volume.remove(pod.ordinal)
            shutil.rmtree(pod.data_dir)
        has_majority = sum(other.running for other in self.pods.values()) > self.replicas / 2
        if self.workload and has_majority and pod.ordinal < self.replicas:
            self.markers[pod.ordinal] = self.workload.write_marker()
            self.workload.await_progress()

    def expect_safe_stops(self) -> list[int]:
        """Returns the ordinals of the pods that have stopped since the last call, in order."""
        stops, self.stops = self.stops, []
        expect("stops while another broker was down", [stop for stop in stops if stop.others_down], [])
        expect("stops without an admission", [stop for stop in stops if stop.has_timed_out], [])
        return [stop.ordinal for stop in stops]
