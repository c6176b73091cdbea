"""The Helm chart's probes and stop wait must keep a majority of brokers up while pods are replaced under load."""

from __future__ import annotations

import shutil
import socket
import ssl
import struct
import subprocess
from contextlib import suppress
from pathlib import Path

from harness.brokers import ottla_binary
from harness.login import Login, trusting
from harness.table import eventually, expect

from .controller import StatefulSet
from .fixture import CLUSTER, DEADLINE_SECONDS, Fixture, expect_exit, ottla
from .kubelet import Release
from .workload import Workload

OPEN = "security.open=true"
SECURED = "security.tlsSecret=tls,security.passwordSecret=password,admin.tls=true,admin.tokenSecret=token"
CHANGE = "config.topics.partitions=2"
SHUTDOWN_SECONDS = 30
TUNNEL_PREFACE = b"KAFKA-T1"
API_VERSIONS_REQUEST = struct.pack(">ihhih", 10, 18, 0, 4711, -1)
LOAD_USER = """
users.load.password = "file:load.password"
acls = [{ user = "load", operations = ["All"], topic = "*", group = "*", cluster = true }]
"""


def install(fixture: Fixture, *values: str) -> StatefulSet:
    """An open cluster under load."""
    pods = StatefulSet(fixture, Release([OPEN, *values], {}))
    pods.await_rollout()
    pods.workload = Workload(fixture, pods.bootstrap, replicas=pods.replicas)
    return pods


def upgrade(pods: StatefulSet, *values: str) -> None:
    """`helm upgrade` with a changed configuration."""
    before, pods.release = pods.release, Release([*values, CHANGE], pods.release.secrets)
    expect("the pod template has changed", pods.release.spec["template"] != before.spec["template"], True)


def finish_update(pods: StatefulSet) -> None:
    pods.await_rollout()
    expect("the order of restarts", pods.expect_safe_stops(), list(reversed(range(pods.replicas))))
    if pods.workload:
        pods.workload.verify()


def update(fixture: Fixture) -> None:
    pods = install(fixture)
    upgrade(pods, OPEN)
    finish_update(pods)


def update_with_one_broker_down(fixture: Fixture) -> None:
    """The controller deletes pod 2 although pod 0 is down. Broker 2 must wait until broker 0 has caught up."""
    pods = install(fixture)
    pods.crash(0)
    upgrade(pods, OPEN)
    pods.run_until("pod 2 is deleted", lambda: pods.pods[2].terminating)

    # Broker 0 stays down for as long as a second call waits in vain. Broker 2 has been trying for longer than that.
    expect_exit(ottla(pods.bootstrap, "cluster", "can-stop", "2", "--wait", "--wait-timeout=2"), 1)
    pods.workload.await_progress()
    expect("broker 2 runs while broker 0 is down", pods.pods[2].running, True)
    expect("its log has the reason", pods.pods[2].has_logged("this broker cannot stop yet"), True)

    pods.held_back.clear()
    finish_update(pods)


def update_with_an_emptied_disk(fixture: Fixture) -> None:
    """Broker 2 serves at once but needs seconds to copy its partitions. Pod 1 must not stop meanwhile."""
    throttle = "config.cluster.move_bytes_per_second=2000000"
    pods = install(fixture, throttle)
    pods.workload.write_backlog(megabytes=6)
    pods.losing_volume.add(2)
    upgrade(pods, OPEN, throttle)
    finish_update(pods)


def update_without_the_wait(fixture: Fixture) -> None:
    """Shows that the wait is needed, and that the check for a lost majority works."""
    release = Release([OPEN], {})
    release.container["env"].append({"name": "OTTLA_CLUSTER_STOP_WAIT_SECONDS", "value": "0"})
    pods = StatefulSet(fixture, release)
    pods.await_rollout()
    pods.crash(0)
    upgrade(pods, OPEN)
    pods.run_until("a pod stops", lambda: bool(pods.stops))
    expect("the stopped pod and those already down", (pods.stops[0].ordinal, pods.stops[0].others_down), (2, [0]))


def delete_all_pods(fixture: Fixture) -> None:
    """All brokers wait at once. The controller re-creates each pod, so this becomes a rolling restart."""
    pods = install(fixture)
    for pod in pods.pods.values():
        pod.delete()
    pods.await_rollout()
    expect("restarted pods", sorted(pods.expect_safe_stops()), [0, 1, 2])
    pods.workload.verify()


