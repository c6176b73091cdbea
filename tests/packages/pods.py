"""Runs the pods of rendered manifests as a kubelet would: the image with their arguments, environment, files and user.

Each pod has a network namespace on one bridge. A hosts file stands in for the cluster's DNS.
"""

from __future__ import annotations

import os
import re
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from image import Podman, network
from made import PATIENCE_SECONDS, Word, attempt_command, expect_in, run

from harness import programs
from harness.table import eventually, expect

Manifest = dict[str, Any]


def of_kind(manifests: list[Manifest], kind: str) -> list[Manifest]:
    return [manifest for manifest in manifests if manifest["kind"] == kind]


def container_environment(container: Manifest, pod_name: str, ordinal: int) -> dict[str, str]:
    fields = {
        "metadata.name": pod_name,
        "metadata.labels['apps.kubernetes.io/pod-index']": str(ordinal),
        "metadata.labels['topology.kubernetes.io/zone']": f"zone-{ordinal % 3}",
    }
    values: dict[str, str] = {}
    for entry in container["env"]:
        if "value" in entry:
            values[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda found: values[found[1]], entry["value"])
        else:
            values[entry["name"]] = fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
    return values


def annotation_files(template: Manifest, volume_name: str) -> dict[str, str]:
    """The files of a pod template's downwardAPI volume, by path."""
    (volume,) = (it for it in template["spec"]["volumes"] if it["name"] == volume_name)
    fields = {f"metadata.annotations['{key}']": text for key, text in template["metadata"]["annotations"].items()}
    return {it["path"]: fields[it["fieldRef"]["fieldPath"]] for it in volume["downwardAPI"]["items"]}


