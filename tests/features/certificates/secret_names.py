"""An operator may write the password itself after `env:`, so no error repeats the name of an unset variable."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from cases import Case
from node import Node, listener, ottla, reserve_port

MARKER = "hunter2"
NAMES = (f"{MARKER}!x", f"{MARKER}_X")
"""Only the second is a valid name in a shell."""
KEYS = ("security.admin_password", "admin.token", "admin.otlp_authorization")


def expect_hidden(output: str, *one_of: str) -> None:
    leaks = [line for line in output.splitlines() if MARKER in line.lower()]
    assert not leaks, f"the name is printed: {leaks[0]}"
    assert any(it in output for it in one_of), f"the output names none of {one_of}: {output[-400:]}"


def in_configuration(home: Path, command: str, key: str, name: str, by_variable: bool) -> None:
    section, field = key.split(".")
    variable = "OTTLA_" + key.replace(".", "_").upper()
    variables = {variable: f"env:{name}"} if by_variable else {}
    sections = {"admin": {"otlp": f"http://127.0.0.1:{reserve_port()}/v1/metrics"}, "security": {}}
    if not by_variable:
        sections[section][field] = f"env:{name}"
    node = Node(home, 1, variables, kafka=listener("SASL_PLAINTEXT"), **sections)

    if command == "serve":
        node.startup_error()
        output = node.log()
    elif command == "config check":
        output = ottla("config", "check", node.file, variables=variables).failed()
    else:
        options = ("--config", node.file, "--skip", "disk-speed,sync-latency,clock-sync")
        output = ottla(*command.split(), *options, variables=variables).text
    expect_hidden(output, key, variable)


def in_a_flag(name: str) -> None:
    login = ("--user", "ann", "--password-file", f"env:{name}")
    output = ottla("topic", "list", "--brokers", f"127.0.0.1:{reserve_port()}", *login).failed()
    expect_hidden(output, "password", "env:")


def cases(home: Path) -> dict[str, Case]:
    found: dict[str, Case] = {f"--password-file env:{name}": partial(in_a_flag, name) for name in NAMES}
    places = [(key, NAMES[0], False) for key in KEYS] + [(KEYS[0], NAMES[1], False), (KEYS[0], NAMES[0], True)]
    for command in ("serve", "config check", "doctor", "doctor --format json"):
        for key, name, by_variable in places:
            what = f"{command}: {key} = env:{name}" + (", set by a variable" if by_variable else "")
            found[what] = partial(in_configuration, home, command, key, name, by_variable)
    return found
