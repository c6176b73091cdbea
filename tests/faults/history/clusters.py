"""Three brokers of Ottla or of Apache Kafka behind one interface, with proxies on the links between them."""

from __future__ import annotations

import json
import time
from pathlib import Path

from harness.brokers import Broker
from harness.cluster import Cluster
from harness.proxy import Link, Links
from harness.systems import KafkaCluster

KAFKA_SETTINGS = (
    "inter.broker.listener.name=PEERS",
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,PEERS:PLAINTEXT",
    # With the defaults, every failover would outlast the transaction timeout.
    "broker.session.timeout.ms=3000",
    "broker.heartbeat.interval.ms=500",
    "leader.imbalance.check.interval.seconds=5",
    "offsets.topic.num.partitions=6",
    "transaction.state.log.num.partitions=6",
    # Ottla aborts a transaction as soon as it times out.
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=100",
)


class Proxied(Cluster):
    """A cluster whose brokers reach each other only through proxies."""

    proxies: list[Links]

    def cut(self, links: list[Link]) -> None:
        """Cuts these links, and restores all others."""
        for proxy in self.proxies:
            proxy.know({number: broker.pid for number, broker in self.brokers.items()})
            proxy.cut_off(links)

    def remove(self) -> None:
        super().remove()
        for proxy in self.proxies:
            proxy.remove()


class OttlaBrokers(Proxied):
    def __init__(self, home: Path, port: int) -> None:
        super().__init__(home, port=port)
        self.proxies = [self.proxy_links()]


class KafkaBroker(Broker):
    def __init__(self, cluster: KafkaBrokers, number: int) -> None:
        self.cluster, self.number, self.port = cluster, number, cluster.port + number

    @property
    def pid(self) -> int:
        return self.cluster.kafka.pids[self.number - 1]

    def start(self) -> float:
        return self.cluster.start(self.number)[self.number]

    def kill(self) -> None:
        self.cluster.kafka.kill(self.number)

    def stop(self) -> None:
        self.cluster.kafka.run("stop", str(self.number))

    def remove(self) -> None:
        """Only saves the log. The cluster kills all its brokers at once."""
        if self.cluster.kafka:
            (self.cluster.home / f"log-{self.number}").write_text(self.log())

    def log(self) -> str:
        return Path(self.cluster.kafka.state["logs"][self.number - 1]).read_text(errors="replace")


class KafkaBrokers(Proxied):
    """Controllers listen 100 above the clients' ports and replicas 300 above. Each proxy is another 100 above."""

    def __init__(self, home: Path, port: int) -> None:
        super().__init__(home, port=port)
        self.kafka: KafkaCluster | None = None
        listeners = (port + 100, port + 300)
        self.proxies = [Links({it: (first + 100 + it, first + it) for it in self.ids}) for first in listeners]

    def make(self, number: int) -> KafkaBroker:
        return KafkaBroker(self, number)

    def listeners(self, number: int, above: int) -> str:
        port = self.port + number
        ports = {"PLAINTEXT": port, "CONTROLLER": port + 100 + above, "PEERS": port + 300 + above}
        return ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items())

    def start(self, *numbers: int) -> dict[int, float]:
        began = time.monotonic()
        if self.kafka:
            self.kafka.state = json.loads(self.kafka.run("start", *map(str, numbers)))
        else:
            voters = ",".join(f"{it}@127.0.0.1:{self.port + 200 + it}" for it in self.ids)
            settings = [*KAFKA_SETTINGS, f"controller.quorum.voters={voters}"]
            settings += [f"{it}:listeners={self.listeners(it, 0)}" for it in self.ids]
            settings += [f"{it}:advertised.listeners={self.listeners(it, 100)}" for it in self.ids]
            self.kafka = KafkaCluster(self.home, also=tuple(settings), port=self.port + 1)
        return dict.fromkeys(numbers or self.ids, (time.monotonic() - began) * 1000)

    def remove(self) -> None:
        super().remove()
        if self.kafka:
            self.kafka.remove()
