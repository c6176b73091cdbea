"""The Helm chart: its manifests against Kubernetes' schemas, and its pods as real brokers."""

from __future__ import annotations

import json
import shutil
from contextlib import ExitStack
from pathlib import Path

from files import VALIDATORS
from image import Podman
from made import PATIENCE_SECONDS, Kcat, Made, attempt_command, expect_in, run
from tables_and_amqp import expect_amqp_opens, open_amqp
from pods import Manifest, Pods, container_environment, of_kind

from harness import programs
from harness.brokers import ROOT
from features.migration.clusters import blocks
from harness.table import eventually, expect

HOST = "ottla.streams.svc.cluster.local"
OPEN = ("security.open=true",)
CLOSED = (
    "security.tlsSecret=ottla-tls",
    "security.passwordSecret=ottla-admin",
    "admin.tls=true",
    "admin.tokenSecret=t",
)
THE_REST = (
    "replicas=5,antiAffinity=preferred,ipv6=true,updateStrategy=OnDelete,storage.className=fast,priorityClassName=high",
    "image.pullSecrets={registry},nodeSelector.disk=ssd,podAnnotations.a=b,tolerations[0].operator=Exists",
    "env[0].name=OTTLA_BROKER_RACK,env[0].value=a",
)
REFUSED = {
    (): "security.open=true",
    ("security.tlsSecret=only",): "security.passwordSecret",
    ("security.passwordSecret=only",): "would generate new credentials each time",
    (*OPEN, "security.tlsSecret=both"): "either open or secured",
    (*OPEN, "admin.tls=true"): "needs the certificate",
    (*OPEN, "config.broker.id=1"): "config.broker.id is set by the chart",
    (*OPEN, "config.cluster.stop_wait_seconds=0"): "config.cluster.stop_wait_seconds is set by the chart",
    (*OPEN, "replica=3"): "replica",
    (*OPEN, "terminationGracePeriodSeconds=30"): "terminationGracePeriodSeconds",
    (*CLOSED, "config.security.mechanisms={OAUTHBEARER}"): "the chart's Jobs authenticate",
}
"""Values, and a part of the error."""
YAML_TO_JSON = "import json, sys, yaml; print(json.dumps([it for it in yaml.safe_load_all(sys.stdin) if it]))"


def template(made: Made, *values: str) -> list[str | Path]:
    return [
        "helm",
        "template",
        "ottla",
        made.one("*-chart.tgz"),
        "--namespace=streams",
        *(f"--set={it}" for it in values),
    ]


def rendered(made: Made, *values: str) -> list[Manifest]:
    python = programs.venv(*VALIDATORS) / "bin/python"
    return json.loads(run(python, "-c", YAML_TO_JSON, stdin=run(*template(made, *values))))


def check_stop_wait(made: Made, grace_seconds: int, *values: str) -> None:
    """The wait after SIGTERM must leave the broker 30 seconds of the grace period."""
    pod = of_kind(rendered(made, *OPEN, *values), "StatefulSet")[0]["spec"]["template"]["spec"]
    expect("the grace period", pod["terminationGracePeriodSeconds"], grace_seconds)
    variables = container_environment(pod["containers"][0], "ottla-0", 0)
    expect("the wait", variables["OTTLA_CLUSTER_STOP_WAIT_SECONDS"], str(grace_seconds - 30))


def guide(heading: str) -> str:
    return "".join(blocks(heading, "sh", ROOT / "docs/guides/kubernetes.md"))


def check_opening_task(made: Made) -> None:
    """The guide's commands must name a pod and a port that the chart has."""
    manifests, commands = rendered(made, *CLOSED), guide("Install")
    name = of_kind(manifests, "StatefulSet")[0]["metadata"]["name"]
    (service,) = (it for it in of_kind(manifests, "Service") if it["metadata"]["name"] == name)
    (port,) = (it["port"] for it in service["spec"]["ports"] if it["name"] == "admin")
    for words in (f"helm install {name} ", f"exec {name}-0 ", f"service/{name} {port}"):
        expect_in(words, commands)


def the_manifests_are_valid(made: Made, home: Path, _after: ExitStack) -> None:
    check_opening_task(made)
    validate = [programs.venv(*VALIDATORS) / "bin/kubernetes-validate", "--strict", "--kubernetes-version=1.28"]
    files = []
    for number, values in enumerate((OPEN, (*CLOSED, *THE_REST))):
        run("helm", "lint", "--strict", made.one("*-chart.tgz"), *(f"--set={it}" for it in values))
        files.append(home / f"{number}.yaml")
        files[-1].write_text(run(*template(made, *values)))
    run(*validate, *files)
    (home / "wrong.yaml").write_text(files[0].read_text().replace("minReadySeconds", "minReadySecond"))
    expect("a field that does not exist passes", attempt_command(*validate, home / "wrong.yaml").returncode == 0, False)
    for values, why in REFUSED.items():
        expect_in(why, attempt_command(*template(made, *values)).stderr)
    check_stop_wait(made, 600)
    check_stop_wait(made, 3600, "terminationGracePeriodSeconds=3600")

    # Kubernetes has no schema of it.
    manifests = rendered(made, *CLOSED, "serviceMonitor.enabled=true", "serviceMonitor.labels.release=prometheus")
    (monitor,) = of_kind(manifests, "ServiceMonitor")
    wanted = monitor["spec"]["selector"]["matchLabels"].items()
    (scraped,) = (it for it in of_kind(manifests, "Service") if wanted <= it["metadata"]["labels"].items())
    (endpoint,) = monitor["spec"]["endpoints"]
    expect(
        "the scraped port", [it["port"] for it in scraped["spec"]["ports"] if it["name"] == endpoint["port"]], [9644]
    )


