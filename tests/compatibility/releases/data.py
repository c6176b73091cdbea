"""The new broker opens the data directory and the bucket that a release has written with data.txt.

The release's commands do all the reading, so this also shows that they work with the new broker.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import restore_points
from harness import migration, releases
from harness.archives import Prefix, wait_owned
from harness.table import eventually, expect
from sandbox import Sandbox
from steps import read_steps

STAGES = ("checkpoint", "log")
WITH_STORE = releases.COMMITS[releases.COMMITS.index("1dd9cb9") :]
WITH_LINKS = releases.COMMITS[releases.COMMITS.index("6928ea6") :]
"""These also have restore points and delegation tokens."""
MIGRATION_EFFECTS = {"5cbd310": ("compaction",), "1dd9cb9": ("bucket",)}
"""What an operator must accept, given the topics and the store of data.txt."""


def commands(release: str, kind: str, *stages: str) -> list[str]:
    return [
        line.replace("$stage", stage)
        for stage in stages
        for _, first, line in read_steps("data.txt", release)
        if first in (kind, f"{kind}-{stage}")
    ]


def write(sandbox: Sandbox, release: str, stage: str) -> None:
    if release in WITH_STORE:
        wait_owned(sandbox.broker.bootstrap, sandbox.binary)
    for command in commands(release, "write", stage):
        sandbox.output(command)


def read(sandbox: Sandbox, release: str, kind: str) -> dict[str, str]:
    return {command: sandbox.output(command) for command in commands(release, kind, *STAGES)}


def expect_outputs(sandbox: Sandbox, outputs: dict[str, str], when: str) -> None:
    for command, output in outputs.items():
        eventually(f"`{command}` {when}", lambda command=command: sandbox.run(command).stdout, output)


def check(release: str, new: Path) -> None:
    sandbox = Sandbox(releases.binary(release), has_store=release in WITH_STORE, has_source=release in WITH_LINKS)
    broker = sandbox.broker
    if release in WITH_LINKS:
        broker.configure(storage_keep_deleted="1d")
    with sandbox:
        write(sandbox, release, "checkpoint")
        restore_point = restore_points.write(sandbox) if release in WITH_LINKS else None
        broker.stop()
        broker.start()
        write(sandbox, release, "log")
        if release in WITH_STORE:
            prefix = Prefix(sandbox.store, "prefix")
            prefix.wait_uploaded(broker.bootstrap, "log-tiered")
            prefix.wait_quiet()
        backed_up = read(sandbox, release, "read")
        outputs = backed_up | read(sandbox, release, "read-local")
        expect("commands that print nothing", [command for command in outputs if not outputs[command]], [])
        broker.kill()
        if release in WITH_STORE:
            shutil.copytree(sandbox.store.home / "prefix", sandbox.store.home / "released")

        broker.binary = new
        migration.accept(broker, *MIGRATION_EFFECTS.get(release, ()))
        broker.start()
        expect_outputs(sandbox, outputs, "after the upgrade")
        if restore_point:
            restore_points.check(sandbox, restore_point, "upgraded")
        sandbox.output("cluster upgrade --apply", new)
        broker.stop()
        broker.start()
        expect_outputs(sandbox, outputs, "at the newest cluster version")
        for command in commands(release, "resume", *STAGES):
            sandbox.output(command)
        if restore_point:
            restore_points.check(sandbox, restore_point, "newest")

        if release in WITH_STORE:
            broker.kill()
            shutil.rmtree(broker.data_dir)
            broker.configure(**sandbox.store.settings("released"))
            broker.start()
            sandbox.output("cluster restore")
            sandbox.output("cluster verify --deep", new)
            expect_outputs(sandbox, backed_up, "after a restore")
