"""The seeded faults. Each targets the leader of one partition, and fails the run unless that leader is replaced."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from harness import moves
from harness.routes import Part
from harness.table import eventually, expect

from .clusters import Proxied
from .workers import PARTITIONS, TOPIC

WAIT_SECONDS = 180.0
HOLD_SECONDS = (0.0, 1.0, 3.0, 7.0)
"""How long a fault continues after it has taken effect. The last exceeds the transaction timeout."""


@dataclass(frozen=True)
class Step:
    kind: str
    partition: int
    seconds: float


class Fault:
    def __init__(self, cluster: Proxied, step: Step) -> None:
        self.cluster, self.step = cluster, step
        self.wait_healthy()
        eventually("the partition has a leader", self.find_victim, True, WAIT_SECONDS)
        self.broker, self.others = cluster.brokers[self.victim], cluster.others(self.victim)

    def part(self, at: int | None = None) -> Part:
        return self.cluster.view(TOPIC, at).parts[self.step.partition]

    def find_victim(self) -> bool:
        self.before = self.part()
        self.victim = self.before.leader
        return self.victim >= 0 and not self.before.is_provisional

    def wait_healthy(self) -> None:
        for number in self.cluster.ids:
            self.cluster.wait_caught_up(number, TOPIC, PARTITIONS, WAIT_SECONDS)

    def wait_effect(self, what: str, get: Callable[[], object], wanted: object) -> None:
        eventually(f"{self.step} had no effect: {what}", get, wanted, WAIT_SECONDS)

    def wait_elected(self, candidates: list[int]) -> None:
        def is_elected() -> bool:
            parts = (self.part(number) for number in candidates)
            return any(it.leader in candidates and it.epoch > self.before.epoch for it in parts)

        self.wait_effect("a new leader", is_elected, True)

    def hold(self) -> None:
        self.wait_elected(self.others)
        time.sleep(self.step.seconds)

    def inject(self) -> None:
        KINDS[self.step.kind](self)
        self.wait_healthy()

    def kill(self) -> None:
        """SIGKILL of the leader."""
        self.broker.kill()
        self.hold()
        self.broker.start()

    def kill_all(self) -> None:
        """SIGKILL of all brokers."""
        for broker in self.cluster.brokers.values():
            broker.kill()
        time.sleep(self.step.seconds)
        self.cluster.start()
        self.wait_healthy()
        self.wait_elected(self.cluster.ids)

    def restart(self) -> None:
        """A graceful restart of the leader."""
        self.broker.stop()
        self.hold()
        self.broker.start()

    def pause(self) -> None:
        """SIGSTOP of the leader."""
        self.broker.pause()
        self.hold()
        self.broker.resume()

    def isolate(self, is_one_way: bool = False) -> None:
        """A network partition between the leader and its peers. Clients still reach every broker."""
        links = [(self.victim, other) for other in self.others]
        self.cluster.cut(links if is_one_way else links + [(to, source) for source, to in links])
        self.hold()
        self.cluster.cut([])

    def mute(self) -> None:
        """The same, but only for the leader's outgoing traffic."""
        self.isolate(is_one_way=True)

    def reassign(self) -> None:
        """Removes the leader's replicas of the topic and of the coordinators' topics, and adds them again."""
        topics = (TOPIC, "__transaction_state", "__consumer_offsets")
        original = {topic: self.cluster.view(topic).parts for topic in topics}
        for topic, parts in original.items():
            self.set_replicas(topic, dict.fromkeys(parts, self.others))
        self.wait_replicas(TOPIC, self.others)
        # Ottla restores the replicas of internal topics by itself, so only their leader epochs show the effect.
        for topic, parts in original.items():
            self.wait_deposed(topic, parts)
        self.hold()

        for topic, parts in original.items():
            self.set_replicas(topic, {at: list(part.replicas) for at, part in parts.items()})
            self.wait_replicas(topic, self.cluster.ids)
        moves.wait_moved(self.cluster, self.others[0], WAIT_SECONDS)

    def set_replicas(self, topic: str, wanted: dict[int, list[int]]) -> None:
        codes = moves.reassign(self.cluster.bootstrap, topic, wanted)
        expect(f"AlterPartitionReassignments of {topic}", codes, dict.fromkeys(wanted, 0))

    def wait_replicas(self, topic: str, brokers: list[int]) -> None:
        def placements() -> set[frozenset[int]]:
            parts = self.cluster.view(topic).parts.values()
            return {frozenset(it) for part in parts for it in (part.replicas, part.isr)}

        self.wait_effect(f"the replicas of {topic}", placements, {frozenset(brokers)})

    def wait_deposed(self, topic: str, before: dict[int, Part]) -> None:
        def still_led() -> list[int]:
            now = self.cluster.view(topic).parts
            return [at for at, it in before.items() if it.leader == self.victim and now[at].epoch <= it.epoch]

        self.wait_effect(f"the partitions of {topic} with the same leader", still_led, [])


KINDS: dict[str, Callable[[Fault], None]] = {
    "kill": Fault.kill,
    "kill-all": Fault.kill_all,
    "restart": Fault.restart,
    "pause": Fault.pause,
    "isolate": Fault.isolate,
    "mute": Fault.mute,
    "reassign": Fault.reassign,
}


def steps(seed: int, kinds: list[str], minutes: float) -> Iterator[Step]:
    """Rounds of all kinds in a random order, until the time is over and the first round is complete."""
    draw, until = random.Random(seed), time.monotonic() + 60 * minutes
    is_first = True
    while True:
        for kind in draw.sample(kinds, len(kinds)):
            if not is_first and time.monotonic() > until:
                return
            yield Step(kind, draw.randrange(PARTITIONS), draw.choice(HOLD_SECONDS))
        is_first = False
