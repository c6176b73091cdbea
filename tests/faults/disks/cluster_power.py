"""Real power cuts in a cluster: each broker's filesystem is cut together with the others', or alone."""

from __future__ import annotations

import time

from faults.cluster.records import Rounds, Settings
from context import Context
from faults.disks.machines import Machines
from power_cut import require_wal_in_use

from harness import check
from harness.load import Load
from harness.routes import Routes

PARTITIONS = 16
LOST_AFTER = 20_000
"""Acknowledged records before page-cache brokers are cut: some of them are not synced yet."""


class Cuts(Rounds):
    """All machines are cut at once, and one, by turns."""

    gap_limit = 90.0
    """A machine stands still while its disk is copied."""
    cluster: Machines

    def strike(self, victim: int) -> str:
        numbers = self.cluster.ids if len(self.rows) % 2 == 0 else [victim]
        for number in numbers:
            require_wal_in_use(self.cluster.brokers[number])
        began = time.monotonic()
        self.cluster.cut(*numbers)
        self.back_at = time.monotonic()
        order = self.draw.sample(numbers, len(numbers))
        ready = self.cluster.start(*order, apart=self.draw.choice((0.0, 1.0)))
        took = f"{self.back_at - began:.1f} s"
        return f"power of {numbers} cut ({took}), ready in {', '.join(f'{ms:.0f}' for ms in ready.values())} ms"


def nothing_acknowledged_is_lost(context: Context) -> None:
    """Cuts under small writes, by turns of all brokers and of one: twice as many rounds as are asked for."""
    settings = Settings(2 * context.rounds, PARTITIONS, context.a_second, context.draw, aims=False)
    rounds = Cuts(Machines(context.home, context.after), settings)
    try:
        rounds.start()
        for number in range(1, settings.rounds + 1):
            rounds.round(number)
    except Exception:
        rounds.explain()
        raise
    if not rounds.finish():
        raise AssertionError("see above")


def page_cache_loses(context: Context) -> None:
    """The same cut of all brokers without syncs must lose records: otherwise the test above shows nothing."""
    machines = Machines(context.home, context.after, broker_durability="page-cache")
    machines.start()
    with Routes(machines.bootstrap) as routes:
        routes.create_topic("cut", PARTITIONS, len(machines.ids), retention_ms="-1")
    machines.wait_led("cut", PARTITIONS)
    for filesystem in machines.filesystems.values():
        filesystem.sync()
    load = Load(machines.bootstrap, "cut", PARTITIONS).start()
    load.wait_acked(LOST_AFTER, 180)
    machines.cut(*machines.ids)
    ledger = load.abandon()
    machines.start()
    machines.wait_led("cut", PARTITIONS)
    verdict = check.judge(ledger, check.scan(machines.bootstrap, "cut", PARTITIONS))
    print(verdict)
    if not verdict.broken.get("lost-write"):
        raise AssertionError("a power cut of all without any sync lost nothing: this harness does not cut the power")
