"""On the node: installs the latest released chart, which is the third argument, and operates the release under load."""

from __future__ import annotations

import json
import sys
from pathlib import Path

from harness.login import Login
from harness.table import eventually, expect
from steps import (
    BINARY,
    BOOTSTRAP,
    BROKERS,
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

CERTS = Path("certs")
ADMIN = Login(CERTS / "ca.crt", "admin", CERTS / "admin.password")
DEFINITIONS = f"""
topics.{TOPIC}.partitions = {PARTITIONS}
users.app.password = "file:app.password"
acls = [{{ user = "app", operations = ["All"], topic = "{TOPIC}", group = "*" }}]
"""


def store_password(secret: str, login: Login) -> None:
    run("kubectl", "create", "secret", "generic", secret, f"--from-file=password={login.password_file}")


def install_released_chart() -> Login:
    """Returns the user of the load."""
    names = f"{BOOTSTRAP.split(':')[0]},*.ottla-brokers.default.svc.cluster.local"
    run(BINARY, "cluster", "certs", "--dir", CERTS, f"--broker=0={names}")
    run("kubectl", "create", "secret", "generic", "tls", "--from-file", CERTS / "broker-0")
    store_password("admin-1", ADMIN)
    values = "--set=image.tag=0.0.1,security.tlsSecret=tls,security.passwordSecret=admin-1"
    run("helm", "install", "ottla", sys.argv[3], ONE_NODE, values)
    await_rollout(3)
    await_healthy(ADMIN, 3)

    app = Login.drawn(ADMIN.authority, "app", Path("app.password"))
    Path("definitions.toml").write_text(DEFINITIONS)
    run(BINARY, "apply", "--file=definitions.toml", f"--brokers={BOOTSTRAP}", *ADMIN.flags())
    return app


def change(replicas: int, *values: str) -> None:
    run(*upgrade(f"replicas={replicas}", *values))
    await_rollout(replicas)


def await_settled(login: Login, replicas: int) -> None:
    await_healthy(login, replicas)
    available = f"--for=jsonpath={{.status.availableReplicas}}={replicas}"
    run("kubectl", "wait", "statefulset/ottla", available, f"--timeout={PATIENCE_SECONDS}s")


def expect_refusal(*values: str) -> None:
    before = pods()
    expect(f"the exit code with {values}", attempt(*upgrade(*values)).returncode, 1)
    expect("the pods after a refusal", pods(), before)


def drain_node() -> None:
    """The evicted pod has nowhere to go, so the budget must keep the others."""
    before = pods()
    attempt("kubectl", "drain", "node", "--force", "--timeout=20s")

    def replaced() -> int:
        return len(before.items() - pods().items())

    eventually("evicted pods", replaced, 1, PATIENCE_SECONDS)
    expect("a second eviction", "disruption budget" in attempt("kubectl", "drain", "node", "--timeout=2s").stderr, True)
    expect("evicted pods", replaced(), 1)


def main() -> None:
    timeline = Timeline(install_released_chart())
    with timeline.step("Upgrade from the released chart"):
        change(3, "image.tag=")
    await_settled(ADMIN, 3)
    run(*in_pod("cluster", "upgrade"))

    with timeline.step("Two upgrades in a row, without minReadySeconds"):
        change(3, "config.topics.partitions=2", "minReadySeconds=0")
        change(3, "config.topics.partitions=3")
    with timeline.step("3 to 5 brokers"):
        change(5)
        await_settled(ADMIN, 5)
    with timeline.step("Refused upgrades"):
        expect_refusal("replicas=3")
        expect_refusal("config.topics.partitons=2")
        expect_refusal("security.passwordSecret=")
        expect("the exit code of a rollback to 3 brokers", attempt("helm", "rollback", "ottla", "3").returncode, 1)
        history = json.loads(run("helm", "history", "ottla", "--output=json"))
        (deployed,) = (it["revision"] for it in history if it["status"] == "deployed")
        run("helm", "rollback", "ottla", str(deployed))
    with timeline.step("5 to 3 brokers"):
        change(3, "drainOnScaleDown=true")
        await_settled(ADMIN, 3)
    with timeline.step("3 to 5 brokers again"):
        change(5, "drainOnScaleDown=false")
        await_settled(ADMIN, 5)

    admin = Login.drawn(ADMIN.authority, "admin", Path("admin-2.password"))
    with timeline.step("A new password Secret"):
        store_password("admin-2", admin)
        change(5, "security.passwordSecret=admin-2")
    await_rotation(ADMIN, admin)
    await_settled(admin, 5)

    with timeline.step("Drain the node"):
        drain_node()
        timeline.await_writes()
        run("kubectl", "uncordon", "node")
        await_settled(admin, 5)
    timeline.verify()
    run("helm", "uninstall", "ottla")
    run("kubectl", "wait", "pods", BROKERS, "--for=delete", "--timeout=300s")


with logs_on_failure():
    main()
