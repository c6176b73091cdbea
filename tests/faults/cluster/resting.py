"""Kills beside many partitions that rest: those must be led again, keep their records, and take more.

A broker's return wakes them all for a minute. So only one round in --rest-every waits until they rest; the others meet
them awake.
"""

from __future__ import annotations

import time

from harness import check, many
from harness.cluster import Cluster
from harness.load import Ledger, Load
from harness.table import expect

from .forming import say
from .records import REPLICAS, Kill, Settings

QUIET = "quiet"
RETURNS_A_SECOND = 8
"""Leaderships that a broker gives back after the kills. A partition's minute of rest begins after that."""


class Quiet:
    """A topic whose partitions are written to so seldom that they hibernate."""

    def __init__(self, cluster: Cluster, partitions: int) -> None:
        self.cluster, self.partitions = cluster, partitions
        self.written = Ledger()
        self.loads = 0

    def create(self) -> None:
        took = many.create(self.cluster.bootstrap, QUIET, self.partitions, REPLICAS, "--config", "retention.ms=-1")
        say(f"{self.partitions} quiet partitions created in {took:.1f} s")
        self.write()

    def write(self) -> None:
        """Write to each partition, as a new producer."""
        load = Load(self.cluster.bootstrap, QUIET, self.partitions, 1, self.partitions, first=self.loads).start()
        self.loads += 1
        load.wait_acked(1, many.LED_SECONDS)
        ledger = load.finish(many.LED_SECONDS)
        load.abandon()
        expect("failed writes to quiet partitions", ledger.refused + ledger.fatal, [])
        self.written.offsets |= ledger.offsets
        self.written.acked += ledger.acked

    def wait_resting(self) -> None:
        brokers = self.cluster.brokers.values()
        if not many.wait_resting(brokers, self.partitions, many.REST_SECONDS + self.partitions / RETURNS_A_SECOND):
            raise TimeoutError(f"only {many.resting(brokers)} of {self.partitions} replicas a broker rest")

    def is_whole(self) -> bool:
        self.write()
        for number in self.cluster.ids:
            self.cluster.wait_caught_up(number, QUIET, self.partitions)
        verdict = check.judge(self.written, check.scan(self.cluster.bootstrap, QUIET, self.partitions))
        say(f"quiet partitions: {verdict}")
        return not verdict.broken


class KillResting(Kill):
    """kill -9 of a random broker, beside --resting written partitions that rest."""

    def __init__(self, cluster: Cluster, settings: Settings) -> None:
        super().__init__(cluster, settings)
        self.quiet = Quiet(cluster, settings.resting)
        self.at_rest = False

    def start(self) -> None:
        super().start()
        self.quiet.create()

    def round(self, number: int) -> None:
        self.at_rest = (number - 1) % self.settings.rest_every == 0
        if self.at_rest:
            self.quiet.wait_resting()
        say(f"resting replicas: {many.resting(self.cluster.brokers.values())}")
        super().round(number)
        many.wait_served(self.cluster.bootstrap, QUIET, self.quiet.partitions)

    def strike(self, victim: int) -> str:
        """At rest, the broker stays away until the others have taken a write to each partition."""
        if not self.at_rest:
            return super().strike(victim)
        brokers, began = self.cluster.brokers, time.monotonic()
        brokers[victim].kill()
        others = ",".join(brokers[other].bootstrap for other in self.cluster.others(victim))
        many.wait_served(others, QUIET, self.quiet.partitions)
        led = time.monotonic() - began
        self.quiet.write()
        self.back_at = time.monotonic()
        return f"killed at rest, all led after {led:.2f} s, ready in {brokers[victim].start():.0f} ms"

    def finish(self) -> bool:
        passed = super().finish()
        return self.quiet.is_whole() and passed