def await_brokers(pods: Pods, count: int, *login: str) -> None:
    status = ["exec", pods.name(0), "ottla", "cluster", "status", *login]
    pods.podman(*status, "--watch", "--exit-when-healthy")
    eventually(
        "brokers", lambda: len(json.loads(pods.podman(*status, "--format=json"))["brokers"]), count, PATIENCE_SECONDS
    )


def an_open_cluster_is_founded_and_changed(made: Made, home: Path, after: ExitStack) -> None:
    pods = Pods(Podman(made, home, after), home, after, {})
    values = (*OPEN, "config.topics.retention_bytes=10737418240", "admin.hosts={ottla.example.com}")
    three = rendered(made, *values)
    pods.apply(three)
    await_brokers(pods, 3)
    kcat = Kcat(pods.inside, f"{HOST}:9092")
    kcat.write("founded")
    for host in (HOST, "ottla.streams", "ottla.example.com"):
        expect(f"the console as {host}", pods.status(f"http://{HOST}:9644/", "--header", f"Host: {host}"), "200")

    for ordinal in (2, 1, 0):
        pods.delete_after_admission(ordinal)
        pods.apply(three)
        await_brokers(pods, 3)
    kcat.write("each pod has a new address")
    for ordinal in (2, 1, 0):
        pods.podman("kill", pods.name(ordinal))
        pods.podman("rm", "--force", pods.name(ordinal))
    pods.addresses.clear()
    pods.apply(three)
    await_brokers(pods, 3)

    four = rendered(made, *values, "replicas=4")
    before, now = (of_kind(manifests, "StatefulSet")[0]["spec"]["template"] for manifests in (three, four))
    expect("a fourth broker restarts no other", now, before)
    pods.apply(four)
    await_brokers(pods, 4)
    pods.podman("exec", pods.name(0), "ottla", "cluster", "drain", "3", "--wait")
    pods.delete(3)
    remove = [*pods.podman.command, "exec", pods.name(0), "ottla", "cluster", "remove", "3"]
    # It is refused until the others miss the broker.
    eventually("the removal", lambda: attempt_command(*remove).returncode, 0, PATIENCE_SECONDS)
    await_brokers(pods, 3)

    pods.delete(0)
    shutil.rmtree(home / "data-0")
    pods.apply(three)
    await_brokers(pods, 3)
    kcat.expect("founded", "each pod has a new address")


def a_closed_cluster_is_founded(made: Made, home: Path, after: ExitStack) -> None:
    certs = home / "certs"
    run(
        made.binary,
        "cluster",
        "certs",
        "--dir",
        certs,
        "--broker",
        f"0={HOST},*.ottla-brokers.streams.svc.cluster.local",
    )
    password = (certs / "admin.password").read_text()
    tls = {file.name: file.read_text() for file in (certs / "broker-0").iterdir()}
    secrets = {"ottla-tls": tls, "ottla-admin": {"password": password}, "t": {"token": "a-token-for-the-metrics"}}
    pods = Pods(Podman(made, home, after), home, after, secrets)
    pods.apply(rendered(made, *CLOSED, "amqp.enabled=true"))
    login = ["--tls-ca=/run/ottla/tls/ca.crt", "--user=admin", "--password-file=/run/ottla/password/password"]
    await_brokers(pods, 3, f"--brokers={HOST}:9092", *login)
    expect("the image's health check over HTTPS", pods.podman.is_healthy(pods.name(1)), True)

    sasl = ["sasl.mechanism=SCRAM-SHA-256", "sasl.username=admin", f"sasl.password={password.strip()}"]
    options = ["security.protocol=SASL_SSL", f"ssl.ca.location={certs / 'ca.crt'}", *sasl]
    kcat = Kcat(pods.inside, f"{HOST}:9092", [f"-X{option}" for option in options])
    kcat.write("closed")
    kcat.expect("closed")
    trust = f"--ca={certs / 'ca.crt'}"
    for host in (HOST, "ottla-2.ottla-brokers.streams.svc.cluster.local"):
        expect_amqp_opens(pods.inside, f"{host}:5671", trust, f"--user=admin:{password.strip()}")
    outcome = open_amqp(pods.inside, f"{HOST}:5671", trust, "--user=admin:wrong")
    expect("AMQP with a wrong password", outcome, "authentication failed")
    metrics = [f"https://{HOST}:9644/metrics", "--cacert", certs / "ca.crt"]
    expect("metrics without the token", pods.status(*metrics), "401")
    expect("metrics with it", pods.status(*metrics, "--oauth2-bearer", secrets["t"]["token"]), "200")
    # Without flags, by the pod's profile.
    await_brokers(pods, 3)
    # With the real pod names, which the certificate has to cover.
    pods.podman("exec", pods.name(2), "ottla", "cluster", "can-stop", "2", "--wait-timeout=60")
    pods.delete_after_admission(2)
