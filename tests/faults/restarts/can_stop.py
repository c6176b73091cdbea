"""`ottla cluster can-stop` admits one broker at a time, and only if every partition keeps its majority."""

from __future__ import annotations

import subprocess
from concurrent.futures import ThreadPoolExecutor

from harness.cluster import Cluster
from harness.routes import Routes
from harness.table import eventually, expect

from .fixture import ADMIN, DEADLINE_SECONDS, Fixture, await_healthy, expect_exit, http_status, ottla

ADMISSION_SECONDS = 120


def can_stop(cluster: Cluster, broker_id: int, *flags: str) -> subprocess.CompletedProcess[str]:
    return ottla(cluster.bootstrap, "cluster", "can-stop", str(broker_id), *flags)


def await_caught_up(fixture: Fixture, cluster: Cluster) -> None:
    def statuses() -> set[int | None]:
        return {http_status(fixture.port(ADMIN, broker_id), "/caught-up") for broker_id in cluster.ids}

    eventually("/caught-up of all brokers", statuses, {200}, DEADLINE_SECONDS)
    await_healthy(cluster)


def start(fixture: Fixture) -> Cluster:
    cluster = fixture.cluster()
    cluster.start()
    await_healthy(cluster)
    with Routes(cluster.bootstrap) as routes:
        routes.create_topic("orders", 3)
    await_caught_up(fixture, cluster)
    return cluster


def concurrent_calls(fixture: Fixture) -> None:
    cluster = start(fixture)

    def ask(broker_id: int) -> subprocess.CompletedProcess[str]:
        # Each call bootstraps from another broker, so that no single broker sees them all first.
        return ottla(cluster.brokers[broker_id].bootstrap, "cluster", "can-stop", str(broker_id))

    for _ in range(10 if fixture.full else 2):
        with ThreadPoolExecutor(len(cluster.ids)) as pool:
            calls = dict(zip(cluster.ids, pool.map(ask, cluster.ids), strict=True))
        codes = sorted(call.returncode for call in calls.values())
        if codes != [0, 1, 1]:
            raise AssertionError(f"exit codes {codes}: {[call.stdout + call.stderr for call in calls.values()]}")

        (admitted,) = (broker_id for broker_id, call in calls.items() if call.returncode == 0)
        other = cluster.others(admitted)[0]
        expect_exit(can_stop(cluster, admitted), 0)
        expect_exit(can_stop(cluster, other), 1)

        cluster.brokers[admitted].stop()
        expect_exit(can_stop(cluster, other), 1)
        cluster.start(admitted)
        await_caught_up(fixture, cluster)


def one_broker_down(fixture: Fixture) -> None:
    cluster = start(fixture)
    cluster.brokers[1].kill()
    # At once: the others may not have noticed the crash yet.
    refused = can_stop(cluster, 2)
    expect_exit(refused, 1)
    expect("the refusal gives a reason", bool((refused.stdout + refused.stderr).strip()), True)
    expect_exit(can_stop(cluster, 3, "--allow-offline"), 1)
    expect_exit(can_stop(cluster, 1, "--wait"), 0)

    # --wait must also get through a time in which no broker is reachable.
    cluster.brokers[2].kill()
    cluster.brokers[3].kill()
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(can_stop, cluster, 2, "--wait")
        timed_out = can_stop(cluster, 2, "--wait", "--wait-timeout=1")
        expect("the exit code means refused or unreachable", timed_out.returncode in (1, 3), True)
        expect("--wait has ended without a reachable broker", waiting.done(), False)
        cluster.start()
        expect_exit(waiting.result(), 0)


def topic_with_one_replica(fixture: Fixture) -> None:
    cluster = start(fixture)
    with Routes(cluster.bootstrap) as routes:
        routes.create_topic("unreplicated", 1, replicas=1)
        (host,) = routes.view("unreplicated").parts[0].replicas

    # Waiting cannot help, so even --wait without a time limit returns.
    refused = can_stop(cluster, host, "--wait")
    expect_exit(refused, 1)
    for word in ("unreplicated", "--allow-offline"):
        expect(f"the refusal mentions {word}", word in refused.stdout + refused.stderr, True)
    expect_exit(can_stop(cluster, host, "--wait", "--allow-offline"), 0)


def topic_that_needs_every_replica(fixture: Fixture) -> None:
    cluster = start(fixture)
    with Routes(cluster.bootstrap) as routes:
        routes.create_topic("ledger", 1, min_insync_replicas="3")

    refused = can_stop(cluster, 1, "--wait")
    expect_exit(refused, 1)
    for word in ("ledger", "min.insync.replicas", "--allow-offline"):
        expect(f"the refusal mentions {word}", word in refused.stderr, True)
    expect_exit(can_stop(cluster, 1, "--wait", "--allow-offline"), 0)


def unused_admission_expires(fixture: Fixture) -> None:
    cluster = start(fixture)
    expect_exit(can_stop(cluster, 1, "--wait"), 0)
    expect_exit(can_stop(cluster, 2), 1)
    seconds = ADMISSION_SECONDS + DEADLINE_SECONDS
    expect_exit(ottla(cluster.bootstrap, "cluster", "can-stop", "2", "--wait", seconds=seconds), 0)
