"""The exit codes and JSON fields of the commands in commands.txt."""

from __future__ import annotations

import socket
from pathlib import Path

from json_fields import printed_fields
from sandbox import Sandbox
from steps import Facts, read_steps


def observe(binary: Path, release: str, problems: list[str]) -> Facts:
    facts = {}
    with Sandbox(binary) as sandbox, socket.socket() as down:
        # The port is reserved, but nothing listens on it.
        down.bind(("127.0.0.1", 0))
        for name, exit_code, line in read_steps("commands.txt", release):
            result = sandbox.run(line.format(down=f"127.0.0.1:{down.getsockname()[1]}"))
            if result.returncode != int(exit_code):
                problems.append(f"{name}: exits with {result.returncode}: {result.stderr.strip()}")
            facts[name] = printed_fields(result.stdout)
    return facts
