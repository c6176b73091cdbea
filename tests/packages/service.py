"""The .deb and the tarball on a minimal Debian that systemd has booted, in a container with a network of its own."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path

from made import PATIENCE_SECONDS, Kcat, Made, attempt_command, expect_in, run
from tables_and_amqp import expect_amqp_opens, expect_table_is_written

from harness import programs
from harness.brokers import ROOT
from harness.table import eventually, expect

CONFIG = "/etc/ottla/ottla.toml"
DIE_OF_A_REFUSED_CALL = "[Service]\nSystemCallErrorNumber=\nRestart=no\n"
"""The broker might get over a system call that the unit refuses, and the test would not learn of it."""
CHECKSUM_OF_DATA = "find /var/lib/ottla -type f | sort | xargs sha256sum | sha256sum"


def bootstrap() -> Path:
    """A minimal system of this machine's release, from the mirror that apt uses. It is made once."""
    debootstrap = programs.apt("debootstrap", "debootstrap")
    release = run("sh", "-c", ". /etc/os-release && echo $VERSION_CODENAME").strip()
    root, complete = programs.CACHE / f"debian-{release}", programs.CACHE / f"debian-{release}.complete"
    with programs.locked("debootstrap"):
        if not complete.exists():
            ask = ["apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)", f"Release: {release}"]
            mirrors = run(*ask).split()
            if not mirrors:
                raise LookupError(f"apt's sources name no mirror of {release}")
            shutil.rmtree(root, ignore_errors=True)
            # Its mounts vanish with the namespace, also when it is killed.
            run("unshare", "--mount", debootstrap, "--variant=minbase", "--include=systemd", release, root, mirrors[0])
            shutil.rmtree(root / "var/cache/apt/archives")
            complete.touch()
    return root


class System:
    """A copy of the minimal system, booted. The packages are in /packages."""

    def __init__(self, made: Made, home: Path, after: ExitStack, *packages: Path) -> None:
        assert made.debian is not None
        self.root, self.console = home / "root", home / "console"
        run("cp", "-a", made.debian.result(), self.root)
        (self.root / "packages").mkdir()
        for package in packages:
            shutil.copy(package, self.root / "packages")
        drop_in = self.root / "etc/systemd/system/ottla.service.d"
        drop_in.mkdir()
        (drop_in / "strict.conf").write_text(DIE_OF_A_REFUSED_CALL)
        self.cgroups = self.make_cgroups(after)
        self.boot()
        after.callback(self.power_off)

    @staticmethod
    def make_cgroups(after: ExitStack) -> list[Path]:
        """Where no systemd runs the machine, the container would take over the test's own control groups."""
        homes = []
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, own = line.split(":", 2)
            mounts = {"": ("unified", ""), "name=systemd": ("systemd",)}.get(controllers, ())
            found = [Path("/sys/fs/cgroup", mount, own.lstrip("/")) for mount in mounts]
            homes += [home / f"ottla-packages-{os.getpid()}" for home in found if (home / "cgroup.procs").exists()]
        for home in homes:
            home.mkdir()
            after.callback(run, "find", home, "-depth", "-type", "d", "-delete")
        return homes

    def boot(self) -> None:
        nspawn = [programs.apt("systemd-container", "systemd-nspawn"), "--directory", self.root, "--boot"]
        alone = ["--private-network", "--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off"]
        join = "".join(f"echo $$ >{home}/cgroup.procs && " for home in self.cgroups)
        with self.console.open("a") as console:
            command = ["sh", "-c", f'{join}exec "$@"', "sh", *nspawn, *alone, "--console=read-only"]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=console, stderr=console)
        eventually("the container's systemd", lambda: bool(self.init()), True, PATIENCE_SECONDS)
        self.pid = self.init()
        self.kcat = Kcat(["nsenter", "--target", self.pid, "--net"])
        state = "systemctl is-system-running | grep -qE 'running|degraded'"
        eventually("the boot", lambda: self.attempt(state).returncode, 0, PATIENCE_SECONDS)

    def init(self) -> str:
        if self.process.poll() is not None:
            raise AssertionError(f"systemd-nspawn has ended: {self.console.read_text()}")
        return attempt_command("pgrep", "--parent", str(self.process.pid), "--exact", "systemd").stdout.strip()

    def power_off(self) -> None:
        self.process.send_signal(signal.SIGTERM)
        self.process.wait(PATIENCE_SECONDS)

    def enter(self) -> list[str]:
        """The command prefix that runs a program in this system. Variables may follow it."""
        enter = ["nsenter", "--target", self.pid, "--mount", "--uts", "--ipc", "--net", "--pid", "--root", "--wd"]
        path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        return [*enter, "/usr/bin/env", "-i", path]

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        return attempt_command(*self.enter(), "sh", "-ec", script)

    def shell(self, script: str) -> str:
        done = self.attempt(script)
        if done.returncode != 0:
            raise AssertionError(f"{script}: code {done.returncode}: {done.stdout}{done.stderr}\n{self.journal()}")
        return done.stdout.strip()

    def journal(self) -> str:
        return self.attempt("journalctl --unit ottla --output cat").stdout

    def unit(self, key: str) -> str:
        return self.shell(f"systemctl show ottla --value --property {key}")

    def install(self, deb: Path) -> None:
        self.shell(f"apt-get install -y /packages/{deb.name}")

    def await_ready(self) -> str:
        """The process id of the broker, once it has printed its ready line."""
        pid = self.unit("MainPID")

        def is_ready() -> bool:
            if self.unit("ActiveState") != "active":
                raise AssertionError(f"the service does not run:\n{self.journal()}")
            return " ready " in self.shell(f"journalctl --output cat _PID={pid}")

        eventually("the ready line", is_ready, True, PATIENCE_SECONDS)
        return pid


