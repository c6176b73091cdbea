"""The Helm chart's optional features: their manifests, and brokers that run on the rendered configuration."""

from __future__ import annotations

import json
import re
import subprocess
from contextlib import ExitStack
from pathlib import Path

from chart import CLOSED, HOST, OPEN, rendered, template
from files import VALIDATORS
from harness import programs
from harness.table import eventually, expect
from image import network
from made import PATIENCE_SECONDS, Kcat, Made, Word, attempt_command, expect_in, run
from pods import Manifest, annotation_files, container_environment, of_kind
from tables_and_amqp import expect_amqp_opens

ZONE = "topology.kubernetes.io/zone"
PODS = "ottla-brokers.streams.svc.cluster.local"
PEERS = "ottla-peers.streams.svc.cluster.local"
DOMAIN = "kafka.example.test"
EXTERNAL = f"external.enabled=true,external.domain={DOMAIN}"
AMQP = "amqp.enabled=true"
FEATURES = (*CLOSED, EXTERNAL, "rackFromZone=true,registry.enabled=true,gateway.enabled=true", AMQP)
JOBS = "drainOnScaleDown=true,apply.definitions.topics[0].name=orders,apply.prune={acls},apply.allowLoss={orders}"
NODE_PORTS = (*CLOSED, EXTERNAL, "external.firstNodePort=30090")
EVERYTHING = (
    *FEATURES,
    "zoneSpread=DoNotSchedule,podLabels.team=a,serviceAccount.create=true,serviceAccount.annotations.role=r",
    "external.port=443,external.annotations.dns=name={host},external.service.loadBalancerSourceRanges={10.0.0.0/8}",
    "extraVolumes[0].name=keys,extraVolumes[0].secret.secretName=keys",
    "extraVolumeMounts[0].name=keys,extraVolumeMounts[0].mountPath=/run/keys",
    JOBS,
    "apply.definitions.tenants.acme.admins.ann.password=env:ANN_PASSWORD",
    "apply.definitions.views[0].name=all,apply.definitions.views[0].from=orders",
    "networkPolicy.enabled=true,networkPolicy.clients[0].podSelector.matchLabels.role=client",
    "networkPolicy.monitoring[0].podSelector.matchLabels.role=monitor",
    "extraObjects[0].apiVersion=v1,extraObjects[0].kind=ConfigMap,extraObjects[0].metadata.name=plain",
    "extraObjects[1]=apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: from-{{ .Release.Name }}",
)
OWN_SPREAD = "topologySpreadConstraints[0].topologyKey=row"
MUTUAL_TLS = "config.kafka.client_certificates=required"
REFUSED = {
    (*OPEN, EXTERNAL): "external.enabled needs a secured cluster",
    (*OPEN, "gateway.enabled=true"): "gateway.enabled needs a secured cluster",
    (*OPEN, AMQP): "amqp.enabled needs a secured cluster",
    (*CLOSED, AMQP, MUTUAL_TLS): "amqp.enabled cannot be combined",
    (*CLOSED, AMQP, "config.amqp.tls=false"): "config.amqp.tls is set by the chart",
    (*CLOSED, "external.enabled=true"): "needs external.domain",
    (*FEATURES, "external.domain=example.test:9094"): "domain",
    (*FEATURES, MUTUAL_TLS): "gateway.enabled cannot be combined",
    (*FEATURES, "config.registry.tls=false"): "config.registry.tls is set by the chart",
    (*FEATURES, "config.broker.rack=a"): "rackFromZone sets the rack",
    (*FEATURES, "env[0].name=OTTLA_BROKER_RACK"): "rackFromZone sets the rack",
    (*OPEN, OWN_SPREAD, "zoneSpread=DoNotSchedule"): "replaces zoneSpread",
    (*OPEN, r"podLabels.app\.kubernetes\.io/name=a"): "is reserved",
    (*OPEN, "extraVolumes[0].name=data"): "is reserved",
    (*OPEN, "serviceAccount.annotations.role=r"): "needs serviceAccount.create",
    (*OPEN, "podAnnotations.ottla/config=a"): "is reserved",
    (*NODE_PORTS, "external.firstNodePort=30091"): "firstNodePort",
    (*NODE_PORTS, "replicas=11"): "at most 10 brokers",
}
"""Values, and a part of the error."""
UNSET = (
    "rackFromZone=null,zoneSpread=null,registry=null,gateway=null,amqp=null,external=null",
    "serviceAccount=null,podLabels=null,extraVolumes=null,extraVolumeMounts=null",
    "drainOnScaleDown=null,skipChecks=null,apply=null,networkPolicy=null,extraObjects=null",
    "security.passwordVersion=null,security.certificateVersion=null",
)
"""What a release can lack: `helm upgrade --reuse-values` never adds the values that its first chart did not have."""


