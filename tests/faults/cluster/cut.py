"""Brokers that do not hear each other, while clients reach all of them."""

from __future__ import annotations

import time

from harness.cluster import Cluster
from harness.proxy import Link

from .records import Rounds, Settings

CUT_SECONDS = (2.0, 5.0)


class Cut(Rounds):
    """A leader is cut off from its peers, both ways or one way, or from one of them; clients reach all brokers."""

    def __init__(self, cluster: Cluster, settings: Settings) -> None:
        self.links = cluster.proxy_links()
        super().__init__(cluster, settings)

    def strike(self, victim: int) -> str:
        others = self.cluster.others(victim)
        away: list[Link] = [(victim, other) for other in others]
        back: list[Link] = [(other, victim) for other in others]
        one = self.draw.choice(others)
        what, cut = self.draw.choice(
            [
                ("cut off", away + back),
                ("cut off", away + back),
                ("not heard by others", away),
                ("does not hear others", back),
                (f"cut from {one}", [(victim, one), (one, victim)]),
            ]
        )
        self.links.know({number: broker.pid for number, broker in self.cluster.brokers.items()})
        seconds = self.draw.uniform(*CUT_SECONDS)
        self.links.cut_off(cut)
        time.sleep(seconds)
        self.back_at = time.monotonic()
        self.links.cut_off([])
        return f"{what} for {seconds:.1f} s"

    def remove(self) -> None:
        self.links.remove()