def the_unit_is_hardened(_made: Made, _home: Path, _after: ExitStack) -> None:
    analyze = programs.apt("systemd", "systemd-analyze")
    # An exposure of 1.7, on systemd's scale from 0 to 10.
    report = run(analyze, "security", "--offline=true", "--threshold=17", ROOT / "config/packages/ottla.service")
    print(report.strip().splitlines()[-1])


def the_deb_is_installed_upgraded_and_removed(made: Made, home: Path, after: ExitStack) -> None:
    deb = made.one("*.deb")
    system = System(made, home, after, made.old_deb, deb)
    system.install(made.old_deb)
    old = system.await_ready()
    system.kcat.write("before the upgrade")
    system.kcat.expect("before the upgrade")

    system.shell(f"printf '[topics]\\npartitions = 7\\n[amqp]\\nlisten = \"127.0.0.1:5672\"\\n' >>{CONFIG}")
    edited = system.shell(f"cat {CONFIG}")
    system.install(deb)
    new = system.await_ready()
    expect("the upgrade has restarted the broker", new != old, True)
    expect("its program", system.shell(f"readlink /proc/{new}/exe"), "/usr/bin/ottla")
    expect("the configuration", system.shell(f"cat {CONFIG}"), edited)
    system.kcat.write("after it")
    system.kcat.expect("before the upgrade", "after it")
    check_installed(system, new)
    expect_table_is_written(*system.enter(), "ottla")
    expect_amqp_opens(system.kcat.inside, "127.0.0.1:5672")
    check_sighup(system, new)
    check_instance(system)
    check_stopped_service(system, deb)

    system.power_off()
    system.boot()
    system.await_ready()
    system.kcat.expect("before the upgrade", "after it")
    check_removal(system, deb, edited)
    system.kcat.expect("before the upgrade", "after it")