def stateful_set(manifests: list[Manifest]) -> Manifest:
    return of_kind(manifests, "StatefulSet")[0]["spec"]


def pod_of(manifests: list[Manifest]) -> Manifest:
    return stateful_set(manifests)["template"]["spec"]


def check_zones(made: Made, plain: list[Manifest], full: list[Manifest]) -> None:
    spread = {"topologyKey": ZONE, "maxSkew": 1, "labelSelector": stateful_set(plain)["selector"]}
    for manifests, wanted in (
        (plain, [spread | {"whenUnsatisfiable": "ScheduleAnyway"}]),
        (full, [spread | {"whenUnsatisfiable": "DoNotSchedule"}]),
        (rendered(made, *OPEN, "zoneSpread=None"), None),
        (rendered(made, *OPEN, OWN_SPREAD), [{"topologyKey": "row"}]),
    ):
        expect("the spread", pod_of(manifests).get("topologySpreadConstraints"), wanted)
    guards = [it["subPathExpr"] for it in pod_of(full)["containers"][0]["volumeMounts"] if "subPathExpr" in it]
    expect("variables that the kubelet requires", guards, ["$(OTTLA_BROKER_RACK)"])
    expect_in("needs Kubernetes 1.35", attempt_command(*template(made, *FEATURES), "--kube-version=1.34.9").stderr)
    run(*template(made, *FEATURES), "--kube-version=1.35.0-gke.1")


def check_external_listener(made: Made, full: list[Manifest]) -> None:
    grown = rendered(made, *EVERYTHING, "replicas=6")
    expect("more brokers restart no other", stateful_set(grown)["template"], stateful_set(full)["template"])
    services = [it for it in of_kind(grown, "Service") if it["spec"].get("type") == "LoadBalancer"]
    expect("external Services", len(services), 6)
    (container,) = pod_of(grown)["containers"]
    ports = {it["name"]: it["containerPort"] for it in container["ports"]}
    for ordinal, service in enumerate(services):
        name, (port,) = service["spec"]["selector"]["statefulset.kubernetes.io/pod-name"], service["spec"]["ports"]
        expect("the selected pod", name, f"ottla-{ordinal}")
        variables = container_environment(container, name, ordinal)
        address = f"{service['metadata']['annotations']['dns'].removeprefix('name=')}:{port['port']}"
        expect("the advertised address", variables["OTTLA_KAFKA_LISTENER_EXTERNAL_ADVERTISE"], address)
        expect("the target", variables["OTTLA_KAFKA_LISTENER_EXTERNAL_LISTEN"], f"0.0.0.0:{ports[port['targetPort']]}")
    (container,) = pod_of(rendered(made, *CLOSED, EXTERNAL, MUTUAL_TLS))["containers"]
    variables = container_environment(container, "ottla-0", 0)
    expect("client certificates", variables["OTTLA_KAFKA_LISTENER_EXTERNAL_CLIENT_CERTIFICATES"], "required")


