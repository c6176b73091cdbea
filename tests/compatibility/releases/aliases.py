"""Which deprecated pseudo-configs and logger names work, and whether the console skips confirmations for programs."""

from __future__ import annotations

import routes
from harness.table import eventually
from harness.wire import Wire
from removed import ALIASES
from sandbox import Sandbox
from steps import Facts

RESOURCE_BROKER, RESOURCE_LOGGER = 4, 8
LOGGERS = {"ottla_archive": "ottla_archiver", "ottla_store": "ottla_bucket", "ottla_web": "ottla_http_server"}
"""The old names, and the present ones."""


def observe(sandbox: Sandbox) -> Facts:
    """Needs the group `billing`, which requests.txt creates."""
    sandbox.output("topic create keys --config cleanup.policy=compact")
    sandbox.output("produce keys --key-separator , < rows.csv")
    with Wire(sandbox.broker.bootstrap) as wire:
        works = {
            "ottla.report": wire.config(RESOURCE_BROKER, "1", "ottla.report"),
            "ottla.lag.<group>": wire.config(RESOURCE_BROKER, "1", "ottla.lag.billing"),
            "ottla.compaction": wire.topic_config("keys", "ottla.compaction"),
            "ottla.compact": wire.set_topic_config("keys", "ottla.compact", "now") == 0,
        }
        for old, present in LOGGERS.items():
            wire.set_config(RESOURCE_LOGGER, "1", old, "ERROR")
            works[old] = wire.config(RESOURCE_LOGGER, "1", present) == "ERROR"

    admin = sandbox.broker.admin
    token = dict(routes.VARIABLE.findall(routes.send(admin, "GET", "/topics", "")[2]))["token"]
    status, _, _ = routes.send(admin, "POST", "/topic/delete", f"topic=keys&confirm=keys&token={token}")
    works["the console's mode for programs"] = status != routes.UNCONFIRMED
    return {ALIASES: {name for name, result in works.items() if result}}


def observe_lost_broker(sandbox: Sandbox, killed: int) -> Facts:
    """Declares a killed broker lost, if the pseudo-config for that works."""
    eventually("a broker is offline", lambda: " offline" in sandbox.run("broker list").stdout, True, 60)
    with Wire(sandbox.broker.bootstrap) as wire:
        error_code = wire.set_config(RESOURCE_BROKER, str(killed), "ottla.given-up", "true")
    return {ALIASES: set() if error_code else {"ottla.given-up"}}
