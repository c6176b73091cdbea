"""Checks which binary the build scripts package and describe, with small stand-ins for Ottla and Cargo."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

from files import unpack
from harness.brokers import ROOT
from harness.table import expect
from made import Made, attempt_command, expect_in, run

MAKE = ROOT / "config/packages/make"
OPTIMIZE = ROOT / "config/packages/optimize"
STUBS = {
    # Blocks until its standard input is closed.
    "cargo": "echo compiling >&2; read line; exit 1",
    "llvm-profdata": "rustc -vV",
}


def stand_in(binary: Path, *flags: str) -> Path:
    """Compiles a program that prints a version like Ottla's. Its name makes it unique."""
    source = f'fn main() {{ println!("ottla 1.2.3 ({binary.name})") }}'
    run("env", "-C", ROOT, "rustc", *flags, "-o", binary, "-", stdin=source)
    return binary


def an_instrumented_binary_is_refused(_made: Made, home: Path, _after: ExitStack) -> None:
    binary = stand_in(home / "instrumented", f"-Cprofile-generate={home}")
    done = attempt_command(MAKE, "--binary", binary, "--only", "tarball", "--out", home / "out")
    expect_in("is instrumented", done.stderr)
    expect("the exit code and the packages", (done.returncode, list(home.glob("out/*"))), (1, []))


def a_second_optimized_build_waits_for_the_first(_made: Made, home: Path, after: ExitStack) -> None:
    for name, script in STUBS.items():
        (home / name).write_text(f"#!/bin/sh\n{script}\n")
        (home / name).chmod(0o755)
    environment = os.environ | {
        "PATH": f"{home}:{os.environ['PATH']}",
        "LLVM_PROFDATA": str(home / "llvm-profdata"),
        "CARGO_TARGET_DIR": str(home / "target"),
    }

    builds = []
    for first_line in ("compiling", "waiting for another build"):
        build = subprocess.Popen([OPTIMIZE], stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=environment)
        after.callback(build.communicate)
        after.callback(build.kill)
        assert build.stderr
        expect_in(first_line, build.stderr.readline())
        builds.append(build)

    for build in builds:
        rest = build.communicate()[1]
    expect_in("compiling", rest)


def the_bill_of_materials_follows_the_packaged_binary(_made: Made, home: Path, _after: ExitStack) -> None:
    first, second, out = stand_in(home / "first"), stand_in(home / "second"), home / "out"

    def expect_the_tarballs_hash() -> None:
        binary = (unpack(next(out.glob("*.tar.gz")), home) / "bin/ottla").read_bytes()
        bill = json.loads(next(out.glob("*.cdx.json")).read_text())
        expect("the hash", bill["metadata"]["component"]["hashes"][0]["content"], hashlib.sha256(binary).hexdigest())

    expect_in("has no tarball", attempt_command(MAKE, "--binary", first, "--only", "sbom", "--out", out).stderr)

    run(MAKE, "--binary", first, "--only", "tarball", "--out", out)
    run(MAKE, "--binary", second, "--only", "sbom", "--out", out)
    expect_the_tarballs_hash()

    run(MAKE, "--binary", second, "--only", "tarball", "--out", out)
    expect_the_tarballs_hash()
