"""Runs the commands of the released binary."""

from __future__ import annotations

import os
import shlex
import subprocess
from dataclasses import dataclass, replace
from pathlib import Path

from harness.archives import PATIENCE_SECONDS
from harness.table import eventually

PASSWORD = "golden-password"
"""The password of every user."""
KEPT = "--partitions 1 --config retention.ms=-1"
"""The options of a topic whose records do not depend on the date of the test."""


@dataclass(frozen=True)
class Commands:
    """The command line of one user. The operator does not authenticate."""

    binary: Path
    bootstrap: str
    user: str = ""

    def login(self, user: str, bootstrap: str) -> Commands:
        return replace(self, user=user, bootstrap=bootstrap)

    def attempt(self, line: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        command = [str(self.binary), *shlex.split(line), "--brokers", self.bootstrap]
        command += ["--user", self.user] if self.user else []
        environment = os.environ | ({"OTTLA_PASSWORD": PASSWORD} if self.user else {})
        return subprocess.run(command, input=stdin, env=environment, capture_output=True, text=True, check=False)

    def __call__(self, line: str, stdin: str = "") -> str:
        done = self.attempt(line, stdin)
        if done.returncode != 0:
            raise RuntimeError(f"ottla {line}: {done.stderr}{done.stdout}")
        return done.stdout

    def wait_for(self, line: str, part: str) -> None:
        """Waits until the output of a command contains `part`."""

        def other_output() -> str | None:
            output = self.attempt(line).stdout
            return None if part in output else output

        eventually(f"the output of `ottla {line}`, which should have {part!r}", other_output, None, PATIENCE_SECONDS)
