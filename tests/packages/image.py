"""The image, run by Podman in networks of the test's own."""

from __future__ import annotations

import json
import os
from contextlib import ExitStack
from pathlib import Path

from made import PATIENCE_SECONDS, Kcat, Made, Word, attempt_command, expect_in, run
from tables_and_amqp import expect_amqp_opens, expect_table_is_written

from harness import programs
from harness.brokers import ROOT
from harness.table import eventually, expect

POLICY = ROOT / "config/packages/image/policy.json"


def network(name: str, after: ExitStack) -> str:
    """A new network namespace with nothing but loopback."""
    name = f"ottla-{os.getpid()}-{name}"
    run(programs.apt("iproute2", "ip"), "netns", "add", name)
    after.callback(run, "ip", "netns", "delete", name)
    run("ip", "-n", name, "link", "set", "lo", "up")
    return name


class Podman:
    """A store of its own, with the image."""

    def __init__(self, made: Made, home: Path, after: ExitStack) -> None:
        places = ["--root", home / "store", "--runroot", home / "run", "--tmpdir", home / "tmp"]
        without_systemd = ["--cgroup-manager=cgroupfs", "--events-backend=none", "--runtime=runc"]
        self.command: list[Word] = ["podman", *places, "--storage-driver=vfs", *without_systemd]
        loaded = self("load", "--signature-policy", POLICY, "--input", made.one("*-image-*.tar.gz"))
        self.image = loaded.split()[-1]
        after.callback(self, "rm", "--all", "--force", "--time=0")

    def __call__(self, *arguments: Word) -> str:
        return run(*self.command, *arguments)

    def start(self, name: str, namespace: str, *arguments: Word) -> None:
        options = ["--detach", "--pull=never", "--log-driver=k8s-file", "--ulimit=host", "--http-proxy=false"]
        self("run", *options, "--cgroups=no-conmon", "--name", name, f"--network=ns:/run/netns/{namespace}", *arguments)

    def log(self, name: str) -> str:
        done = attempt_command(*self.command, "logs", name)
        return done.stdout + done.stderr

    def state(self, name: str) -> dict[str, object]:
        return json.loads(self("inspect", "--format={{json .State}}", name))

    def is_healthy(self, name: str) -> bool:
        """By the image's own check."""
        if not self.state(name)["Running"]:
            raise AssertionError(f"{name} has ended: {self.log(name)}")
        return attempt_command(*self.command, "healthcheck", "run", name).returncode == 0

    def await_healthy(self, name: str) -> None:
        eventually(f"the health of {name}", lambda: self.is_healthy(name), True, PATIENCE_SECONDS)

    def stop(self, name: str) -> None:
        self("stop", "--time=60", name)
        expect(f"the exit code of {name}", self.state(name)["ExitCode"], 0)
        self("rm", name)


def a_container_serves_and_tells_its_health(made: Made, home: Path, after: ExitStack) -> None:
    namespace = network("host", after)
    podman, kcat = Podman(made, home, after), Kcat(["ip", "netns", "exec", namespace])
    volume = "--volume=ottla:/var/lib/ottla"

    podman.start("refused", namespace, volume, podman.image)
    expect("the exit code of a broker that is neither closed nor called open", podman("wait", "refused").strip(), "1")
    expect_in("open = true", podman.log("refused"))

    podman.start("first", namespace, volume, "--env=OTTLA_SECURITY_OPEN=true", podman.image)
    podman.await_healthy("first")
    expect_in("Uid:\t65532\t", Path(f"/proc/{podman.state('first')['Pid']}/status").read_text())
    kcat.write("in a volume")
    expect(
        "what the image's command reads",
        podman("exec", "first", "ottla", "consume", "kept", "--num=1"),
        "in a volume\n",
    )
    podman.stop("first")

    # Without the image's file, the broker has its defaults and still finds the volume.
    amqp = "--env=OTTLA_AMQP_LISTEN=127.0.0.1:5672"
    podman.start("second", namespace, volume, amqp, "--read-only", "--cap-drop=ALL", podman.image, "serve")
    podman.await_healthy("second")
    kcat.expect("in a volume")
    expect_table_is_written(*podman.command, "exec", "--interactive", "second", "ottla")
    expect_amqp_opens(kcat.inside, "127.0.0.1:5672")
    podman.stop("second")
