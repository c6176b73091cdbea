"""Commands must tell the truth, and keep working, while some partitions have no majority."""

from __future__ import annotations

import subprocess

from harness.brokers import ottla_binary
from harness.routes import Routes
from harness.table import eventually, expect

from .fixture import DEADLINE_SECONDS, Fixture, await_healthy, expect_exit, ottla

PARTITIONS = 20


def commands_need_only_their_own_partitions(fixture: Fixture) -> None:
    cluster = fixture.cluster(count=5)
    cluster.start()
    await_healthy(cluster)
    with Routes(cluster.bootstrap) as routes:
        routes.create_topic("orders", PARTITIONS)
        parts = routes.view("orders").parts
    expect_exit(ottla(cluster.bootstrap, "group", "reset", "billing", "--topics=orders", "--to=0", "--apply"), 0)
    await_healthy(cluster)

    # The first partition keeps only its leader, which is idle and has no reason to notice.
    stopped = set(parts[0].replicas) - {parts[0].leader}
    offline = [number for number in range(PARTITIONS) if stopped <= set(parts[number].replicas)]
    for broker_id in stopped:
        cluster.brokers[broker_id].kill()
    bootstrap = cluster.brokers[parts[0].leader].bootstrap

    def leaderless() -> list[int]:
        rows = (line.split() for line in ottla(bootstrap, "cluster", "status").stdout.splitlines())
        return sorted(int(row[1]) for row in rows if row[:1] == ["orders"] and row[2] == "-")

    eventually("partitions without a leader", leaderless, offline, DEADLINE_SECONDS)

    def error_of_describe() -> str:
        done = ottla(bootstrap, "topic", "describe", "orders")
        return "" if "LEADER" in done.stdout else done.stderr

    # The other partitions may still be electing.
    eventually("the error of describe", error_of_describe, "", DEADLINE_SECONDS)
    healthy = min(set(range(PARTITIONS)) - set(offline))
    produce = [ottla_binary(), "produce", "orders", f"--partition={healthy}", "--brokers", bootstrap]
    expect_exit(subprocess.run(produce, input="kept\n", capture_output=True, text=True, check=False), 0)
    consumed = ottla(bootstrap, "consume", "orders", f"--partition={healthy}", "--num=1")
    expect("the healthy partition", consumed.stdout, "kept\n")

    def warns_of_missing_groups() -> bool:
        return "groups may be missing" in ottla(bootstrap, "group", "list").stderr

    with Routes(bootstrap) as routes:
        coordinators = routes.view("__consumer_offsets").parts.values()
    is_offline = any(stopped <= set(it.replicas) for it in coordinators)
    eventually("the warning of the group list", warns_of_missing_groups, is_offline, DEADLINE_SECONDS)
