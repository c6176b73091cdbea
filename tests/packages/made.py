"""The packages under test, and how the tests run commands."""

from __future__ import annotations

import functools
import os
import subprocess
from collections.abc import Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from pathlib import Path

from harness import programs
from harness.brokers import ROOT
from harness.table import expect

PATIENCE_SECONDS = 120.0
Word = str | Path


@functools.cache
def environment() -> dict[str, str]:
    """With Helm, Buildah and Podman first on the path, and without settings for a broker or its clients."""
    tools = programs.conda("kubernetes-helm=4.2.0", "buildah=1.43.0", "podman=5.8.2")
    kept = {name: value for name, value in os.environ.items() if not name.startswith("OTTLA_")}
    return kept | {"PATH": f"{tools}/bin:{os.environ['PATH']}", "CONTAINERS_HELPER_BINARY_DIR": f"{tools}/lib/podman"}


def attempt_command(*command: Word, stdin: str = "", seconds: float = 600) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=stdin, capture_output=True, text=True, env=environment(), timeout=seconds, check=False)


def run(*command: Word, stdin: str = "", seconds: float = 600) -> str:
    """The output of a command that must succeed."""
    done = attempt_command(*command, stdin=stdin, seconds=seconds)
    if done.returncode != 0:
        raise AssertionError(f"code {done.returncode}: {done.stderr}{done.stdout}from {' '.join(map(str, command))}")
    return done.stdout


def expect_in(part: str, text: str) -> None:
    if part not in text:
        raise AssertionError(f"{part!r} is not in: {text}")


@dataclass
class Kcat:
    """kcat with one partition. `inside` is the command that takes it into the brokers' network."""

    inside: Sequence[Word]
    bootstrap: str = "127.0.0.1:9092"
    options: Sequence[str] = ()

    def ask(self, *arguments: str, stdin: str = "") -> str:
        command = [*self.inside, programs.kcat(), "-b", self.bootstrap, *self.options, "-t", "kept", "-p", "0"]
        return run(*command, *arguments, stdin=stdin, seconds=PATIENCE_SECONDS)

    def write(self, value: str) -> None:
        self.ask("-P", "-X", "enable.idempotence=true", stdin=f"{value}\n")

    def expect(self, *values: str) -> None:
        expect("the topic's records", self.ask("-C", "-e", "-q").splitlines(), list(values))


@dataclass
class Made:
    """`given` holds packages that were made before. `debian` yields a minimal system, if a chosen test needs one."""

    home: Path
    binary: Path
    old_binary: Path
    given: Path | None
    debian: Future[Path] | None
    needs_only_deb: bool

    @functools.cached_property
    def directory(self) -> Path:
        if self.given:
            return self.given.resolve()
        return self.make("new", self.binary, *(["--only", "deb"] if self.needs_only_deb else []))

    @functools.cached_property
    def old_deb(self) -> Path:
        (deb,) = self.make("old", self.old_binary, "--only", "deb", "--version", "0.0.1").glob("*.deb")
        return deb

    def make(self, name: str, binary: Path, *options: str) -> Path:
        run(ROOT / "config/packages/make", "--binary", binary, "--out", self.home / name, *options)
        return self.home / name

    def one(self, pattern: str) -> Path:
        found = list(self.directory.glob(pattern))
        expect(f"packages like {pattern}", len(found), 1)
        return found[0]
