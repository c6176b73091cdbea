"""The steps that look at the backups, while they work and while they fail."""

from __future__ import annotations

import contextlib
import re
import shutil

from dev_cluster import PATIENCE, Dev
from harness.archives import wait_owned
from harness.table import eventually
from playwright.sync_api import expect as see
from visitor import Visitor


def a_backup_and_a_deleted_topic(visitor: Visitor, dev: Dev) -> None:
    wait_owned(dev.bootstrap)
    dev.ottla("topic", "create", "orders", "payments", "clicks", "--partitions", "1")
    for topic in ("orders", "payments"):
        dev.ottla("topic", "alter", topic, "--set", "remote.storage.enable=true")
        dev.ottla("produce", topic, typed="first\n")
    dev.ottla("topic", "delete", "payments")
    dev.ottla("cluster", "backup")

    visitor.open("/")
    visitor.sees("The cluster is healthy")
    visitor.follow("Backups")
    visitor.sees(re.compile(r"Backups are working: restorable up to \d{4}-\d\d-\d\d \d\d:\d\d"))
    see(visitor.row("Deleted topics", "payments")).to_contain_text("ottla cluster restore --topic payments --deleted")
    see(visitor.row("Topics without a backup", "clicks")).to_be_visible()
    visitor.inspect("backups")


def backups_fail(visitor: Visitor, dev: Dev) -> None:
    def can_back_up() -> bool:
        with contextlib.suppress(RuntimeError):
            dev.ottla("cluster", "backup")
            return True
        return False

    shutil.rmtree(dev.home / "data" / "storage" / "owner")
    eventually("a backup succeeds", can_back_up, False, PATIENCE)
    visitor.follow("Overview")
    visitor.sees("The cluster is not healthy: backups are failing")
    visitor.follow("why backups are failing")
    visitor.sees("Backups are failing")
    visitor.sees("ottla cluster restore --take-over")
    see(visitor.main).not_to_contain_text("`")
    see(visitor.page.locator("p", has_text="Owner:")).not_to_contain_text("--take-over")
    visitor.inspect("backups-failing")


STEPS = [a_backup_and_a_deleted_topic, backups_fail]
