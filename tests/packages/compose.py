"""The Compose files: Docker Compose parses them, and Podman runs their services as an engine would.

Each container has a network namespace on one bridge, and a hosts file stands in for the engine's DNS. The bridge's own
namespace is the host. It does not know the services' names, and socat forwards its published ports.
"""

from __future__ import annotations

import json
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness import programs
from harness.brokers import ROOT
from harness.table import eventually, expect
from image import Podman, network
from made import PATIENCE_SECONDS, Kcat, Made, Word, attempt_command, expect_in, run

CLIENT = "client"
"""The name of a container that is not a broker."""


def parse(name: str) -> dict[str, Any]:
    """The services of a Compose file, validated and normalized. This needs no engine."""
    tool = programs.conda("docker-compose=5.5.1") / "bin/docker-compose"
    services = json.loads(run(tool, "--file", ROOT / "config/compose" / name, "config", "--format=json"))["services"]
    (build,) = (service["build"] for service in services.values() if "build" in service)
    expect("the build", (Path(build["context"]), build["dockerfile"]), (ROOT, "config/packages/Containerfile"))
    expect("images", {service["image"] for service in services.values()}, {"localhost/ottla"})
    return services


class Project:
    def __init__(self, name: str, podman: Podman, home: Path, after: ExitStack) -> None:
        self.services, self.podman, self.after = parse(f"{name}.yaml"), podman, after
        hub = network(name, after)
        self.host: list[Word] = ["ip", "netns", "exec", hub]
        run("ip", "-n", hub, "link", "add", "bridge", "up", "type", "bridge")
        run("ip", "-n", hub, "address", "add", "10.0.0.1/24", "dev", "bridge")

        self.namespaces, lines = {}, ["127.0.0.1 localhost"]
        for number, service in enumerate([*self.services, CLIENT], start=2):
            namespace = self.namespaces[service] = network(f"{name}-{service}", after)
            address = f"10.0.0.{number}"
            veth = ["type", "veth", "peer", "name", "eth0", "netns", namespace]
            run("ip", "-n", hub, "link", "add", f"veth{number}", "up", "master", "bridge", *veth)
            run("ip", "-n", namespace, "address", "add", f"{address}/24", "dev", "eth0")
            run("ip", "-n", namespace, "link", "set", "eth0", "up")
            lines.append(f"{address} {service}")
            for port in self.services.get(service, {}).get("ports", []):
                self.publish(port, address)
        hosts = home / f"{name}.hosts"
        hosts.write_text("\n".join(lines) + "\n")
        hosts.chmod(0o644)
        self.names = ["--no-hosts", "--dns=none", f"--volume={hosts}:/etc/hosts:ro"]

    def publish(self, port: dict[str, Any], address: str) -> None:
        expect("the address of a published port of an open cluster", port.get("host_ip"), "127.0.0.1")
        listen = f"TCP-LISTEN:{port['published']},bind=127.0.0.1,reuseaddr,fork"
        command = [*self.host, programs.apt("socat", "socat"), listen, f"TCP:{address}:{port['target']}"]
        forwarder = self.after.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        self.after.callback(forwarder.terminate)

    def up(self) -> None:
        for name, service in self.services.items():
            options = [
                *self.names,
                f"--read-only={service['read_only']}",
                "--read-only-tmpfs=false",
                f"--health-cmd={json.dumps(service['healthcheck']['test'])}",
                *(f"--cap-drop={capability}" for capability in service["cap_drop"]),
                *(f"--env={key}={value}" for key, value in service["environment"].items()),
                *(f"--volume={volume['source']}:{volume['target']}" for volume in service["volumes"]),
            ]
            self.podman.start(name, self.namespaces[name], *options, self.podman.image)
        for name in self.services:
            self.podman.await_healthy(name)

    def down(self) -> None:
        self.podman("stop", "--time=60", *self.services)
        self.podman("rm", *self.services)

    def in_other_container(self, *arguments: str) -> str:
        """The output of an `ottla` command in a container of its own."""
        brokers = f"--brokers={next(iter(self.services))}:9092"
        self.podman.start(CLIENT, self.namespaces[CLIENT], *self.names, self.podman.image, *arguments, brokers)
        code = self.podman("wait", CLIENT).strip()
        expect(f"the exit code of {arguments}, which printed {self.podman.log(CLIENT)!r}", code, "0")
        output = self.podman("logs", CLIENT)
        self.podman("rm", CLIENT)
        return output

    def http(self, port: int, path: str, *options: str) -> str:
        """The body of a successful response that the host gets."""
        curl = [programs.apt("curl", "curl"), "--silent", "--show-error", "--fail-with-body", "--noproxy", "*"]
        return run(*self.host, *curl, "--max-time", "60", *options, f"http://127.0.0.1:{port}{path}")


def check(project: Project, made: Made) -> None:
    first, count = next(iter(project.services)), len(project.services)
    ottla, kcat = [*project.host, made.binary], Kcat(project.host)
    project.up()

    def brokers_for_host() -> list[str] | str:
        done = attempt_command(*ottla, "cluster", "status", "--format=json")
        return done.stderr or [broker["address"] for broker in json.loads(done.stdout)["brokers"]]

    published = [f"127.0.0.1:{9092 + number}" for number in range(count)]
    eventually("the brokers that the host sees", brokers_for_host, published, PATIENCE_SECONDS)
    project.podman("exec", first, "ottla", "topic", "create", "kept", f"--replication-factor={count}")
    kcat.write("from the host")
    # Each broker answers for itself, so both kinds of client must reach all of them.
    ask_all = ("broker", "config", "get", "node.id", "--format=json")
    for answer in (run(*ottla, *ask_all), project.in_other_container(*ask_all)):
        expect("brokers that responded", len(json.loads(answer)["configs"]), count)

    expect_in("kept", project.http(9644, "/topics"))
    schema = ["--header", "Content-Type: application/json", "--data", json.dumps({"schema": '"string"'})]
    expect_in('"id"', project.http(8081, "/subjects/names-value/versions", *schema))
    run(*ottla, "user", "set", "me", "--new-password-file=-", stdin="a password\n")
    expect_in("from the host", project.http(8082, "/v1/topics/kept/records?limit=1", "--user", "me:a password"))

    project.down()
    project.up()
    expect("records in the volumes", project.in_other_container("consume", "kept", "--num=1"), "from the host\n")
    project.down()


def both_files_serve_the_host_and_other_containers(made: Made, home: Path, after: ExitStack) -> None:
    podman = Podman(made, home, after)
    for name in ("one-broker", "three-brokers"):
        check(Project(name, podman, home, after), made)