def check_installed(system: System, pid: str) -> None:
    expect("systemd's complaints", system.shell("systemd-analyze verify --man=no ottla.service 2>&1"), "")
    expect("changed files", system.shell("dpkg --verify ottla | grep -v ' c /etc/' || true"), "")
    expect("the data directory", system.shell("stat -c '%U %a' /var/lib/ottla"), "ottla 750")
    expect("the broker's user", system.shell(f"stat -c %U /proc/{pid}"), "ottla")
    status = system.shell(f"cat /proc/{pid}/status")
    for line in ("CapBnd:\t0000000000000000", "NoNewPrivs:\t1", "Seccomp:\t2"):
        expect_in(line, status)
    system.shell(f"ottla probe --config {CONFIG}")
    system.shell("cd /usr/share; ls man/man1/ottla-topic-create.1.gz bash-completion/completions/ottla")
    system.shell("cd /usr/share/doc/ottla; ls examples/monitoring/alerts.yml docs/../config/ottla.toml")
    # Enough records for the broker to map segments and ask the page cache, and a group to read them.
    system.shell("seq 200000 | ottla produce many")
    expect("records", system.shell("ottla consume many --group readers --num 200000 | wc -l"), "200000")
    # A machine may allow its containers fewer open files than the unit asks for.
    log = system.shell(f"journalctl --output cat _PID={pid}").splitlines()
    expect("warnings", [line for line in log if ("WARN" in line or "ERROR" in line) and "open files" not in line], [])


def check_instance(system: System) -> None:
    """A second broker on the host, from the template unit."""
    config = 'broker.data_dir = "/var/lib/ottla-b"\nkafka.listen = "127.0.0.1:9093"\nadmin.listen = "127.0.0.1:9645"\n'
    (system.root / "etc/ottla/b.toml").write_text(config)
    system.shell("systemctl start ottla@b")
    probe = "ottla probe --config /etc/ottla/b.toml"
    eventually("the instance's probe", lambda: system.attempt(probe).returncode, 0, PATIENCE_SECONDS)
    system.shell("echo b | ottla produce other --brokers 127.0.0.1:9093; systemctl stop ottla@b")
    expect("its stop", system.shell("systemctl show ottla@b --value --property Result"), "success")
    system.shell("rm -r /etc/ottla/b.toml /var/lib/ottla-b/topics")


def check_sighup(system: System, pid: str) -> None:
    system.shell("systemctl kill --signal=SIGHUP ottla")
    eventually("the line about SIGHUP", lambda: "SIGHUP" in system.journal(), True, PATIENCE_SECONDS)
    expect("the service", (system.unit("ActiveState"), system.unit("MainPID")), ("active", pid))


def check_stopped_service(system: System, deb: Path) -> None:
    """An upgrade leaves a stopped broker stopped, and so does a mistake in the configuration."""
    system.shell("systemctl stop ottla")
    expect("the stop", (system.unit("Result"), system.unit("ExecMainStatus")), ("success", "0"))
    expect("the probe's exit code", system.attempt(f"ottla probe --config {CONFIG}").returncode, 3)
    system.shell(f"dpkg --install /packages/{deb.name}")
    expect("the service", system.unit("ActiveState"), "inactive")
    system.shell(f"cd /etc/systemd/system; mv ottla.service.d aside; cp {CONFIG} /root/good; echo 'x = 1' >>{CONFIG}")
    system.shell("systemctl daemon-reload; systemctl start ottla || true")
    eventually("the service", lambda: system.unit("ActiveState"), "failed", PATIENCE_SECONDS)
    expect("code and restarts", (system.unit("ExecMainStatus"), system.unit("NRestarts")), ("2", "0"))
    system.shell(f"cd /etc/systemd/system; mv aside ottla.service.d; cp /root/good {CONFIG}")


def check_removal(system: System, deb: Path, config: str) -> None:
    """Ends with the package installed anew."""
    system.shell("apt-get remove -y ottla; test ! -e /usr/bin/ottla")
    expect("the service", system.unit("ActiveState"), "inactive")
    expect("the configuration", system.shell(f"cat {CONFIG}"), config)
    system.install(deb)
    system.await_ready()
    system.shell("systemctl stop ottla")
    data = system.shell(CHECKSUM_OF_DATA)
    expect_in("are kept", system.shell("apt-get purge -y ottla"))
    expect("the data", system.shell(CHECKSUM_OF_DATA), data)
    left = system.shell("find /etc /usr /var/lib/systemd -name '*ottla*'")
    expect("what is left beside the data", left, "/etc/systemd/system/ottla.service.d")
    system.install(deb)
    system.await_ready()


