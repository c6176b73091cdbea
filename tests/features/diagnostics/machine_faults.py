"""Faults of the machine and of the data directory."""

from __future__ import annotations

import contextlib
import os
import resource
import socket
from pathlib import Path

from device import MIB, system
from machine import DISK_CHECKS, PUBLIC, UNPRIVILEGED, Machine

from harness.table import eventually, expect

NEED_A_BROKER = ["broker-answers", "clock-skew", "health", "level", "replicas", "versions", "queues", "racks"]


def a_well_broker_has_no_finding(machine: Machine) -> None:
    node = machine.node()
    before = machine.doctor(node).is_well()
    expect("skipped before the first start", before.checks("skipped"), sorted([*NEED_A_BROKER, *DISK_CHECKS]))
    broker = machine.started(node)
    machine.must("topic", "create", "orders", "--brokers", node.address)
    expect("skipped beside the broker", machine.doctor(node).is_well().checks("skipped"), sorted(DISK_CHECKS))
    assert "WARN" not in broker.log(), broker.log()
    text = machine.must("doctor", "--data-dir", node.data, "--strict", "--skip", ",".join(DISK_CHECKS))
    for told in (str(node.file), f"process {broker.pid}", "0 problems, 0 warnings"):
        assert told in text, text
    broker.stop()
    machine.doctor(node).is_well()


