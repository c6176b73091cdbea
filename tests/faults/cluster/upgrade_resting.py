"""An upgrade and a rollback beside hibernating partitions, and while replicas move between the two versions."""

from __future__ import annotations

from harness import check, moves
from harness.cluster import Cluster
from harness.load import Load
from harness.routes import Routes
from harness.table import eventually, expect

from .forming import say
from .records import Settings
from .resting import Quiet
from .upgrade import WORK_SECONDS, Upgrade

MOVING, MOVING_A_SECOND = "moving", 100


class UpgradeResting(Upgrade):
    """The same beside --resting partitions, which hibernate once in each pass. A replica moves after each restart."""

    def __init__(self, cluster: Cluster, settings: Settings) -> None:
        super().__init__(cluster, settings)
        self.quiet = Quiet(cluster, settings.resting)

    def start(self) -> None:
        super().start()
        self.quiet.create()
        with Routes(self.cluster.bootstrap) as routes:
            routes.create_topic(MOVING, 1, 2)
        self.moving = Load(self.cluster.bootstrap, MOVING, 1, 1, MOVING_A_SECOND).start()

    def round(self, number: int) -> None:
        # The second broker of a pass restarts among one broker of each version.
        if number % len(self.cluster.ids) == 2:
            self.quiet.wait_resting()
        super().round(number)
        self.quiet.write()
        self.move()

    def replicas(self) -> list[int]:
        return list(self.cluster.view(MOVING).parts[0].replicas)

    def move(self) -> None:
        """Replace the preferred leader with the broker that has no replica."""
        before = self.replicas()
        (spare,) = set(self.cluster.ids) - set(before)
        wanted = [before[1], spare]
        expect("a move", moves.reassign(self.cluster.bootstrap, MOVING, {0: wanted}), {0: 0})
        eventually("replicas", self.replicas, wanted, WORK_SECONDS)
        moves.wait_moved(self.cluster, spare)
        self.moving.wait_acked(self.moving.ledger.acked + 1, WORK_SECONDS)
        say(f"moved from {before} to {wanted}")

    def finish(self) -> bool:
        ledger = self.moving.finish(WORK_SECONDS)
        self.moving.abandon()
        passed = super().finish()
        self.cluster.wait_led(MOVING, 1)
        verdict = check.judge(ledger, check.scan(self.cluster.bootstrap, MOVING, 1))
        say(f"the partition that moved: {verdict}")
        return self.quiet.is_whole() and passed and not verdict.broken