class Pods:
    """`secrets` has each Secret's files by name."""

    def __init__(self, podman: Podman, home: Path, after: ExitStack, secrets: dict[str, dict[str, str]]) -> None:
        self.podman, self.home, self.after, self.secrets = podman, home, after, secrets
        self.addresses: dict[int, str] = {}
        self.started = 0
        self.hosts = home / "hosts"
        self.hub = network("hub", after)
        run("ip", "-n", self.hub, "link", "add", "bridge", "up", "type", "bridge")
        run("ip", "-n", self.hub, "address", "add", "10.0.0.1/24", "dev", "bridge")
        with_hosts = ["sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', self.hosts]
        # `ip netns exec` gives its command a mount namespace of its own.
        self.inside: list[Word] = ["ip", "netns", "exec", self.hub, *with_hosts]

    def apply(self, manifests: list[Manifest]) -> None:
        """Starts the pods that are missing, and waits until all are ready."""
        (self.set,) = of_kind(manifests, "StatefulSet")
        self.manifests = manifests
        self.pod = self.set["spec"]["template"]["spec"]
        (self.container,) = self.pod["containers"]
        expect("pods start together", self.set["spec"]["podManagementPolicy"], "Parallel")
        ordinals = range(self.set["spec"]["replicas"])
        # The founder comes last, so that the others have to wait for a name that does not resolve yet.
        for ordinal in reversed(ordinals):
            if ordinal not in self.addresses:
                self.start(ordinal)
        for ordinal in ordinals:
            eventually(self.name(ordinal), lambda n=ordinal: self.passes_probes(n), True, PATIENCE_SECONDS)

    def name(self, ordinal: int) -> str:
        return f"{self.set['metadata']['name']}-{ordinal}"

    def delete(self, ordinal: int) -> None:
        """Its volume stays, and its next pod gets another address."""
        self.podman.stop(self.name(ordinal))
        del self.addresses[ordinal]

    def delete_after_admission(self, ordinal: int) -> None:
        """Like `delete`, but the broker must wait, and only the stop check may end that wait."""
        name = self.name(ordinal)
        self.podman("stop", "--time=60", name)
        log = self.podman.log(name)
        expect_in("waiting until this broker can stop", log)
        other_ends = ("stopping although", "the whole cluster is stopping")
        expect(f"other ends of the wait of {name}", [it for it in other_ends if it in log], [])
        self.delete(ordinal)

    def start(self, ordinal: int) -> None:
        self.started += 1
        namespace, link = network(f"pod-{self.started}", self.after), f"pod{self.started}"
        self.addresses[ordinal] = f"10.0.0.{self.started + 1}"
        veth = ["type", "veth", "peer", "name", "eth0", "netns", namespace]
        run("ip", "-n", self.hub, "link", "add", link, "up", "master", "bridge", *veth)
        run("ip", "-n", namespace, "address", "add", f"{self.addresses[ordinal]}/24", "dev", "eth0")
        run("ip", "-n", namespace, "link", "set", "eth0", "up")
        self.publish_names()
        user, limits = self.pod["securityContext"], self.container["securityContext"]
        variables = container_environment(self.container, self.name(ordinal), ordinal)
        options = [
            f"--user={user['runAsUser']}:{user['runAsGroup']}",
            f"--read-only={limits['readOnlyRootFilesystem']}",
            "--read-only-tmpfs=false",
            "--security-opt=no-new-privileges",
            *(f"--cap-drop={name}" for name in limits["capabilities"]["drop"]),
            "--no-hosts",
            "--dns=none",
            f"--volume={self.hosts}:/etc/hosts:ro",
            *(f"--env={name}={value}" for name, value in variables.items()),
            *(self.volume(ordinal, mount) for mount in self.container["volumeMounts"]),
        ]
        self.podman.start(self.name(ordinal), namespace, *options, self.container["image"], *self.container["args"])

    def publish_names(self) -> None:
        lines, labels = ["127.0.0.1 localhost"], self.set["spec"]["template"]["metadata"]["labels"]
        for service in of_kind(self.manifests, "Service"):
            name, spec = service["metadata"]["name"], service["spec"]
            expect(f"{name} selects the pods", spec["selector"].items() <= labels.items(), True)
            host = f"{name}.{service['metadata']['namespace']}.svc.cluster.local"
            if spec.get("clusterIP") != "None":
                lines.append(f"{self.addresses[min(self.addresses)]} {host} {host}.")
            elif name == self.set["spec"]["serviceName"] and spec["publishNotReadyAddresses"]:
                lines += [f"{address} {self.name(ordinal)}.{host}" for ordinal, address in self.addresses.items()]
                lines += [f"{address} {host}." for address in self.addresses.values()]
        self.hosts.write_text("\n".join(lines) + "\n")
        self.hosts.chmod(0o644)

    def volume(self, ordinal: int, mount: Manifest) -> str:
        """Root owns it, and the pod gets at it by its fsGroup."""
        directory, group = self.home / f"{mount['name']}-{ordinal}", self.pod["securityContext"]["fsGroup"]
        directory.mkdir(exist_ok=True)
        os.chown(directory, 0, group)
        directory.chmod(0o2775)
        if mount["name"] in [claim["metadata"]["name"] for claim in self.set["spec"]["volumeClaimTemplates"]]:
            (directory / "lost+found").mkdir(mode=0o700, exist_ok=True)
            return f"--volume={directory}:{mount['mountPath']}"
        (source,) = (volume for volume in self.pod["volumes"] if volume["name"] == mount["name"])
        if "secret" in source:
            files, mode = self.secrets[source["secret"]["secretName"]], source["secret"]["defaultMode"]
        else:
            files, mode = annotation_files(self.set["spec"]["template"], mount["name"]), 0o644
        for name, text in files.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text)
            (directory / name).chmod(mode)
        return f"--volume={directory}:{mount['mountPath']}:ro"

    def passes_probes(self, ordinal: int) -> bool:
        if not self.podman.state(self.name(ordinal))["Running"]:
            raise AssertionError(f"{self.name(ordinal)} has ended: {self.podman.log(self.name(ordinal))}")
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        probes = (self.container[f"{kind}Probe"]["httpGet"] for kind in ("startup", "readiness", "liveness"))
        urls = (f"{it['scheme'].lower()}://{self.addresses[ordinal]}:{ports[it['port']]}{it['path']}" for it in probes)
        # A kubelet checks no certificate either.
        return all(self.status(url, "--insecure") == "200" for url in urls)

    def status(self, url: str, *options: Word) -> str:
        """The HTTP status that a client in the cluster gets."""
        curl = [programs.apt("curl", "curl"), "--noproxy", "*", "--max-time", "10", "--output", "/dev/null"]
        return attempt_command(*self.inside, *curl, "--write-out", "%{http_code}", *options, url).stdout