def uninstall_and_cold_start(fixture: Fixture) -> None:
    """No pod comes back, so at most one is admitted. While DNS has the Services, the others stop when their time is up."""
    wait_seconds = 5
    pods = install(fixture, f"terminationGracePeriodSeconds={SHUTDOWN_SECONDS + wait_seconds}")
    pods.replicas = 0
    pods.run_until("all pods are gone", lambda: not pods.pods)
    admitted = [stop for stop in pods.stops if not stop.has_timed_out]
    refused = [stop for stop in pods.stops if stop.has_timed_out]
    expect("admitted while another broker was down", [stop for stop in admitted if stop.others_down], [])
    expect("admitted pods after the first", admitted[1:], [])
    expect("waits that ended early", [stop for stop in refused if stop.seconds < wait_seconds], [])

    pods.replicas = 3
    pods.await_rollout()
    pods.workload.verify()


def make_secrets(fixture: Fixture) -> tuple[dict[str, Path], Login]:
    certs = fixture.home / "certs"
    command = [ottla_binary(), "cluster", "certs", "--dir", certs, "--broker", "0=localhost"]
    subprocess.run(command, check=True, capture_output=True)
    for name in ("password", "token"):
        (certs / name).mkdir()
    shutil.copy(certs / "admin.password", certs / "password/password")
    (certs / "token/token").write_text("a-token-for-the-metrics")
    secrets = {"tls": certs / "broker-0", "password": certs / "password", "token": certs / "token"}
    return secrets, Login(certs / "ca.crt", "admin", certs / "admin.password")


def update_secured(fixture: Fixture) -> None:
    """The stop check must work while the passwords differ. The probes use HTTPS and have no token."""
    secrets, login = make_secrets(fixture)
    pods = StatefulSet(fixture, Release([SECURED], secrets))
    pods.await_rollout()
    check_tunnel_needs_a_broker_certificate(fixture, secrets["tls"])

    user = Login.drawn(login.authority, "load", fixture.home / "load.password")
    file = fixture.home / "users.toml"
    file.write_text(LOAD_USER)
    expect_exit(ottla(pods.bootstrap, "apply", "-f", str(file), *login.flags()), 0)
    pods.workload = Workload(fixture, pods.bootstrap, user)
    (secrets["password"] / "password").write_text("another-admin-password")
    upgrade(pods, SECURED)
    finish_update(pods)


def check_tunnel_needs_a_broker_certificate(fixture: Fixture, tls: Path) -> None:
    def is_answered(context: ssl.SSLContext | None) -> bool:
        with (
            suppress(OSError),
            socket.create_connection(("127.0.0.1", fixture.port(CLUSTER, 0)), 10) as plain,
            context.wrap_socket(plain, server_hostname="localhost") if context else plain as connection,
        ):
            connection.sendall(TUNNEL_PREFACE + API_VERSIONS_REQUEST)
            return connection.makefile("rb").read(8)[4:] == API_VERSIONS_REQUEST[8:12]
        return False

    as_broker = trusting(tls / "ca.crt")
    as_broker.load_cert_chain(tls / "tls.crt", tls / "tls.key")
    answers = [is_answered(it) for it in (None, trusting(tls / "ca.crt"), as_broker)]
    expect("answers without TLS, without a certificate, and with a broker's", answers, [False, False, True])


def update_with_client_certificates(fixture: Fixture) -> None:
    """The stop check must not depend on a listener that requires a certificate and lacks the default mechanism."""
    values = [SECURED, "config.kafka.client_certificates=required", "config.security.mechanisms={SCRAM-SHA-512}"]
    pods = StatefulSet(fixture, Release(values, make_secrets(fixture)[0]))
    pods.await_rollout()
    upgrade(pods, *values)
    finish_update(pods)


def update_one_replica(fixture: Fixture) -> None:
    """A single broker can never keep a majority. It must not wait for one."""
    pods = install(fixture, "replicas=1")
    upgrade(pods, OPEN, "replicas=1")
    finish_update(pods)


def update_five_replicas(fixture: Fixture) -> None:
    """Pods 3 and 4 are not among the seeds."""
    pods = install(fixture, "replicas=5")
    upgrade(pods, OPEN, "replicas=5")
    finish_update(pods)


def update_after_a_scale_down(fixture: Fixture) -> None:
    """A removed broker never restarts. The admission of its last stop must not block the others."""
    pods = StatefulSet(fixture, Release([OPEN, "replicas=4"], {}))
    pods.await_rollout()
    expect_exit(ottla(pods.bootstrap, "cluster", "drain", "3", "--wait"), 0)
    pods.replicas = 3
    pods.run_until("pod 3 is gone", lambda: 3 not in pods.pods)
    expect("stopped pods", pods.expect_safe_stops(), [3])
    # The removal is refused until the controller has noticed that the broker is down.
    eventually("the removal", lambda: ottla(pods.bootstrap, "cluster", "remove", "3").returncode, 0, DEADLINE_SECONDS)

    pods.workload = Workload(fixture, pods.bootstrap)
    upgrade(pods, OPEN)
    finish_update(pods)
