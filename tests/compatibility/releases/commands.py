"""The exit codes and JSON fields of the commands in commands*.txt, and the metrics that only those setups have."""

from __future__ import annotations

import socket
from pathlib import Path

import aliases
import metrics
from harness.archives import wait_owned
from harness.table import eventually
from json_fields import printed_fields
from sandbox import Sandbox
from steps import Facts, read_steps


def run_steps(sandbox: Sandbox, file: str, problems: list[str]) -> Facts:
    facts = {}
    with socket.socket() as down:
        # The port is reserved, but nothing listens on it.
        down.bind(("127.0.0.1", 0))
        for name, exit_code, line in read_steps(file):
            result = sandbox.run(line.format(down=f"127.0.0.1:{down.getsockname()[1]}"))
            if result.returncode != int(exit_code):
                problems.append(f"{name}: exits with {result.returncode}: {result.stderr.strip()}")
            facts[name] = printed_fields(result.stdout)
    return facts


def observe(binary: Path, problems: list[str]) -> Facts:
    with Sandbox(binary) as sandbox:
        return run_steps(sandbox, "commands.txt", problems)


def observe_links(binary: Path, problems: list[str]) -> Facts:
    sandbox = Sandbox(binary, has_store=True, has_source=True)
    broker = sandbox.broker
    broker.configure(storage_keep_deleted="1d")
    with sandbox:
        wait_owned(broker.bootstrap, binary)
        facts = run_steps(sandbox, "commands-links.txt", problems)
        assert sandbox.source
        sandbox.source.kill()
        eventually("the link counts errors", lambda: broker.metric("ottla_link_errors") > 0, True, 60)
        return facts | metrics.observe(broker)


def observe_cluster(binary: Path, problems: list[str]) -> Facts:
    with Sandbox(binary, size=3) as sandbox:
        facts = run_steps(sandbox, "commands-cluster.txt", problems)
        # The metrics of replication lag exist only while a follower lags.
        *running, follower = sandbox.brokers
        follower.kill()
        for partition in range(3):
            sandbox.output(f"produce orders --partition {partition} < rows.csv")
        lagging = "ottla_replication_lagging_partitions"
        eventually("a follower lags", lambda: any(broker.metric(lagging) for broker in running), True, 60)
        facts |= metrics.observe(*running) | run_steps(sandbox, "commands-stopped.txt", problems)
        return facts | aliases.observe_lost_broker(sandbox, len(sandbox.brokers))