def check_node_ports(made: Made) -> None:
    manifests = rendered(made, *NODE_PORTS, "replicas=10")
    services = [it["spec"] for it in of_kind(manifests, "Service") if it["spec"].get("type") == "NodePort"]
    expect("node ports", [port["nodePort"] for it in services for port in it["ports"]], list(range(30090, 30100)))
    (container,) = pod_of(manifests)["containers"]
    for ordinal, service in enumerate(services):
        name = service["selector"]["statefulset.kubernetes.io/pod-name"]
        expect("the selected pod", name, f"ottla-{ordinal}")
        advertised = container_environment(container, name, ordinal)["OTTLA_KAFKA_LISTENER_EXTERNAL_ADVERTISE"]
        expect("the advertised address", advertised, f"{name}.{DOMAIN}:{30090 + ordinal}")


def check_jobs(made: Made, plain: list[Manifest], full: list[Manifest]) -> None:
    check, apply = {"ottla-check": "pre-upgrade"}, {"ottla-apply": "post-install,post-upgrade"}
    for manifests, drains, wanted in (
        (plain, False, check),
        (full, True, check | apply | {"ottla-finish": "post-upgrade"}),
        (rendered(made, *OPEN, JOBS, "skipChecks=true"), False, apply),
    ):
        jobs = of_kind(manifests, "Job")
        hooks = {it["metadata"]["name"]: it["metadata"]["annotations"]["helm.sh/hook"] for it in jobs}
        expect("the Jobs", hooks, wanted | {"ottla-rollback": "pre-rollback"})
        pods = [it["spec"]["template"] for it in jobs]
        expect("a Job drains", any("--drain" in it["spec"]["containers"][0]["args"] for it in pods), drains)
        selectors = [it["spec"]["selector"] for it in of_kind(manifests, "Service")]
        selectors += [it["spec"]["selector"]["matchLabels"] for it in of_kind(manifests, "PodDisruptionBudget")]
        matching = [it for it in selectors for pod in pods if it.items() <= pod["metadata"]["labels"].items()]
        expect("selectors that match a Job's pod", matching, [])


def admitted_ports(manifests: list[Manifest], labels: dict[str, str]) -> list[int]:
    """The brokers' ports that the NetworkPolicy opens to a pod of the same namespace."""
    (policy,) = of_kind(manifests, "NetworkPolicy")
    every_port = [{"port": it["containerPort"]} for it in pod_of(manifests)["containers"][0]["ports"]]
    ports = set()
    for rule in policy["spec"]["ingress"]:
        peers = [it["podSelector"].get("matchLabels", {}) for it in rule.get("from", [])]
        if not peers or any(it.items() <= labels.items() for it in peers):
            ports |= {it["port"] for it in rule.get("ports", every_port)}
    return sorted(ports)


def check_network_policy(made: Made, plain: list[Manifest], full: list[Manifest]) -> None:
    expect("policies by default", of_kind(plain, "NetworkPolicy"), [])
    (policy,) = of_kind(full, "NetworkPolicy")
    expect("the protected pods", policy["spec"]["podSelector"], stateful_set(full)["selector"])
    own = [it["spec"]["template"]["metadata"]["labels"] for it in of_kind(full, "StatefulSet") + of_kind(full, "Job")]
    for labels, wanted in (
        *((it, [5671, 8081, 8082, 9092, 9094, 9192, 9644]) for it in own),
        ({"role": "client"}, [5671, 8081, 8082, 9092, 9094, 9644]),
        ({"role": "monitor"}, [9094, 9644]),
        (own[0] | {"app.kubernetes.io/instance": "other"}, [9094]),
    ):
        expect(f"the ports for {labels}", admitted_ports(full, labels), wanted)
    default = rendered(made, *OPEN, "networkPolicy.enabled=true")
    expect("the ports for any pod by default", admitted_ports(default, {}), [9092, 9644])


