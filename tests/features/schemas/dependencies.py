"""Installs the libraries and programs of this suite. It imports none of them, so any Python can run it."""

from __future__ import annotations

import ast
import functools
import os
import shutil
import subprocess
import sys
from pathlib import Path

from harness import programs

HERE = Path(__file__).resolve().parent
ORACLES = ("avro", "protobuf", "json_schema")


def python_packages() -> list[str]:
    """The packages that the suite needs besides the Python clients, including each oracle's `REQUIREMENTS`."""
    packages = ["confluent-kafka[avro,json,protobuf]", "grpcio-tools", "playwright==1.66.1"]
    for oracle in ORACLES:
        for statement in ast.parse((HERE / f"{oracle}_oracle.py").read_text()).body:
            if ast.unparse(statement).startswith("REQUIREMENTS"):
                packages += ast.literal_eval(statement.value)
    return packages


def schemathesis() -> str:
    return str(programs.venv("schemathesis==4.32.5") / "bin" / "schemathesis")


def go() -> list[str]:
    return [str(programs.go_programs(HERE / "go") / "serializers")]


def node(script: str) -> list[str]:
    return programs.node_program(HERE / "node", script)


def java() -> list[str]:
    options = ["-Xmx256m", *programs.QUICK_JVM]
    log = "-Dorg.slf4j.simpleLogger.defaultLogLevel=off"
    return ["java", *options, log, "-cp", programs.maven_project(HERE / "java"), "Serializers"]


@functools.cache
def syslog_ng() -> list[str]:
    """The command of Debian's syslog-ng. It is only unpacked, because it would replace the system's logger."""
    home = programs.CACHE / "syslog-ng"
    with programs.locked("apt"):
        if not (home / "complete").exists():
            shutil.rmtree(home, ignore_errors=True)
            home.mkdir()
            sudo = [] if os.geteuid() == 0 else ["sudo", "-n"]
            packages = ["syslog-ng-core", "syslog-ng-mod-http"]
            download = ["apt-get", "download", "-qq", "-o", "APT::Sandbox::User=root", *packages]
            if subprocess.run(download, cwd=home, stdout=sys.stderr, check=False).returncode != 0:
                programs.loud(*sudo, "apt-get", "update", "-qq")
                subprocess.run(download, cwd=home, stdout=sys.stderr, check=True)
            libraries = []
            for package in home.glob("*.deb"):
                programs.loud("dpkg", "-x", str(package), str(home))
                needed = subprocess.check_output(["dpkg", "-f", package, "Depends"], text=True).strip().split(", ")
                libraries += [it for it in needed if it.startswith("lib")]
            programs.loud(*sudo, "apt-get", "satisfy", "-y", "-qq", "--no-install-recommends", *libraries)
            (home / "complete").touch()
    modules = next(home.glob("usr/lib/syslog-ng/*/libhttp.so")).parent
    return ["env", f"LD_LIBRARY_PATH={modules.parent}", str(home / "usr/sbin/syslog-ng"), f"--module-path={modules}"]


def install() -> None:
    programs.venv(*programs.PYTHON_CLIENTS, *python_packages())
    programs.maven_project(HERE / "avro")
    schemathesis()
    go()
    node("")
    java()
    syslog_ng()
