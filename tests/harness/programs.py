"""Installs what the tests drive: clients, in pinned versions, under ${XDG_CACHE_HOME:-~/.cache}/ottla-tests.

Everything comes from a package registry (apt, conda-forge, PyPI, Maven, npm, Go's, crates.io), and is built with the
toolchains on PATH. What cannot be installed raises: nothing is skipped.
"""

from __future__ import annotations

import fcntl
import functools
import hashlib
import os
import platform
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import TextIO

TESTS = Path(__file__).resolve().parent.parent
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ottla-tests"
PYTHON_CLIENTS = ("confluent-kafka==2.16.2", "kafka-python[snappy,lz4,zstd,crc32c]==3.0.13")
GO_VERSION_MIN = "1.27"
NODE_VERSION_MIN = "26"
QUICK_JVM = (
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
)
"""Options with which a JVM starts sooner and runs slower."""
KAFKA = str(TESTS.parent / "benches" / "kafka")


class Tool:
    """Kafka's command-line tools, by the name of their script."""

    TOPICS = "org.apache.kafka.tools.TopicCommand"
    CONFIGS = "org.apache.kafka.tools.ConfigCommand"
    ACLS = "org.apache.kafka.tools.AclCommand"
    GET_OFFSETS = "org.apache.kafka.tools.GetOffsetShell"
    LOG_DIRS = "org.apache.kafka.tools.LogDirsCommand"
    DELETE_RECORDS = "org.apache.kafka.tools.DeleteRecordsCommand"
    CONSOLE_PRODUCER = "org.apache.kafka.tools.ConsoleProducer"
    CONSOLE_CONSUMER = "org.apache.kafka.tools.consumer.ConsoleConsumer"
    CONSUMER_GROUPS = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
    STREAMS_GROUPS = "org.apache.kafka.tools.streams.StreamsGroupCommand"
    CLIENT_METRICS = "org.apache.kafka.tools.ClientMetricsCommand"
    CONSUMER_PERFORMANCE = "org.apache.kafka.tools.ConsumerPerformance"
    PRODUCER_PERFORMANCE = "org.apache.kafka.tools.ProducerPerformance"
    REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
    ELECTION = "org.apache.kafka.tools.LeaderElectionCommand"
    CLUSTER = "org.apache.kafka.tools.ClusterTool"


def locked(name: str) -> TextIO:
    """A lock file held until the returned object is closed: two runs must not install into one place."""
    CACHE.mkdir(parents=True, exist_ok=True)
    lock = open(CACHE / f"{name}.lock", "w")
    fcntl.flock(lock, fcntl.LOCK_EX)
    return lock


def digest(project: Path) -> str:
    """A name for all files of a project as they are now."""
    files = sorted(path for path in project.rglob("*") if path.is_file())
    return hashlib.sha256(b"".join(path.read_bytes() for path in files)).hexdigest()[:12]


def loud(*command: str) -> None:
    """Run an installation step, its output on stderr."""
    subprocess.run(command, check=True, stdout=sys.stderr, stdin=subprocess.DEVNULL)


def apt(package: str, program: str) -> str:
    """The path of a program, installed from the distribution if it is not there."""
    if shutil.which(program) is None:
        sudo = [] if os.geteuid() == 0 else ["sudo", "-n"]
        environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
        install = [*sudo, "apt-get", "install", "-y", "--no-install-recommends", package]
        # apt-get fails at once if another one runs.
        with locked("apt"):
            if subprocess.run(install, check=False, stdout=sys.stderr, env=environment).returncode != 0:
                loud(*sudo, "apt-get", "update")
                subprocess.run(install, check=True, stdout=sys.stderr, env=environment)
    found = shutil.which(program)
    if found is None:
        raise FileNotFoundError(f"the package {package} brought no program {program}")
    return found


@functools.cache
def kcat() -> str:
    return apt("kcat", "kcat")


def require(name: str, minimum: str, *version_command: str) -> None:
    """Raises unless a toolchain is on PATH, in this version or a later one."""
    needed = f"{name} {minimum} or later is required"
    path = shutil.which(version_command[0])
    if path is None:
        raise FileNotFoundError(f"{needed}, but `{version_command[0]}` is not on PATH")
    printed = subprocess.check_output(version_command, text=True).strip()
    found = re.search(r"(\d+)\.(\d+)", printed)
    if found is None or [*map(int, found.groups())] < [*map(int, minimum.split("."))]:
        raise RuntimeError(f"{needed}, but {path} reports: {printed}")


@functools.cache
def node() -> str:
    """The path of Node.js itself. `node` on PATH may be a wrapper, and killing that would leave Node.js running."""
    require("Node.js", NODE_VERSION_MIN, "node", "--version")
    return subprocess.check_output(["node", "--print", "process.execPath"], text=True).strip()


def venv(*packages: str) -> Path:
    """A virtual environment of its own with these packages, for the running version of Python."""
    name = hashlib.sha256(" ".join(packages).encode()).hexdigest()[:12]
    home = CACHE / f"venv-{platform.python_version()}-{name}"
    with locked("venv"):
        if not (home / "complete").exists():
            shutil.rmtree(home, ignore_errors=True)
            loud(sys.executable, "-m", "venv", str(home))
            loud(str(home / "bin" / "pip"), "install", "-q", *packages)
            (home / "complete").touch()
    return home


