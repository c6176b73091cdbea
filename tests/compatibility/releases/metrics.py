"""The names, types and label names of the metrics that brokers export."""

from __future__ import annotations

import re
import urllib.request

from harness.brokers import Ottla
from steps import Facts


def observe(*brokers: Ottla) -> Facts:
    text = ""
    for broker in brokers:
        with urllib.request.urlopen(f"http://{broker.admin}/metrics", timeout=60) as response:
            text += response.read().decode()
    series = set()
    for name, labels in re.findall(r"^(\w+)(.*)", text, re.MULTILINE):
        series |= {name, *(f"{name}{{{label}}}" for label in re.findall(r'(\w+)="', labels))}
    return {"metric types": set(re.findall(r"^# TYPE (.*)", text, re.MULTILINE)), "metrics": series}
