"""The first process of the node: cuts its namespaces off from the host, and runs Kubernetes in them."""

from __future__ import annotations

import json
import os
import secrets
import shutil
import socket
import subprocess
from pathlib import Path

from harness.table import eventually

HOME = Path.cwd()
ADDRESS, PODS, SERVICES = "10.200.0.1", "10.200.0.0/24", "10.201.0.0/24"
DNS_CACHE_SECONDS = 30
VOLUMES = 16
KUBELET_SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
"""The kubelet insists on these. They apply to the whole host, so it is shown files instead."""


def call(line: str, stdin: str = "") -> None:
    subprocess.run(line.split(), input=stdin, text=True, check=True)


def start(line: str) -> None:
    with (HOME / "logs" / line.split()[0]).open("w") as log:
        subprocess.Popen(line.split(), stdout=log, stderr=log)


def await_success(line: str) -> None:
    eventually(line, lambda: subprocess.run(line.split(), capture_output=True, check=False).returncode, 0, 180)


def cover(path: str, text: str) -> None:
    file = HOME / "tmp" / path.replace("/", "_")
    file.write_text(text)
    call(f"mount --bind {file} {path}")


def isolate_files() -> None:
    hierarchies = [it.split(":")[1] for it in Path("/proc/self/cgroup").read_text().split()]
    mounted = [it for it in hierarchies if it and Path("/sys/fs/cgroup", it.removeprefix("name=")).is_dir()]
    # unshare has detached the tree from the host's. The kubelet needs propagation within it.
    call("mount --make-rshared /")
    call(f"mount --bind {HOME} {HOME}")
    os.chdir(HOME)
    (HOME / "state").mkdir()
    call(f"mount --bind {HOME}/state /var/lib")
    call("mount --read-only --types sysfs none /sys")
    for path in ("/run", "/var/log", "/dev/shm", "/sys/fs/cgroup"):
        call(f"mount --types tmpfs none {path}")
    for name in mounted:
        options = f"none,{name}" if name.startswith("name=") else name
        call(f"mount --mkdir --types cgroup --options {options} none /sys/fs/cgroup/{name.removeprefix('name=')}")
    for section in ("fs", "kernel", "vm"):
        call(f"mount --bind --read-only /proc/sys/{section} /proc/sys/{section}")
    for name, value in KUBELET_SYSCTLS.items():
        cover(f"/proc/sys/{name}", f"{value}\n")
    cover("/etc/resolv.conf", f"nameserver {ADDRESS}\n")
    cover("/etc/hosts", f"127.0.0.1 localhost\n{ADDRESS} node {' '.join(f'ottla-{n}.outside.test' for n in range(3))}\n")
    call("mount --options remount,bind,ro /")


def make_network() -> None:
    socket.sethostname("node")
    # A bridge without an address of its own takes that of a pod, and changes it when that pod ends.
    links = ["link set lo up", "link add name pods address 02:00:0a:c8:00:01 up type bridge"]
    call("ip -batch -", "\n".join([*links, f"address add {ADDRESS}/24 dev pods", f"route add {SERVICES} dev pods"]))
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    for family in ("iptables", "ip6tables"):
        for name in (family, f"{family}-save", f"{family}-restore"):
            (HOME / "bin" / name).symlink_to(shutil.which("xtables-nft-multi"))


def start_control_plane() -> None:
    token = secrets.token_hex()
    (HOME / "tokens").write_text(f"{token},tester,tester,system:masters\n")
    call("openssl genrsa -out signing.key")
    call("kubectl config set-cluster test --server=https://127.0.0.1:6443 --insecure-skip-tls-verify")
    call(f"kubectl config set-credentials test --token={token}")
    call("kubectl config set-context test --cluster=test --user=test")
    call("kubectl config use-context test")
    etcd = "http://127.0.0.1:2379"
    start(f"etcd --data-dir=/run/etcd --listen-client-urls={etcd} --advertise-client-urls={etcd}")
    start(
        f"kube-apiserver --etcd-servers={etcd} --advertise-address={ADDRESS} --service-cluster-ip-range={SERVICES}"
        " --cert-dir=api --token-auth-file=tokens --service-account-issuer=https://node"
        " --service-account-key-file=signing.key --service-account-signing-key-file=signing.key"
    )
    await_success("kubectl get --raw=/readyz")
    alone = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
    start(f"kube-controller-manager {alone} --flex-volume-plugin-dir=/run/volume-plugins")
    start(f"kube-scheduler {alone}")


def start_runtime() -> None:
    addresses = {"type": "host-local", "subnet": PODS, "routes": [{"dst": SERVICES}]}
    bridge = {"type": "bridge", "bridge": "pods", "isGateway": True, "hairpinMode": True, "ipam": addresses}
    (HOME / "cni").mkdir()
    (HOME / "cni/test.conflist").write_text(json.dumps({"name": "test", "cniVersion": "0.4.0", "plugins": [bridge]}))
    cri = {
        "sandbox_image": "localhost/sandbox:1",
        "disable_apparmor": True,
        "restrict_oom_score_adj": True,
        "cni.conf_dir": str(HOME / "cni"),
        "cni.bin_dir": os.environ["CNI_PATH"],
    }
    # The first writes to /opt, and the second loads a kernel module.
    disabled = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
    lines = ["version = 2", f"disabled_plugins = {json.dumps(disabled)}", '[plugins."io.containerd.grpc.v1.cri"]']
    (HOME / "containerd.toml").write_text("\n".join([*lines, *(f"{k} = {json.dumps(v)}" for k, v in cri.items())]))
    start("containerd --config=containerd.toml")


def start_node_services() -> None:
    start(
        f"kubelet --kubeconfig=kubeconfig --node-ip={ADDRESS} --cluster-dns={ADDRESS} --cluster-domain=cluster.local"
        " --resolv-conf= --fail-swap-on=false --protect-kernel-defaults --oom-score-adj=0"
        " --eviction-hard= --image-gc-high-threshold=100 --volume-plugin-dir=/run/volume-plugins"
    )
    start(f"kube-proxy --kubeconfig=kubeconfig --cluster-cidr={PODS} --oom-score-adj=0 --conntrack-max-per-core=0")
    source = f"kubernetes cluster.local {{\nkubeconfig {HOME}/kubeconfig test\nttl {DNS_CACHE_SECONDS}\n}}"
    (HOME / "Corefile").write_text(f". {{\nbind {ADDRESS}\ncache {DNS_CACHE_SECONDS}\n{source}\n}}\n")
    start("coredns")


def make_volumes() -> None:
    """A claim without a StorageClass binds to any of them."""
    for number in range(VOLUMES):
        directory = HOME / f"volumes/{number}"
        (directory / "lost+found").mkdir(0o700, parents=True)
        here = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["node"]}]}
        spec = {
            "local": {"path": str(directory)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [here]}},
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "20Gi"},
        }
        volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"v{number}"}, "spec": spec}
        call("kubectl create --validate=false --filename=-", json.dumps(volume))


def main() -> None:
    if os.getpid() != 1:
        raise SystemExit("this changes mounts and the network, so only node.py may start it")
    isolate_files()
    make_network()
    start_runtime()
    start_control_plane()
    start_node_services()
    make_volumes()
    await_success("kubectl wait node/node --for=condition=Ready --timeout=0")
    await_success("kubectl get serviceaccount/default")
    (HOME / "ready").touch()
    while True:
        os.wait()


if __name__ == "__main__":
    main()