def conda(*packages: str) -> Path:
    """An environment of its own with these packages of conda-forge."""
    name = hashlib.sha256(" ".join(packages).encode()).hexdigest()[:12]
    home = CACHE / f"conda-{name}"
    with locked("conda"):
        if not (home / "complete").exists():
            shutil.rmtree(home, ignore_errors=True)
            channel = ["--override-channels", "-c", "conda-forge"]
            loud("micromamba", "create", "-q", "-y", "-p", str(home), *channel, *packages)
            (home / "complete").touch()
    return home


@functools.cache
def python() -> str:
    """A Python interpreter that has the Python clients."""
    return str(venv(*PYTHON_CLIENTS) / "bin" / "python")


def enter_python(*more: str) -> None:
    """Run the calling script again under `python()`, or one with more packages, unless it does already."""
    wanted = str(venv(*PYTHON_CLIENTS, *more) / "bin" / "python")
    if Path(sys.prefix) != Path(wanted).parent.parent:
        os.execv(wanted, [wanted, *sys.argv])


@functools.cache
def java_client(version: str) -> str:
    """The class path of the Java program and the version of the client it uses, compiled by Maven."""
    project = TESTS / "compatibility/clients" / "java"
    build = CACHE / f"java-{version}-{digest(project)}"
    with locked("java"):
        if not (build / "classpath").exists():
            goals = ["compile", "dependency:build-classpath", f"-Dmdep.outputFile={build}/classpath.new"]
            given = [f"-Dottla.build={build}", f"-Dkafka.version={version}"]
            loud("mvn", "-q", "-B", "-f", str(project / "pom.xml"), *given, *goals)
            (build / "classpath.new").rename(build / "classpath")
    return f"{build}/classes:{(build / 'classpath').read_text().strip()}"


def maven_project(project: Path) -> str:
    """Compiles a Maven project, and returns its class path."""
    build = CACHE / f"{project.name}-{digest(project)}"
    with locked(project.name):
        if not (build / "classpath").exists():
            goals = ["compile", "dependency:build-classpath", f"-Dmdep.outputFile={build}/classpath.new"]
            loud("mvn", "-q", "-B", "-f", str(project / "pom.xml"), f"-Dottla.build={build}", *goals)
            (build / "classpath.new").rename(build / "classpath")
    return f"{build}/classes:{(build / 'classpath').read_text().strip()}"


@functools.cache
def connect() -> str:
    """The class path of Kafka Connect with its file connectors."""
    project = TESTS / "compatibility/clients" / "connect"
    build = CACHE / f"connect-{digest(project)}"
    with locked("connect"):
        if not (build / "classpath").exists():
            build.mkdir(exist_ok=True)
            goal = ["dependency:build-classpath", f"-Dmdep.outputFile={build}/classpath.new"]
            loud("mvn", "-q", "-B", "-f", str(project / "pom.xml"), *goal)
            (build / "classpath.new").rename(build / "classpath")
    return (build / "classpath").read_text().strip()


@functools.cache
def go_clients() -> Path:
    """The directory of the Go programs, `franz` and `sarama`."""
    return go_programs(TESTS / "compatibility/clients" / "go")


def go_programs(project: Path) -> Path:
    """Builds a Go module, and returns the directory of its programs."""
    build = CACHE / f"go-{digest(project)}"
    with locked("go"):
        if not build.exists():
            require("Go", GO_VERSION_MIN, "go", "version")
            flags = ["-mod=readonly", "-buildvcs=false", "-o", f"{build}.new/"]
            loud("go", "build", "-C", str(project), *flags, "./...")
            Path(f"{build}.new").rename(build)
    return build


@functools.cache
def librdkafka_old() -> str:
    """The program with librdkafka as it was in 2022, built from source by cargo."""
    project = TESTS / "compatibility/clients" / "librdkafka_old"
    build = CACHE / "librdkafka-old"
    with locked("librdkafka-old"):
        where = ["--manifest-path", str(project / "Cargo.toml"), "--target-dir", str(build)]
        loud("cargo", "build", "--quiet", "--release", "--locked", "--example", "librdkafka-old", *where)
    return str(build / "release" / "examples" / "librdkafka-old")


@functools.cache
def node_client(script: str) -> list[str]:
    return node_program(TESTS / "compatibility/clients" / "node", script)


def node_program(project: Path, script: str) -> list[str]:
    """The command of a Node program, beside the packages that it needs."""
    build = CACHE / f"node-{digest(project)}"
    command = [node(), str(build / script)]
    with locked("node"):
        if not (build / "complete").exists():
            shutil.rmtree(build, ignore_errors=True)
            shutil.copytree(project, build)
            subprocess.run(["npm", "ci", "--silent"], check=True, stdout=sys.stderr, cwd=build)
            (build / "complete").touch()
    return command


@functools.cache
def kafka_tools() -> str:
    """The class path of Kafka's own tools."""
    return subprocess.check_output([KAFKA, "classpath"], text=True).strip()


def kafka_tool(main: str, *args: str) -> list[str]:
    """The command line of one of Kafka's own tools."""
    return [KAFKA, "tool", main, *args]


def quick_kafka_tool(main: str, *args: str) -> list[str]:
    """The same for a short run."""
    return ["env", f"JDK_JAVA_OPTIONS={' '.join(QUICK_JVM)}", *kafka_tool(main, *args)]
