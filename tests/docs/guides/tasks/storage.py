"""Tasks of the guides on storage."""

from __future__ import annotations

import re

from harness import programs
from harness.table import expect
from page import Page, shows, until

CLUSTER_ID = r"(?<=cluster )[\w-]{22}(?![\w-])"
PENDING = r"(changes|\d+ bytes)(?= +0$)"
"""Background changes to the metadata can be pending at any time."""
LOG_BYTES = r"(?<=^0) +\d+ +\d+(?= .* ago )"
PROGRESS = r"^ottla: (backing up the|verifying the|searching for|restored [0-9]+ of) |partitions remaining;"
"""Lines that a command prints only if it takes several seconds."""


def session_without_progress(page: Page, heading: str | None = None) -> str:
    steps = [it._replace(command=f"({it.command}) 2>&1 | sed -E '/{PROGRESS}/d'\n") for it in page.steps(heading)]
    return "".join(page.check(it, [CLUSTER_ID, LOG_BYTES]) for it in steps)


def backup(page: Page) -> None:
    store = page.home / "store"
    store.mkdir()
    page.places |= {"file:///srv/store": store.as_uri(), "--until '2027-01-05 12:00'": "--until -0s"}
    orders = ["cocoa", "coffee", "tea"]

    page.broker(storage_url=store.as_uri())
    shows(session_without_progress(page), "^Verified")
    page.sh("grep -r cocoa store")
    page.session("Check the backup status", [PENDING], repeat="cluster storage")
    session_without_progress(page, "Restore a deleted topic")
    session_without_progress(page, "Copy a topic as of an earlier time")
    expect("the copy", page.records("orders-restored"), orders)
    session_without_progress(page, "Unknown objects")

    page.sh("ottla cluster backup")
    page.broker("new", storage_url=store.as_uri())
    session_without_progress(page, "Restore a cluster")
    expect("the restored records", page.records("orders"), orders)


def tiered_storage(page: Page) -> None:
    admin, *_ = page.dev("ottla dev -n 1")
    page.places["file:///srv/dev"] = (page.home / "dev").resolve().as_uri()
    page.session(varying=[PENDING], repeat="cluster storage")
    consume = page.steps()[-1].command

    def reads_from_store() -> object:
        expect("the records", sorted(map(int, page.sh(consume).split())), list(range(1, 1001)))
        metrics = page.sh(f"curl -s {admin}/metrics")
        return re.search(r"^ottla_storage_cache_misses_total [1-9]", metrics, re.MULTILINE)

    until("the records are tiered", lambda: page.json("ottla cluster storage", None)["tiered_bytes"])
    until("the records come from the store", reads_from_store)
    page.session("Configure a topic")


def tables(page: Page) -> None:
    # The page's packages are installed once, and not in every run.
    packages = page.text().partition("pip install")[2].split()
    (page.home / "venv").symlink_to(programs.venv(*packages))
    page.write("query.py", page.text("python"))
    page.places["/var/lib/ottla"] = str(page.broker().data_dir)

    page.session(repeat="table describe orders\n")
    page.session("Columns", repeat="table list")
    page.session("Rebuild, drop and expire", [CLUSTER_ID])


def compaction(page: Page) -> None:
    page.broker()
    session_without_progress(page)
    session_without_progress(page, "Delete a key")
    page.session("What blocks compaction", [LOG_BYTES], repeat="topic describe")


TASKS = [backup, tiered_storage, tables, compaction]
