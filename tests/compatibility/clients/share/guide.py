"""The workers of docs/guides/queues.md are the programs in this repository, and they work."""

from __future__ import annotations

import subprocess

from harness import programs
from harness.brokers import ROOT
from harness.table import expect

from .consumers import CLIENTS, CONFLUENT, FRANZ, HERE, JAVA, java
from .testbed import Queue, wait_for


def guide_worker(queue: Queue, client: str) -> None:
    source, command = {
        JAVA: (HERE / "java/Worker.java", [*java(), "Worker"]),
        FRANZ: (HERE.parent / "go/worker/main.go", [programs.go_clients() / "worker"]),
        CONFLUENT: (HERE / "worker.py", [programs.python(), HERE / "worker.py"]),
    }[client]
    guide = (ROOT / "docs/guides/queues.md").read_text()
    expect(f"the guide contains {source.name}", f"\n{source.read_text()}```\n" in guide, True)

    present, missing, output = (queue.testbed.home / f"{client}-{name}" for name in ("present", "missing", "output"))
    present.write_text("12345")
    queue.create({"share.retry.backoff.ms": 500, "share.delivery.count.limit": 10}, dead_letters=True)
    queue.send([str(missing), {"value": None}, str(present)])
    bootstrap = queue.testbed.cluster.brokers[1].bootstrap
    with output.open("w") as file:
        worker = subprocess.Popen([*command, bootstrap, queue.group, queue.topic], stdout=file)
    queue.stack.callback(worker.wait)
    queue.stack.callback(worker.kill)

    wait_for("its first output", output.read_text, f"{present} 5\n")
    missing.touch()
    wait_for("its output after the retry", output.read_text, f"{present} 5\n{missing} 0\n")
    expect("the rejected offsets", list(queue.dead_letters(1)), [1])
    queue.wait_for(lag=0, dead_letters=1)


SCENARIOS = {guide_worker: CLIENTS}