def options_render_without_changing_immutable_fields(made: Made, home: Path, _after: ExitStack) -> None:
    (home / "all.yaml").write_text(run(*template(made, *EVERYTHING)))
    (home / "node-ports.yaml").write_text(run(*template(made, *NODE_PORTS)))
    validate = programs.venv(*VALIDATORS) / "bin/kubernetes-validate"
    run(validate, "--strict", "--kubernetes-version=1.35", home / "all.yaml", home / "node-ports.yaml")
    for values, why in REFUSED.items():
        expect_in(why, attempt_command(*template(made, *values)).stderr)

    plain, full = rendered(made, *CLOSED), rendered(made, *EVERYTHING)
    expect("reused values", rendered(made, *CLOSED, *UNSET), plain)
    partial = rendered(made, *FEATURES, "external.port=null,external.service=null,external.tlsSecret=null")
    expect("features enabled on reused values", partial, rendered(made, *FEATURES))
    before, now = (stateful_set(it) | {"template": None} for it in (plain, full))
    expect("the StatefulSet apart from its pods", now, before)
    check_zones(made, plain, full)
    check_external_listener(made, full)
    check_node_ports(made)
    check_jobs(made, plain, full)
    check_network_policy(made, plain, full)
    maps = sorted(it["metadata"]["name"] for it in of_kind(full, "ConfigMap"))
    expect("ConfigMaps with the extra objects", maps, ["from-ottla", "ottla-definitions", "plain"])

    pod, (account,) = pod_of(full), of_kind(full, "ServiceAccount")
    expect("the account", pod["serviceAccountName"], account["metadata"]["name"])
    extra = [it for it in pod["volumes"] if it["name"] == "keys"]
    expect("the extra volume", extra, [{"name": "keys", "secret": {"secretName": "keys"}}])
    expect("its mount", pod["containers"][0]["volumeMounts"][-1], {"name": "keys", "mountPath": "/run/keys"})
    for manifests, wanted in ((plain, [9092, 9644]), (full, [5671, 8081, 8082, 9092, 9644])):
        (service,) = (it for it in of_kind(manifests, "Service") if it["metadata"]["name"] == "ottla")
        expect("the client Service's ports", sorted(it["port"] for it in service["spec"]["ports"]), wanted)


