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


class KillResting(Kill):
    """kill -9 of a random broker, beside --resting written partitions that rest."""

    def __init__(self, cluster: Cluster, settings: Settings) -> None:
        super().__init__(cluster, settings)
        self.quiet = settings.resting
        self.written = Ledger()
        self.loads = 0
        self.at_rest = False

    def start(self) -> None:
        super().start()
        took = many.create(self.cluster.bootstrap, QUIET, self.quiet, REPLICAS, "--config", "retention.ms=-1")
        say(f"{self.quiet} quiet partitions created in {took:.1f} s")
        self.write()

    def write(self) -> None:
        """Write to each quiet partition, as a new producer."""
        load = Load(self.cluster.bootstrap, QUIET, self.quiet, 1, self.quiet, first=self.loads).start()
        self.loads += 1
        load.wait_acked(1, many.LED_SECONDS)
        ledger = load.finish(many.LED_SECONDS)
        load.abandon()
        expect("failed writes to quiet partitions", ledger.refused + ledger.fatal, [])
        self.written.offsets |= ledger.offsets
        self.written.acked += ledger.acked

    def round(self, number: int) -> None:
        brokers = self.cluster.brokers.values()
        self.at_rest = (number - 1) % self.settings.rest_every == 0
        patience = many.REST_SECONDS + self.quiet / RETURNS_A_SECOND
        if self.at_rest and not many.wait_resting(brokers, self.quiet, patience):
            raise TimeoutError(f"only {many.resting(brokers)} of {self.quiet} replicas a broker rest")
        say(f"resting replicas: {many.resting(brokers)}")
        super().round(number)
        many.wait_served(self.cluster.bootstrap, QUIET, self.quiet)

    def strike(self, victim: int) -> str:
        """At rest, the broker stays away until the others have taken a write to each partition."""
        if not self.at_rest:
            return super().strike(victim)
        brokers, began = self.cluster.brokers, time.monotonic()
        brokers[victim].kill()
        many.wait_served(",".join(brokers[other].bootstrap for other in self.cluster.others(victim)), QUIET, self.quiet)
        led = time.monotonic() - began
        self.write()
        self.back_at = time.monotonic()
        return f"killed at rest, all led after {led:.2f} s, ready in {brokers[victim].start():.0f} ms"

    def finish(self) -> bool:
        passed = super().finish()
        self.write()
        for number in self.cluster.ids:
            self.cluster.wait_caught_up(number, QUIET, self.quiet)
        verdict = check.judge(self.written, check.scan(self.cluster.bootstrap, QUIET, self.quiet))
        say(f"quiet partitions: {verdict}")
        return passed and not verdict.broken
