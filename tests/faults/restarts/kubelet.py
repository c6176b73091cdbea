"""Runs a pod of the rendered chart as a local process, with the chart's arguments, files and probes.

Only locations are translated: pod names and container ports become loopback ports, and mount paths become directories.
"""

from __future__ import annotations

import re
import subprocess
import time
from pathlib import Path
from typing import Any

import yaml
from harness import programs
from harness.brokers import ROOT, ottla_binary
from harness.table import expect

from .fixture import ADMIN, CLUSTER, KAFKA, Fixture, http_status

PORT_KINDS = {"kafka": KAFKA, "cluster": CLUSTER, "admin": ADMIN}


class Release:
    """The output of `helm template`. `secrets` has a directory of files for each Secret."""

    def __init__(self, values: list[str], secrets: dict[str, Path]) -> None:
        helm = programs.conda("kubernetes-helm=4.2.0") / "bin/helm"
        command = [helm, "template", "ottla", ROOT / "config/packages/chart", "--namespace=streams"]
        text = subprocess.check_output([*command, *(f"--set={value}" for value in values)], text=True)
        by_kind = {manifest["kind"]: manifest for manifest in yaml.safe_load_all(text) if manifest}
        self.secrets = secrets
        self.name, self.spec = by_kind["StatefulSet"]["metadata"]["name"], by_kind["StatefulSet"]["spec"]
        self.domain = f"{self.spec['serviceName']}.streams.svc.cluster.local"
        self.pod = self.spec["template"]["spec"]
        (self.container,) = self.pod["containers"]
        expect("lifecycle hooks, which are not modelled here", self.container.get("lifecycle"), None)

    def annotation_files(self, volume: dict[str, Any]) -> dict[str, str]:
        annotations = self.spec["template"]["metadata"]["annotations"]
        fields = {f"metadata.annotations['{key}']": text for key, text in annotations.items()}
        return {it["path"]: fields[it["fieldRef"]["fieldPath"]] for it in volume["downwardAPI"]["items"]}


class Pod:
    """Nothing here waits: `poll` notices what has changed."""

    def __init__(self, fixture: Fixture, release: Release, ordinal: int) -> None:
        self.fixture, self.release, self.ordinal = fixture, release, ordinal
        self.container = release.container
        self.name = f"{release.name}-{ordinal}"
        self.root, self.log = fixture.home / self.name, fixture.home / f"log-{ordinal}"
        self.data_dir = self.root / "data"
        self.port_kinds = {port["containerPort"]: PORT_KINDS[port["name"]] for port in self.container["ports"]}
        self.process: subprocess.Popen[bytes] | None = None
        self.started = self.ready = False
        self.log_start = self.log.stat().st_size if self.log.exists() else 0
        self.deleted_at: float | None = None
        fixture.cleanup.callback(self.kill)

    @property
    def running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    @property
    def terminating(self) -> bool:
        return self.deleted_at is not None

    def translate(self, text: str) -> str:
        def port(ordinal: int, container_port: str) -> int:
            return self.fixture.port(self.port_kinds[int(container_port)], ordinal)

        # The certificate of a secured cluster is valid for localhost in place of the pod names, and not for 127.0.0.1.
        pod_address = rf"\b{self.release.name}-(\d+)\.{re.escape(self.release.domain)}:(\d+)"
        text = re.sub(pod_address, lambda found: f"localhost:{port(int(found[1]), found[2])}", text)
        text = re.sub(r"0\.0\.0\.0:(\d+)", lambda found: f"127.0.0.1:{port(self.ordinal, found[1])}", text)
        mounts = {mount["mountPath"]: str(self.root / mount["name"]) for mount in self.container["volumeMounts"]}
        return re.sub("|".join(map(re.escape, mounts)), lambda found: mounts[found[0]], text)

    def environment(self) -> dict[str, str]:
        fields = {"metadata.name": self.name, "metadata.labels['apps.kubernetes.io/pod-index']": str(self.ordinal)}
        values: dict[str, str] = {}
        for entry in self.container["env"]:
            if "value" in entry:
                values[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda found: values[found[1]], entry["value"])
            else:
                values[entry["name"]] = fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
        # The Services' names must not be looked up outside Kubernetes.
        values["OTTLA_CLUSTER_DISCOVERY"] = f"localhost:{self.fixture.port(CLUSTER, 0)}"
        return {name: self.translate(value) for name, value in values.items()}

    def mount_volumes(self) -> None:
        self.data_dir.mkdir(parents=True, exist_ok=True)
        for volume in self.release.pod["volumes"]:
            if "secret" in volume:
                source = self.release.secrets[volume["secret"]["secretName"]]
                files = {file.name: file.read_text() for file in source.iterdir()}
            else:
                files = {name: self.translate(text) for name, text in self.release.annotation_files(volume).items()}
            for name, text in files.items():
                (self.root / volume["name"] / name).parent.mkdir(parents=True, exist_ok=True)
                (self.root / volume["name"] / name).write_text(text)

    def execute(self, arguments: list[str]) -> subprocess.Popen[bytes]:
        command = [ottla_binary(), *map(self.translate, arguments)]
        with self.log.open("a") as log:
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment())

    def start(self) -> None:
        self.mount_volumes()
        self.process = self.execute(self.container["args"])

    def probe(self, kind: str) -> bool:
        request: dict[str, Any] = self.container[f"{kind}Probe"]["httpGet"]
        port = self.fixture.port(PORT_KINDS[request["port"]], self.ordinal)
        status = http_status(port, request["path"], request["scheme"] == "HTTPS")
        if status not in (None, 200, 503):
            raise AssertionError(f"the {kind} probe of {self.name} gets {status} from {request['path']}")
        return status == 200

    def poll(self) -> None:
        if self.process is None or self.terminating:
            return
        if self.process.poll() is not None:
            raise AssertionError(f"{self.name} exited by itself: {self.log.read_text()[-1000:]}")
        self.started = self.started or self.probe("startup")
        if self.started:
            expect(f"the liveness probe of {self.name}", self.probe("liveness"), True)
            was_ready, self.ready = self.ready, self.probe("readiness")
            # Otherwise one failed broker would take the others out of the Service.
            expect(f"{self.name} became unready again", was_ready and not self.ready, False)

    def delete(self) -> None:
        """Starts the grace period, and sends SIGTERM."""
        self.deleted_at, self.ready = time.monotonic(), False
        if self.process is not None:
            self.process.terminate()

    def has_logged(self, text: str) -> bool:
        return text.encode() in self.log.read_bytes()[self.log_start :]

    def has_exited(self) -> bool:
        """For a deleted pod. The broker must stop cleanly before the kubelet would kill it."""
        if self.process is None:
            return True
        if self.process.poll() is None:
            overdue = time.monotonic() - self.deleted_at > self.release.pod["terminationGracePeriodSeconds"]
            expect(f"{self.name} outlived its grace period", overdue, False)
            return False
        expect(f"the exit code of {self.name}", self.process.returncode, 0)
        return True

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
        self.process = None
        self.started = self.ready = False
