"""What the scripts on the node share. Their first two arguments are the binary and the chart."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

from harness import check
from harness.load import Load
from harness.login import Login
from harness.table import eventually, expect, print_head, print_row

BINARY, CHART = sys.argv[1:3]
BOOTSTRAP = "ottla.default.svc.cluster.local:9092"
ONE_NODE = "--set=antiAffinity=preferred,image.pullPolicy=Never,resources.requests.cpu=100m"
BROKERS = "--selector=app.kubernetes.io/name=ottla"
PATIENCE_SECONDS = 600
TOPIC, PARTITIONS, RECORDS_PER_SECOND = "orders", 12, 200


def attempt(*command: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input="", capture_output=True, text=True, timeout=2 * PATIENCE_SECONDS, check=False)


def run(*command: str | Path) -> str:
    done = attempt(*command)
    if done.returncode != 0:
        raise AssertionError(f"code {done.returncode}: {done.stderr}{done.stdout}from {' '.join(map(str, command))}")
    return done.stdout


def in_pod(*arguments: str) -> list[str]:
    return ["kubectl", "exec", "ottla-0", "--", "ottla", *arguments]


def upgrade(*values: str) -> list[str]:
    given = (f"--set={it}" for it in values)
    return ["helm", "upgrade", "ottla", CHART, "--reuse-values", f"--timeout={PATIENCE_SECONDS}s", *given]


def pods() -> dict[str, str]:
    """The brokers' pods, with their unique ids."""
    items = json.loads(run("kubectl", "get", "pods", BROKERS, "--output=json"))["items"]
    return {it["metadata"]["name"]: it["metadata"]["uid"] for it in items}


def await_rollout(replicas: int) -> None:
    def counts() -> set[int]:
        time.sleep(0.5)
        found = json.loads(run("kubectl", "get", "statefulset/ottla", "--output=json"))
        status = found["status"] if found["status"].get("observedGeneration") == found["metadata"]["generation"] else {}
        return {status.get(it, 0) for it in ("replicas", "updatedReplicas", "readyReplicas")}

    eventually("pods, updated pods and ready pods", counts, {replicas}, PATIENCE_SECONDS)


def await_healthy(login: Login, brokers: int) -> None:
    def count() -> int | str:
        time.sleep(0.5)
        done = attempt(BINARY, "cluster", "status", "--format=json", f"--brokers={BOOTSTRAP}", *login.flags())
        return len(json.loads(done.stdout)["brokers"]) if done.returncode == 0 else done.stderr + done.stdout

    eventually("brokers of a healthy cluster", count, brokers, PATIENCE_SECONDS)


def await_rotation(old: Login, new: Login) -> None:
    def accepted() -> list[bool]:
        time.sleep(1)
        hosts = [f"--brokers={name}.ottla-brokers.default.svc.cluster.local:9092" for name in pods()]
        tried = [attempt(BINARY, "topic", "list", host, *login.flags()) for login in (old, new) for host in hosts]
        return [it.returncode == 0 for it in tried]

    count = len(pods())
    eventually("logins with the old and the new password", accepted, [False] * count + [True] * count, PATIENCE_SECONDS)


class Timeline:
    """Steps under load. Their times are printed, and decide nothing."""

    def __init__(self, login: Login, bootstrap: str = BOOTSTRAP) -> None:
        self.login, self.bootstrap = login, bootstrap
        self.load = Load(bootstrap, TOPIC, PARTITIONS, 1, RECORDS_PER_SECOND, login=login).start()
        self.await_writes()
        print_head("Step", "Seconds", "Longest pause of a partition")

    def await_writes(self) -> None:
        now = time.monotonic()

        def stalled() -> list[int]:
            return [number for number, times in enumerate(self.load.times) if not times or times[-1] < now]

        eventually("partitions that acknowledge no write", stalled, [], PATIENCE_SECONDS)

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        began = time.monotonic()
        yield
        seconds = time.monotonic() - began
        self.await_writes()
        pauses = (b - a for times in self.load.times for a, b in pairwise(times) if b > began)
        print_row(name, f"{seconds:.0f}", f"{max(pauses):.1f}")

    def verify(self) -> None:
        ledger = self.load.finish(PATIENCE_SECONDS)
        expect("producer errors", ledger.fatal + ledger.refused, [])
        verdict = check.judge(ledger, check.scan(self.bootstrap, TOPIC, PARTITIONS, self.login))
        print(verdict)
        expect("broken invariants", verdict.broken, {})


@contextmanager
def logs_on_failure() -> Iterator[None]:
    try:
        yield
    except Exception:
        print(attempt("kubectl", "get", "pods,jobs,pvc", "--output=wide").stdout)
        print(attempt("kubectl", "logs", "--selector=app.kubernetes.io/instance=ottla", "--prefix", "--tail=40").stdout)
        raise