def limits(machine: Machine) -> None:
    node, low = machine.node({"limits.connections": 1000}), ("prlimit", "--nofile=512")
    found = machine.doctor(node, prefix=low)
    found.names("a hard limit of 512", "open-files", "warning", "may open 512 files", "LimitNOFILE=65536")
    expect("the exit codes of a warning", (found.code, machine.doctor(node, "--strict", prefix=low).code), (0, 1))
    broker = machine.started(node, low)
    seen = f"process {broker.pid} may open 512"
    machine.doctor(node).names("only the broker has that limit", "open-files", "warning", seen, "LimitNOFILE")
    used = len(os.listdir(f"/proc/{broker.pid}/fd"))
    resource.prlimit(broker.pid, resource.RLIMIT_NOFILE, (used // 2, 512))
    machine.doctor(node, "--timeout", 0.3).names("no file is left", "open-files", "problem", "open", "LimitNOFILE")

    node = machine.node({"limits.in_flight_bytes": 1 << 48})
    machine.doctor(node).names("256 TiB for requests", "memory", "problem", "256.0 TiB", "limits.in_flight_bytes")
    groups = Path("/sys/fs/cgroup")
    machine.mount(groups, "-t", "tmpfs", "tmpfs")
    (groups / "memory").mkdir()
    for file in ("memory.max", "memory/memory.limit_in_bytes"):
        (groups / file).write_text(f"{600 * MIB}\n")
    machine.mount(Path("/proc/sys/vm/max_map_count"), "--bind", str(machine.file("1000\n")))
    found = machine.doctor(machine.node())
    found.names("files that show a control group of 600 MiB", "memory", "warning", "group has 600.0 MiB", "provide")
    found.names("a file that shows 1000", "map-count", "problem", "is 1000", "sysctl -w vm.max_map_count=65530")


def rights(machine: Machine) -> None:
    node = machine.node()
    found = machine.doctor(node, prefix=UNPRIVILEGED, measures=True)
    found.names("its parent is root's", "data-writable", "problem", "Permission denied", "install -d -o nobody")
    found.has("sync-latency", "skipped", "cannot write a file")
    node.data.mkdir()
    os.chown(node.data, 65534, 65534)
    machine.started(node, UNPRIVILEGED).stop()
    machine.doctor(node).is_well()
    os.chown(node.data / "raft.journal", 0, 0)
    found = machine.doctor(node).names("a file is root's", "data-owner", "problem", "raft.journal", "chown -R nobody")
    (mend,) = (it["fix"] for it in found.findings if it["check"] == "data-owner")
    system("sh", "-c", mend.replace("sudo ", ""))
    machine.doctor(node, prefix=UNPRIVILEGED).is_well()
    node.data.chmod(0o700)
    another = machine.doctor(node, prefix=("setpriv", "--reuid=65533", "--regid=65533", "--clear-groups")).is_well()
    for check in ("data-writable", "data-owner", "data-identity", "last-run"):
        another.has(check, "skipped")


def shared_and_linked_directories(machine: Machine) -> None:
    node = machine.node()
    (node.data / "postgresql").mkdir(parents=True)
    machine.after.callback(system, "rm", "-rf", str(node.data))
    found = machine.doctor(node, prefix=UNPRIVILEGED)
    found.names("it is another program's, too", "data-writable", "problem", "Permission denied", f"{node.data}/ottla,")
    expect("problems", found.checks("problem"), ["data-writable"])

    os.chown(node.data, 65534, 65534)
    (node.data / "LOCK").touch()
    link = machine.path("link")
    link.symlink_to(node.data)
    machine.doctor(node.write({"broker.data_dir": str(link)})).has("data-owner", "problem", "", f"nobody {node.data} ")


def relative_directory(machine: Machine) -> None:
    node = machine.node()
    node.write({"broker.data_dir": node.data.name})
    machine.started(node, ("env", "--chdir", str(node.data.parent)))
    machine.doctor(node).is_well().has("health", "ok")


def identity(machine: Machine) -> None:
    node, failing = machine.node(), machine.path("fail")
    broker = machine.started(node, machine.shim(fail_file=failing))
    failing.touch()
    machine.ottla("topic", "create", "orders", "--brokers", node.address, "--timeout", 2)
    expect("the broker's exit code", broker.exit_code(60), 74)
    found = machine.doctor(node.write({"broker.id": 2}))
    found.names("a sync has failed", "last-run", "problem", "failed a write or a sync", "dmesg")
    found.names("the directory of another broker", "data-identity", "problem", "belongs to broker 1", "id = 1")
    (node.data / "identity.toml").unlink()
    machine.doctor(node).names("identity.toml is gone", "data-identity", "problem", "no identity.toml", "from a backup")


def file_systems(machine: Machine) -> None:
    found = machine.doctor(machine.node(on=machine.home), measures=True)
    found.names("tmpfs", "file-system", "problem", "is tmpfs", "data_dir").has("disk-speed", "skipped", "in-memory")
    lower, upper, work, merged = (machine.path("layer") for _ in range(4))
    for directory in (lower, upper, work, merged):
        directory.mkdir()
    machine.mount(merged, "-t", "overlay", "-o", f"lowerdir={lower},upperdir={upper},workdir={work}", "overlay")
    machine.doctor(machine.node(on=merged)).names("overlay", "file-system", "warning", "container", "mount a volume")

    disk = machine.ext4(64)
    node = machine.node({"topics.segment_bytes": 1 << 30}, on=disk)
    machine.doctor(node).names("64 MiB for segments of 1 GiB", "free-room", "warning", "a segment", "segment_bytes")
    for left, severity, seen in ((4 * MIB, "warning", "a tenth"), (MIB // 2, "problem", "produce requests are rejected")):
        room = os.statvfs(disk)
        system("fallocate", "--length", str(room.f_bavail * room.f_frsize - left), str(disk / str(left)))
        found = machine.doctor(node, measures=True)
        found.names(f"{left >> 10} KiB are free", "free-room", severity, seen, "--set retention.bytes")
        for check in DISK_CHECKS:
            found.has(check, "skipped", "to avoid filling the disk")
    system("mount", "-o", "remount,nobarrier", str(disk))
    machine.doctor(node).names("ext4 without barriers", "file-system", "problem", "nobarrier", "/etc/fstab")
    system("mount", "-o", "remount,ro", str(disk))
    machine.doctor(node).names("mounted read-only", "data-writable", "problem", "Read-only", "remount,rw")


def disk_speed(machine: Machine) -> None:
    node, before = machine.node(), sorted(machine.disk.iterdir())
    # A busy machine may slow any one measurement.
    eventually("findings on a disk in memory", lambda: machine.doctor(node, measures=True).checks("warning"), [], 60)
    found = machine.doctor(node, prefix=machine.shim(sync_ms=260), measures=True)
    found.names("each sync takes 260 ms", "sync-latency", "warning", "ms (p50)", "ottla bench disk")
    found.names("each sync takes 260 ms", "disk-speed", "warning", "MB/s", "ottla bench disk")
    found = machine.doctor(node, prefix=machine.shim(fail_file="/"), measures=True)
    found.names("syncs fail", "sync-latency", "problem", "Input/output error", "replace the disk")
    expect("what is on the disk", sorted(machine.disk.iterdir()), before)


def clock(machine: Machine) -> None:
    node = machine.node()
    found = machine.doctor(node, prefix=machine.programs(timedatectl="echo no"))
    found.names("a timedatectl that says no", "clock-sync", "warning", "not synchronized", "set-ntp true")
    chrony = machine.programs(timedatectl="exit 1", chronyc="echo 00000000,,0,0.0,Not synchronised")
    machine.doctor(node, prefix=chrony).names("a chronyc that says no", "clock-sync", "warning", "chronyc", "sources")
    no_bus = machine.programs(timedatectl="echo no bus >&2; exit 1")
    machine.doctor(node, prefix=no_bus).has("clock-sync", "skipped", "no bus")


def addresses(machine: Machine) -> None:
    node = machine.node()
    with socket.create_server(("127.0.0.1", node.port)):
        found = machine.doctor(node)
    found.names("another program listens", "ports", "problem", f"process {os.getpid()}", "kafka.listen")
    found = machine.doctor(node.write({"kafka.listen": f"192.0.2.9:{node.port}", "security.open": True}))
    found.names("an address of no interface", "ports", "problem", "cannot listen", "ip address")

    seeds = [node.seed, f"nowhere.invalid:{node.port}", f"{PUBLIC}:{node.port + 3}"]
    found = machine.doctor(node.write({"kafka.advertise": f"typo.invalid:{node.port}", "cluster.seeds": seeds}))
    found.names("a name that does not resolve", "advertised", "problem", "typo.invalid", "/etc/hosts")
    found.names("a name that does not resolve", "seeds", "problem", "nowhere.invalid", "cluster.seeds")
    found.names("a closed port", "seeds", "warning", f"{seeds[2]} is unreachable", "start that broker")
    found.names("127.0.0.1 beside a seed elsewhere", "loopback", "problem", node.seed, "cluster.advertise")

    broker = machine.started(node.write({"kafka.advertise": f"127.0.0.1:{node.port + 3}"}))
    found = machine.doctor(node)
    found.names("the wrong port", "advertised", "warning", "is unreachable", "kafka.advertise")
    expect("the exit code without an answer", found.code, 3)
    machine.doctor(node, "--brokers", node.address).has("clock-skew", "skipped", "cannot connect")
    found = machine.doctor(node.write({"kafka.listen": f"127.0.0.1:{node.port + 3}"}))
    found.names("the file was changed after the start", "ports", "warning", "not listening", "restart")
    with contextlib.ExitStack() as after:
        broker.pause()
        after.callback(broker.resume)
        found = machine.doctor(node.write({}), "--timeout", 0.3)
    found.names("the broker stands still", "broker-answers", "problem", "did not respond", "journalctl")


TESTS = (
    a_well_broker_has_no_finding,
    limits,
    rights,
    shared_and_linked_directories,
    relative_directory,
    identity,
    file_systems,
    disk_speed,
    clock,
    addresses,
)
