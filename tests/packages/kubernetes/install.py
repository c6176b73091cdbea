"""On the node: installs the chart without security values, and follows its notes and the guide."""

from __future__ import annotations

import json
import re
import time
from pathlib import Path

from harness.login import Login
from harness.table import eventually, expect, print_row
from steps import (
    BINARY,
    BOOTSTRAP,
    BROKERS,
    CHART,
    ONE_NODE,
    PARTITIONS,
    PATIENCE_SECONDS,
    TOPIC,
    Timeline,
    attempt,
    await_healthy,
    await_rollout,
    await_rotation,
    in_pod,
    logs_on_failure,
    pods,
    run,
    upgrade,
)

OUTSIDE = "ottla-0.outside.test:30090"
APP = Login.drawn(Path("ca.crt"), "app", Path("app.password"))
VALUES = {
    "external": {"enabled": True, "domain": "outside.test", "firstNodePort": 30090},
    "networkPolicy": {"enabled": True},
    "extraObjects": [
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "app"}, "stringData": {"password": APP.password}}
    ],
    "apply": {
        "definitions": {
            "topics": {TOPIC: {"partitions": PARTITIONS}},
            "users": {"app": {"password": "env:APP"}},
            "acls": [{"user": "app", "operations": ["All"], "topic": TOPIC, "group": "*"}],
        },
        "env": [{"name": "APP", "valueFrom": {"secretKeyRef": {"name": "app", "key": "password"}}}],
    },
}


def install() -> None:
    Path("values.json").write_text(json.dumps(VALUES))
    run("helm", "install", "ottla", CHART, ONE_NODE, "--values=values.json", f"--timeout={PATIENCE_SECONDS}s")
    await_rollout(3)


def fetch_credentials(name: str) -> Login:
    """With the commands that Helm prints."""
    for command in re.findall(r"kubectl .* get secret .*", run("helm", "get", "notes", "ottla")):
        run("sh", "-ec", command)
    return Login(Path("ca.crt"), "admin", Path("admin.password").rename(name))


def kill_all_pods(timeline: Timeline) -> None:
    before = pods()
    with timeline.step("Kill all pods, until all are ready"):
        run("pkill", "-KILL", "--full", "^/usr/bin/ottla serve")
        run("kubectl", "delete", "pods", BROKERS, "--force", "--grace-period=0")
        eventually("new pods", lambda: len(pods().items() - before.items()), 3, PATIENCE_SECONDS)
        run("kubectl", "wait", "pods", BROKERS, "--for=condition=Ready", f"--timeout={PATIENCE_SECONDS}s")


def main() -> None:
    install()
    first = fetch_credentials("first.password")
    await_healthy(first, 3)
    run(*in_pod("cluster", "status"))
    stranger = attempt(BINARY, "topic", "list", f"--brokers={BOOTSTRAP}", "--tls-ca=ca.crt", "--timeout=5")
    expect("a client without a password is served", stranger.returncode == 0, False)

    timeline = Timeline(APP, OUTSIDE)
    with timeline.step("Renew the credentials, and add a topic"):
        renewal = "security.passwordVersion=2,security.certificateVersion=2"
        run(*upgrade(renewal, "apply.definitions.topics.added.partitions=1"))
    second = fetch_credentials("second.password")
    await_rotation(first, second)
    run(*in_pod("topic", "describe", "added"))
    run("helm", "rollback", "ottla")
    shorter_retention = "config.topics.retention_ms=60000"
    for value in ("nameOverride=other", "clusterDomain=other.test", "storage.size=30Gi", shorter_retention):
        expect(f"the exit code with {value}", attempt(*upgrade(value)).returncode, 1)
    expect("the password after a rollback", fetch_credentials("third.password").password, second.password)

    with timeline.step("Rolling upgrade of three brokers"):
        run(*upgrade("config.topics.partitions=2"))
        await_rollout(3)
    kill_all_pods(timeline)
    timeline.load.finish(PATIENCE_SECONDS)
    began = time.monotonic()
    run("helm", "uninstall", "ottla")
    # The brokers' own time limit is almost twice this.
    run("kubectl", "wait", "pods", BROKERS, "--for=delete", "--timeout=300s")
    print_row("Uninstall", f"{time.monotonic() - began:.0f}", "")

    install()
    # The second time, the old pods still exist.
    run("helm", "uninstall", "ottla")
    install()
    await_healthy(second, 3)
    timeline.verify()


with logs_on_failure():
    main()