def a_masked_service_founds_no_cluster(made: Made, home: Path, after: ExitStack) -> None:
    deb = made.one("*.deb")
    system = System(made, home, after, deb)
    system.shell("systemctl mask ottla")
    system.install(deb)
    expect("the data directory", system.shell("ls -A /var/lib/ottla"), "")
    system.shell("ottla cluster certs --dir /root/certs")
    system.shell("install -D -g ottla -m 640 -t /etc/ottla/certs /root/certs/broker-1/*")
    system.shell("install -g ottla -m 640 /root/certs/admin.password /etc/ottla/")
    closed = """
        broker = { id = 1, data_dir = "/var/lib/ottla" }
        kafka.protocol = "SASL_SSL"
        cluster.seeds = ["localhost:9192"]
        tls.dir = "/etc/ottla/certs"
        security.admin_password = "file:/etc/ottla/admin.password"
        audit.file = "/var/log/ottla/audit.log"
        amqp = { listen = "127.0.0.1:5671", tls = true }
    """
    (system.root / CONFIG.lstrip("/")).write_text(closed)
    (system.root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    system.shell("systemctl unmask ottla; systemctl enable --now ottla")
    system.await_ready()
    ottla = [*system.enter(), "OTTLA_PROFILE=/root/certs/admin.properties", "ottla"]
    run(*ottla, "topic", "create", "orders")
    expect_table_is_written(*ottla)
    login = f"--user=admin:{system.shell('cat /etc/ottla/admin.password')}"
    expect_amqp_opens(system.kcat.inside, "127.0.0.1:5671", login, f"--ca={system.root / 'root/certs/ca.crt'}")
    system.shell("systemctl stop ottla")
    expect("the stop", system.unit("Result"), "success")
    expect_in("orders", system.shell("cat /var/log/ottla/audit.log"))


def from_the_manual(language: str, beginning: str) -> str:
    blocks = (ROOT / "docs/get-started/install.md").read_text().split(f"```{language}\n")
    (found,) = (block.partition("```")[0] for block in blocks if block.startswith(beginning))
    return found


def the_tarball_runs_as_a_service(made: Made, home: Path, after: ExitStack) -> None:
    system = System(made, home, after, made.one("*-linux-*.tar.gz"))
    system.shell("cd /packages\n" + from_the_manual("sh", "sudo tar ").replace("sudo ", ""))
    system.await_ready()
    system.kcat.write("from the tarball")
    system.kcat.expect("from the tarball")

    with (system.root / CONFIG.lstrip("/")).open("a") as config:
        config.write(from_the_manual("toml", "[amqp]"))
    system.shell("systemctl restart ottla")
    system.await_ready()
    expect_table_is_written(*system.enter(), "ottla")
    expect_amqp_opens(system.kcat.inside, "127.0.0.1:5672")
    system.shell("cd /usr/local/share/man/man1; ls ottla-table.1.gz ottla-tenant.1.gz ottla-view.1.gz")

    system.shell("systemctl stop ottla; mv /var/lib/ottla /srv/")
    system.shell(f"sed -i s,/var/lib/,/srv/, {CONFIG}; systemctl start ottla")
    eventually("a broker that may not write there", lambda: system.unit("ActiveState"), "failed", PATIENCE_SECONDS)
    eventually("its reason", lambda: "Read-only file system" in system.journal(), True, PATIENCE_SECONDS)
    (system.root / "etc/systemd/system/ottla.service.d/override.conf").write_text(from_the_manual("ini", "[Unit]"))
    system.shell("systemctl daemon-reload; systemctl start ottla")
    system.await_ready()
    system.kcat.expect("from the tarball")
