"""The faults. Each lasts until the status has named it and the clients have worked despite it."""

from __future__ import annotations

import random
import time

from faults.disks.device import system

from . import observer
from .history import PARTITIONS, Incident
from .sites import SEEDS, say, wait_for
from .status_checks import is_named
from .story import Story

HOLD_SECONDS, CALM_SECONDS = (5, 45), 8


class Incidents:
    def __init__(self, story: Story, seed: int) -> None:
        self.primary, self.standby, self.store = story.primary, story.standby, story.store
        self.clients, self.transactions = story.clients, story.transactions
        self.history, self.draw = story.history, random.Random(seed)
        self.survivor = self.draw.choice(SEEDS)
        """Only the blackout ends this broker's process, so that restarts do not hide a leak."""

    def run(self, seconds: float, only: list[str] | None) -> None:
        """Causes each fault once, and then the repeated ones in new orders until the time is over."""
        end = time.monotonic() + seconds
        for kind in only or self.draw.sample(KINDS, len(KINDS)):
            self.cause(kind)
        while True:
            for kind in only or self.draw.sample(REPEATED, len(REPEATED)):
                if time.monotonic() > end:
                    return
                self.cause(kind)
                self.record_usage()

    def cause(self, kind: str) -> None:
        getattr(self, kind.replace("-", "_"))()
        self.primary.wait_until_succeeds("cluster status")
        self.primary.wait_until_succeeds("cluster storage")
        self.standby.wait_until_succeeds("link describe primary")
        self.clients.wait_progress()
        self.history.incidents[-1].healed = time.time()
        self.transactions.wait_progress()
        # A power cut copies the disk's image, which would otherwise grow.
        for number in self.primary.ids:
            system("fstrim", str(self.primary.filesystems[number].mount_point))
        time.sleep(CALM_SECONDS)

    def record_usage(self) -> None:
        usage = self.history.usage
        usage["mean of the brokers"].append(observer.usage(*self.primary.brokers.values()))
        survivor = observer.usage(self.primary.brokers[self.survivor])
        replicas = sum(self.survivor in it for it in self.primary.replicas(*PARTITIONS).values())
        usage["longest-running broker"].append(survivor._replace(replicas=replicas))
        # The standby has no object store, and keeps every record on a shared disk.
        usage["standby"].append(observer.usage(self.standby.brokers[1])._replace(disk_mb=0))

    def begin(self, kind: str, *brokers: int) -> Incident:
        say(" ".join(map(str, (kind, *brokers))))
        self.history.incidents.append(Incident(kind, list(brokers), time.time()))
        return self.history.incidents[-1]

    def endure(self, incident: Incident, is_available: bool = True) -> None:
        end = time.monotonic() + self.draw.uniform(*HOLD_SECONDS)

        def unaware() -> dict | None:
            status = self.history.statuses[-1]
            return None if status.began > incident.began and is_named(incident, status) else status.report

        wait_for(f"the status to report {incident}", unaware)
        incident.reported = time.time()
        time.sleep(max(0, end - time.monotonic()))
        if is_available:
            self.clients.wait_progress()
        incident.ended = time.time()

    def mortal(self) -> int:
        return self.draw.choice(self.primary.others(self.survivor))

    def kill(self) -> None:
        victim = self.mortal()
        incident = self.begin("kill", victim)
        self.primary.brokers[victim].kill()
        self.endure(incident)
        self.primary.start(victim)

    def crash_loop(self) -> None:
        """Kills a broker again while it catches up."""
        victim = self.mortal()
        incident = self.begin("crash-loop", victim)
        for _ in range(3):
            self.primary.brokers[victim].kill()
            self.primary.start(victim)
            time.sleep(self.draw.uniform(0, 3))
        incident.ended = time.time()

    def cut(self, kind: str, victims: list[int]) -> None:
        incident = self.begin(kind, *victims)
        self.primary.cut(*victims)
        self.endure(incident, is_available=kind != "blackout")
        self.primary.start(*self.draw.sample(victims, len(victims)), apart=self.draw.choice((0, 1)))

    def power_cut(self) -> None:
        self.cut("power-cut", [self.mortal()])

    def lost_rack(self) -> None:
        rack = self.primary.rack(self.draw.choice([it for it in SEEDS if it != self.survivor]))
        self.cut("lost-rack", [it for it in self.primary.ids if self.primary.rack(it) == rack])

    def blackout(self) -> None:
        self.cut("blackout", self.primary.ids)

    def frozen_disk(self) -> None:
        victim = self.draw.choice(self.primary.ids)
        incident = self.begin("frozen-disk", victim)
        with self.primary.filesystems[victim].frozen():
            self.endure(incident)

    def full_disk(self) -> None:
        victim = self.draw.choice(self.primary.ids)
        incident = self.begin("full-disk", victim)
        with self.primary.filesystems[victim].kept_full():
            self.endure(incident)

    def store_outage(self) -> None:
        self.draw.choice((self.store.refuse, self.store.hang))()
        self.endure(self.begin("store-outage"))
        self.store.heal()

    def standby_kill(self) -> None:
        incident = self.begin("standby-kill")
        self.standby.brokers[1].kill()
        self.clients.wait_progress()
        incident.ended = time.time()
        self.standby.start()

    def replacement(self) -> None:
        """Drains and removes a broker, and adds a new one to its rack, in either order."""
        primary = self.primary
        old, new = self.draw.choice([it for it in primary.ids if it not in SEEDS]), max(primary.ids) + 1
        incident, rack = self.begin("replacement", old, new), primary.rack(old)

        def add() -> None:
            primary.brokers[new] = primary.make(new)
            primary.brokers[new].configure(broker_rack=rack)
            primary.start(new)

        def drain() -> None:
            primary.run(f"cluster drain {old} --wait")
            primary.brokers[old].stop()
            primary.brokers.pop(old).remove()
            primary.wait_until_succeeds(f"cluster remove {old}")
            primary.filesystems[old].unmount()
            primary.filesystems[old].image.unlink()

        for step in self.draw.sample((add, drain), 2):
            step()
        primary.wait_balanced()
        incident.ended = time.time()


REPEATED = ["kill", "crash-loop", "power-cut", "lost-rack", "frozen-disk", "full-disk", "store-outage", "replacement"]
KINDS = [*REPEATED, "blackout", "standby-kill"]
