"""A one-node Kubernetes in namespaces of its own, which can write only to one directory and has no route to the outside.

Needs root and cgroup v1. Everything in it ends with its first process, and that ends with this one.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import os
import subprocess
import sys
import tarfile
from contextlib import ExitStack
from pathlib import Path

from harness import programs
from harness.table import eventually
from made import PATIENCE_SECONDS, Word, run

HERE = Path(__file__).resolve().parent
CONDA = (
    *(f"kubernetes-{part}=1.34.3" for part in ("server", "node", "client")),
    *("kubernetes-helm=4.2.0", "etcd=3.4.16", "runc=1.4.1", "cni-plugins=1.3.0", "coredns=1.8.4"),
)
DEBIAN = ("containerd", "busybox-static", "iptables", "libip4tc2", "libip6tc2", "libxtables12", "libnftnl11")
CGROUPS = Path("/sys/fs/cgroup")
CGROUP_PREFIX = "ottla-kubernetes-"


def debian_files() -> Path:
    """Unpacked instead of installed, because containerd's package would start a service."""
    home = programs.CACHE / f"debs-{hashlib.sha256(str(DEBIAN).encode()).hexdigest()[:12]}"
    with programs.locked("kubernetes"):
        if not (home / "complete").exists():
            home.mkdir(exist_ok=True)
            run("env", f"--chdir={home}", "apt-get", "download", *DEBIAN)
            for package in home.glob("*.deb"):
                run("dpkg", "--extract", package, home / "root")
            (home / "complete").touch()
    return home / "root"


def own_cgroups() -> list[Path]:
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    found = [CGROUPS / name.removeprefix("name=") / path.lstrip("/") for _, name, path in rows if name]
    if not found:
        raise LookupError("the Kubernetes node needs cgroup v1")
    return [it for it in found if it.is_dir()]


def remove_cgroup(group: Path) -> None:
    """The kernel refuses until the last process has ended."""

    def is_gone() -> bool:
        subprocess.run(["find", group, "-depth", "-type", "d", "-delete"], capture_output=True, check=False)
        return not group.exists()

    eventually(f"the removal of {group}", is_gone, True, PATIENCE_SECONDS)


def make_cgroups(after: ExitStack) -> list[Path]:
    groups = []
    for parent in own_cgroups():
        # A run that was killed has left only empty groups.
        for left in parent.glob(f"{CGROUP_PREFIX}*"):
            if not Path("/proc", left.name.removeprefix(CGROUP_PREFIX)).exists():
                remove_cgroup(left)
        group = parent / f"{CGROUP_PREFIX}{os.getpid()}"
        group.mkdir()
        after.callback(remove_cgroup, group)
        for inherited in (parent / "cpuset.cpus", parent / "cpuset.mems"):
            if inherited.exists():
                (group / inherited.name).write_text(inherited.read_text())
        groups.append(group)
    return groups


def archive(files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(content), 0o755
            tar.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


def sandbox_image(busybox: Path) -> bytes:
    """The image of the process that holds a pod's namespaces."""
    layer = archive({"sleep": busybox.read_bytes()})
    config = {
        "os": "linux",
        "architecture": run("dpkg", "--print-architecture").strip(),
        "config": {"Entrypoint": ["/sleep", "inf"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config", "Layers": ["layer"], "RepoTags": ["localhost/sandbox:1"]}]
    return archive({"layer": layer, "config": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()})


class Node:
    def __init__(self, home: Path, after: ExitStack) -> None:
        self.home, conda, debian = home, programs.conda(*CONDA), debian_files()
        programs.apt("iproute2", "ip")
        (libraries,) = (debian / "usr/lib").glob("*-linux-gnu")
        path = [home / "bin", conda / "bin", debian / "usr/bin", debian / "usr/sbin", "/usr/sbin:/usr/bin:/sbin:/bin"]
        self.environment = {
            "PATH": ":".join(map(str, path)),
            "HOME": str(home),
            "TMPDIR": str(home / "tmp"),
            "KUBECONFIG": str(home / "kubeconfig"),
            "CNI_PATH": str(conda / "lib/cni"),
            "LD_LIBRARY_PATH": str(libraries),
            "XTABLES_LIBDIR": str(libraries / "xtables"),
            "PYTHONPATH": str(programs.TESTS),
            "PYTHONDONTWRITEBYTECODE": "1",
        }
        for name in ("bin", "logs", "tmp"):
            (home / name).mkdir()
        self.boot(make_cgroups(after), after)
        self.import_image(sandbox_image(next(debian.glob("**/bin/busybox"))))

    def boot(self, cgroups: list[Path], after: ExitStack) -> None:
        join = "".join(f"echo $$ >{group}/cgroup.procs && " for group in cgroups)
        namespaces = ["--net", "--mount", "--uts", "--ipc", "--cgroup", "--pid", "--mount-proc", "--kill-child"]
        command = ["setpriv", "--pdeathsig=KILL", "unshare", *namespaces, sys.executable, HERE / "init.py"]
        log = self.home / "logs/init"
        with log.open("w") as output:
            process = subprocess.Popen(
                ["sh", "-c", f'{join}exec "$@"', "sh", *command],
                cwd=self.home,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        after.callback(process.wait)
        after.callback(process.kill)

        def is_ready() -> bool:
            if process.poll() is not None:
                raise AssertionError(f"the node has ended: {log.read_text()}")
            return (self.home / "ready").exists()

        eventually("the node", is_ready, True, 3 * PATIENCE_SECONDS)
        first = run("pgrep", "--parent", str(process.pid)).strip()
        self.enter = ["nsenter", "--target", first, "--net", "--mount", "--uts", "--pid", "--cgroup", "--wd"]

    def run(self, *command: Word, stdin: bytes = b"") -> None:
        """Runs a program on the node, where the names of Services resolve."""
        subprocess.run([*self.enter, *command], input=stdin, env=self.environment, check=True)

    def import_image(self, image: bytes) -> None:
        self.run("ctr", "--namespace=k8s.io", "images", "import", "-", stdin=image)

    def import_package(self, package: Path) -> None:
        self.import_image(gzip.decompress(package.read_bytes()))
