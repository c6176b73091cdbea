"""The guide's opening task: one topic and its group move from an unsecured Kafka to `ottla dev`."""

from __future__ import annotations

import tempfile
from contextlib import ExitStack
from pathlib import Path

from harness.brokers import Kafka
from page import Page, free_base_port
from tasks.links import VARYING

from .clusters import GUIDE

COUNTS_OF_FINDINGS = r"\d+ differences?, \d+ notes?"


def migrate(heading: str) -> None:
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ottla-migration-unsecured-")))
        kafka = Kafka(heap="256m", offsets_topic_num_partitions="1")
        stack.callback(kafka.remove)
        kafka.start()

        page = Page(home, GUIDE.stem, stack)
        page.variables["OTTLA_GROUPS_INITIAL_REBALANCE_DELAY_MS"] = "0"
        page.places = {"29092": str(free_base_port()), "kafka-1:9092": kafka.bootstrap}
        save_profiles, start_ottla, create_records = page.blocks("sh", heading)
        page.sh(save_profiles)
        page.background(start_ottla, "Ctrl-C")
        page.sh(create_records.replace("--profile", "--timeout 60 --profile"))
        page.session(heading, (*VARYING, COUNTS_OF_FINDINGS), repeat="check|describe|verify|promote")
