"""A cluster of Ottla brokers, each a process on ports and in a directory of its own."""

from __future__ import annotations

import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .brokers import Ottla
from .login import Login
from .proxy import Links
from .routes import Routes, View

FIRST_PORT = 20000
CAUGHT_UP_SECONDS = 120.0


class Cluster:
    """Brokers 1 to n. The data and logs lie in `home`, which outlives this object."""

    def __init__(self, home: Path, count: int = 3, port: int = FIRST_PORT, **config: str) -> None:
        """Clients use the ports `port` + id, brokers those 100 above. `config` is for every broker."""
        self.home, self.port, self.config = home, port, config
        self.login: Login | None = None
        """How this object signs in, once the brokers' `port` is that of a SASL_SSL listener."""
        home.mkdir(parents=True, exist_ok=True)
        self.brokers = {number: self.make(number) for number in range(1, count + 1)}

    def make(self, number: int) -> Ottla:
        """A broker, not started."""
        place = {
            "broker_id": str(number),
            "cluster_listen": f"127.0.0.1:{self.port + 100 + number}",
            "cluster_seeds": self.seeds(),
        }
        broker = Ottla(self.home / f"data-{number}", **(place | self.config))
        broker.port = self.port + number
        broker.log_file = self.home / f"log-{number}"
        return broker

    def fix_http_ports(self) -> None:
        """Keeps each registry 200 and each gateway 300 above its Kafka port, from the next start on."""
        for broker in self.brokers.values():
            registry, gateway = (f"127.0.0.1:{broker.port + above}" for above in (200, 300))
            broker.configure(registry_listen=registry, gateway_listen=gateway)

    def proxy_links(self) -> Links:
        """Routes the traffic between brokers through a proxy, 200 above the Kafka ports, from the next start on."""
        seeds = ",".join(f"127.0.0.1:{self.port + 200 + number}" for number in self.ids)
        for number, broker in self.brokers.items():
            broker.configure(cluster_advertise=f"127.0.0.1:{self.port + 200 + number}", cluster_seeds=seeds)
        return Links({number: (self.port + 200 + number, self.port + 100 + number) for number in self.ids})

    def seeds(self) -> str:
        return ",".join(f"127.0.0.1:{self.port + 100 + number}" for number in (1, 2, 3))

    @property
    def ids(self) -> list[int]:
        return sorted(self.brokers)

    @property
    def bootstrap(self) -> str:
        return ",".join(broker.bootstrap for broker in self.brokers.values())

    def start(self, *numbers: int, apart: float = 0.0) -> dict[int, float]:
        """Start these brokers (or all) in this order, `apart` seconds apart; milliseconds until each was ready."""
        order = numbers or self.ids
        with ThreadPoolExecutor(len(order)) as pool:
            started = {}
            for number in order:
                started[number] = pool.submit(self.brokers[number].start)
                time.sleep(apart)
            return {number: future.result() for number, future in started.items()}

    def others(self, number: int) -> list[int]:
        return [other for other in self.ids if other != number]

    def view(self, topic: str, at: int | None = None) -> View:
        """A topic's metadata at a broker (or any)."""
        with Routes(self.brokers[at].bootstrap if at else self.bootstrap, login=self.login) as routes:
            return routes.view(topic)

    def wait_led(self, topic: str, partitions: int, at: list[int] | None = None, seconds: float = 60.0) -> None:
        """Wait until these brokers (or all) tell the same leader of every partition."""
        deadline = time.monotonic() + seconds
        while True:
            told = {number: self.view(topic, number).leaders() for number in at or self.ids}
            first = next(iter(told.values()))
            if len(first) == partitions and all(leaders == first for leaders in told.values()):
                return
            if time.monotonic() > deadline:
                raise TimeoutError(f"no agreed leaders of {partitions} partitions after {seconds:.0f} s: {differences(told, partitions)}")
            time.sleep(0.05)

    def wait_caught_up(self, number: int, topic: str, partitions: int, seconds: float = CAUGHT_UP_SECONDS) -> float:
        """Wait until all brokers tell the same leaders, and this one in sync wherever it has a replica; seconds."""
        began = time.monotonic()
        self.wait_led(topic, partitions, seconds=seconds)
        while True:
            parts = [self.view(topic, other).parts for other in self.ids]
            behind = {at for told in parts for at, part in told.items() if number in part.replicas and number not in part.isr}
            if not behind:
                return time.monotonic() - began
            if time.monotonic() > began + seconds:
                raise TimeoutError(f"broker {number} is not in sync after {seconds:.0f} s, in partitions {sorted(behind)}")
            time.sleep(0.1)

    def wipe(self, number: int) -> None:
        """Remove a stopped broker's data."""
        shutil.rmtree(self.brokers[number].data_dir)

    def remove(self) -> None:
        """Kill what runs; data and logs stay."""
        for broker in self.brokers.values():
            broker.remove()


def panics(home: Path) -> list[str]:
    """Panics that brokers have logged, and clients may not have noticed."""
    found = []
    for log in sorted(home.rglob("log-*")):
        lines = log.read_text(errors="replace").splitlines()
        found += [f"{log.name}: {' '.join(lines[at : at + 2])}" for at, line in enumerate(lines) if "panicked at" in line]
    return found


def differences(told: dict[int, dict[int, int]], partitions: int) -> str:
    """Partitions for which brokers tell different leaders, or none."""
    said = {partition: [leaders.get(partition) for leaders in told.values()] for partition in range(partitions)}
    wrong = {partition: leaders for partition, leaders in said.items() if None in leaders or len(set(leaders)) > 1}
    return f"brokers {list(told)} tell {wrong}"
