"""The transactional workers of `faults/history`, whose polls and sends are checked for Jepsen's anomalies."""

from __future__ import annotations

import random
import threading
from concurrent.futures import Future

from faults.cluster.bank import in_background
from faults.history import checker
from faults.history.workers import PARTITIONS, TOPIC, Worker, clients
from faults.history.workload import read_history

from .sites import PATIENCE_SECONDS, Site, wait_for

USER = "shop"
CLIENTS = ("java", "librdkafka")
"""They use transactions V2 and V1."""


class Transactions:
    def __init__(self, site: Site, seed: int) -> None:
        self.site, self.seed = site, seed
        self.workers: list[Worker] = []
        self.running: list[Future] = []
        self.stopping = threading.Event()

    def start(self, topic_options: str) -> None:
        site, login, programs = self.site, self.site.user(USER), clients()
        site.run(f"topic create {TOPIC} --partitions {PARTITIONS} {topic_options}")
        site.run(f"acl allow --principal {USER} --producer --consumer --topic {TOPIC} --group * --transactional-id *")
        for client, settings in zip(CLIENTS, (login.java(), login.librdkafka()), strict=True):
            lines = "\n".join(f"{name}={value}" for name, value in settings.items())
            program = ["env", f"CLIENT_SETTINGS={lines}", *programs[client]]
            worker = Worker(client, 0, program, site.bootstrap, random.Random(f"{self.seed} {client}"))
            worker.init_seconds = PATIENCE_SECONDS
            self.workers.append(worker)
            self.running.append(in_background(worker.run, self.stopping))

    def wait_progress(self) -> None:
        """Waits until each worker has committed again."""
        before = [it.commits for it in self.workers]

        def stalled() -> list[str]:
            for running in filter(Future.done, self.running):
                running.result()
            return [name for name, it, commits in zip(CLIENTS, self.workers, before, strict=True) if it.commits == commits]

        wait_for("the transactional workers", stalled)

    def finish(self) -> checker.History:
        self.stopping.set()
        for running in self.running:
            running.result(PATIENCE_SECONDS)
        return read_history(self.workers, self.site.bootstrap, self.site.user(USER))

    def remove(self) -> None:
        self.stopping.set()
        for worker in self.workers:
            worker.remove()
