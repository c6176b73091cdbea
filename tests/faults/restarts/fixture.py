"""What every case gets: a directory, loopback ports, and brokers and commands that use only those."""

from __future__ import annotations

import http.client
import json
import random
import socket
import ssl
import subprocess
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from harness.brokers import Ottla, ottla_binary
from harness.cluster import Cluster
from harness.table import eventually

DEADLINE_SECONDS = 60.0
BLOCK = 40
"""The number of consecutive ports that a case may use."""
KAFKA, CLUSTER, ADMIN, SPARE = range(0, BLOCK, 10)
"""Offsets in a block. The broker id is added to them."""


def is_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


def free_port_blocks(count: int) -> list[int]:
    """The first ports of free blocks, below the ephemeral range: no client takes the port of a stopped broker."""
    candidates = list(range(22000, 32000, BLOCK))
    random.shuffle(candidates)
    free = (first for first in candidates if all(map(is_free, range(first, first + BLOCK))))
    return [next(free) for _ in range(count)]


def http_status(port: int, path: str, tls: bool = False) -> int | None:
    """None if there is no response. Like a kubelet, this does not verify certificates."""
    if tls:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=10, context=context)
    else:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request("GET", path)
        return connection.getresponse().status
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


def ottla(bootstrap: str, *arguments: str, seconds: float = DEADLINE_SECONDS) -> subprocess.CompletedProcess[str]:
    """Runs a command of the binary under test."""
    command = [ottla_binary(), *arguments, "--brokers", bootstrap]
    return subprocess.run(command, input="", capture_output=True, text=True, timeout=seconds, check=False)


def expect_exit(done: subprocess.CompletedProcess[str], code: int) -> None:
    if done.returncode != code:
        command = " ".join(map(str, done.args[1:]))
        raise AssertionError(f"exit code {done.returncode}, wanted {code}: {done.stderr}{done.stdout}from {command}")


def await_healthy(cluster: Cluster) -> None:
    def brokers_of_healthy_cluster() -> int | str:
        done = ottla(cluster.bootstrap, "cluster", "status", "--format=json", "--timeout=3")
        return len(json.loads(done.stdout)["brokers"]) if done.returncode == 0 else done.stderr + done.stdout

    eventually("brokers of a healthy cluster", brokers_of_healthy_cluster, len(cluster.ids), DEADLINE_SECONDS)


@dataclass
class Fixture:
    home: Path
    first_port: int
    cleanup: ExitStack
    old: Path | None
    full: bool

    def port(self, kind: int, broker_id: int) -> int:
        return self.first_port + kind + broker_id

    def address(self, kind: int, broker_id: int) -> str:
        return f"127.0.0.1:{self.port(kind, broker_id)}"

    def cluster(self, name: str = "cluster", count: int = 3) -> Cluster:
        """Brokers 1 to `count`, all of them seeds, not started."""
        cluster = Cluster(self.home / name, count, self.first_port + KAFKA)
        self.cleanup.callback(cluster.remove)
        seeds = ",".join(self.address(CLUSTER, broker_id) for broker_id in cluster.ids)
        for broker_id, broker in cluster.brokers.items():
            listen, admin = self.address(CLUSTER, broker_id), self.address(ADMIN, broker_id)
            broker.configure(cluster_listen=listen, cluster_seeds=seeds, admin_listen=admin)
        return cluster

    def broker(self, name: str = "single") -> Ottla:
        """A broker that is its own only seed, not started."""
        return self.cluster(name, 1).brokers[1]
