"""What the latest release deprecates and the new binary must no longer have. Empty these lists after each release."""

from __future__ import annotations

import re

METRICS = (
    "ottla_cluster_brokers_heard",
    "ottla_cluster_peer_heard",
    "ottla_group_topics_left_out",
    "ottla_log_damaged_ranges",
    "ottla_log_mended_ranges",
    "ottla_log_start_moves",
    "ottla_partitions_compared",
    "ottla_partitions_moving",
    "ottla_partitions_resting",
    "ottla_replication_behind_partitions",
)
JSON_KEYS = {
    "acl why": ("answers", "not_counted"),
    "cluster (status|health)": ("level", "moving", "moving_partitions"),
    "cluster unsafe-recover": ("refounded", "gone", "left", "left_on", "whole"),
    "doctor": ("seen", "mend"),
    "repair": ("damage", "kept_as"),
    "topic describe": ("note",),
}
"""By the pattern of the command."""
ALIASES = "deprecated aliases"
"""The subject of everything that `aliases.py` finds."""


def is_removed(subject: str, fact: str) -> bool:
    if subject in ("metrics", "metric types"):
        return re.split(r"[ {]", fact)[0].removesuffix("_total") in METRICS
    for command, keys in JSON_KEYS.items():
        if re.match(rf"commands\S+ {command} ", subject):
            return any(key in keys for key in re.findall(r"\.(\w+)", fact))
    return subject == ALIASES