def start_brokers(
    made: Made, home: Path, after: ExitStack, manifests: list[Manifest], secrets: dict[str, Path]
) -> list[Word]:
    """Runs each pod as a process with its own address. Returns the command prefix that enters their network.

    `secrets` has a directory for each Secret's volume.
    """
    namespace, hosts = network(home.name, after), home / "hosts"
    addresses = [f"10.0.0.{ordinal + 1}" for ordinal in range(stateful_set(manifests)["replicas"])]
    names = "".join(f"{address} ottla-{n}.{PODS} ottla-{n}.{DOMAIN}\n" for n, address in enumerate(addresses))
    home.mkdir()
    hosts.write_text(f"{addresses[0]} {HOST} {PEERS}. {PODS}.\n{names}")
    inside: list[Word] = ["ip", "netns", "exec", namespace]
    inside += ["sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', hosts]
    (container,) = pod_of(manifests)["containers"]

    def start(ordinal: int, address: str) -> None:
        mounts = {
            it["mountPath"]: str(secrets.get(it["name"], home / f"{it['name']}-{ordinal}"))
            for it in container["volumeMounts"]
        }

        def translate(text: str) -> str:
            return re.sub("|".join(mounts), lambda found: mounts[found[0]], text).replace("0.0.0.0:", f"{address}:")

        for path, text in annotation_files(stateful_set(manifests)["template"], "config").items():
            file = home / f"config-{ordinal}" / path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(translate(text))
        config = home / f"config-{ordinal}/ottla.toml"
        variables = container_environment(container, f"ottla-{ordinal}", ordinal)
        ottla = [*inside, "env", "-i", *(f"{name}={translate(it)}" for name, it in variables.items()), made.binary]
        run(*ottla, "config", "check", config)
        run("ip", "-n", namespace, "address", "add", f"{address}/32", "dev", "lo")
        broker = after.enter_context(subprocess.Popen([*ottla, *map(translate, container["args"])]))
        after.callback(broker.kill)

    for ordinal, address in enumerate(addresses):
        start(ordinal, address)
    scheme = container["readinessProbe"]["httpGet"]["scheme"].lower()
    probes = [f"{scheme}://{address}:9644/caught-up" for address in addresses]
    eventually("readiness", lambda: {status(inside, it, "--insecure") for it in probes}, {"200"}, PATIENCE_SECONDS)
    return inside


def status(inside: list[Word], *request: Word) -> str:
    curl = [programs.apt("curl", "curl"), "--noproxy", "*", "--max-time", "60", "--output", "/dev/null"]
    return attempt_command(*inside, *curl, "--write-out", "%{http_code}", *request).stdout


def brokers_in_three_zones_serve_every_port(made: Made, home: Path, after: ExitStack) -> None:
    certs, public = home / "certs", home / "public"
    run(made.binary, "cluster", "certs", "--dir", certs, "--broker", f"0={HOST},*.{PODS}")
    run(made.binary, "cluster", "certs", "--dir", public, "--broker", f"0=*.{DOMAIN}")
    password = (certs / "admin.password").rename(certs / "password").read_text().strip()
    manifests = rendered(made, *FEATURES, "external.tlsSecret=public,admin.tokenSecret=")
    secrets = {"tls": certs / "broker-0", "external-tls": public / "broker-0", "password": certs}
    inside = start_brokers(made, home / "secured", after, manifests, secrets)

    bootstrap = f"ottla-1.{DOMAIN}:9094"
    describe = [*inside, made.binary, "cluster", "status", f"--brokers={bootstrap}", "--tls-ca", public / "ca.crt"]
    login = ["--user=admin", "--password-file", certs / "password"]
    run(*describe, *login, "--watch", "--exit-when-healthy", seconds=PATIENCE_SECONDS)
    brokers = json.loads(run(*describe, *login, "--format=json"))["brokers"]
    expect("racks", [it["rack"] for it in brokers], ["zone-0", "zone-1", "zone-2"])
    expect("an anonymous external client succeeds", attempt_command(*describe).returncode == 0, False)
    sasl = ["sasl.mechanism=SCRAM-SHA-256", "sasl.username=admin", f"sasl.password={password}"]
    options = ["security.protocol=SASL_SSL", f"ssl.ca.location={public / 'ca.crt'}", *sasl]
    kcat = Kcat(inside, bootstrap, [f"-X{option}" for option in options])
    kcat.write("from outside")
    kcat.expect("from outside")
    advertised = sorted(it["name"] for it in json.loads(kcat.ask("-L", "-J"))["brokers"])
    expect("external addresses", advertised, [f"ottla-{n}.{DOMAIN}:9094" for n in range(3)])

    for host in (HOST, f"ottla-2.{PODS}"):
        for url in (f"https://{host}:8081/subjects", f"https://{host}:8082/v1/topics/kept/records"):
            request, user = [url, "--cacert", certs / "ca.crt"], ["--user", f"admin:{password}"]
            expect(f"{url} with a password", status(inside, *request, *user), "200")
            expect(f"{url} without one", status(inside, *request), "401")
            expect(f"{url} by another name", status(inside, *request, *user, "--header", "Host: other.test"), "403")
        expect_amqp_opens(inside, f"{host}:5671", f"--ca={certs / 'ca.crt'}", f"--user=admin:{password}")

    inside = start_brokers(made, home / "open", after, rendered(made, *OPEN, "registry.enabled=true,replicas=1"), {})
    expect("an open cluster's registry", status(inside, f"http://{HOST}:8081/subjects"), "200")
