"""A parser for each log format. A parser raises an exception in PARSE_ERRORS for a line that it cannot read."""

import json
import re
from collections.abc import Callable
from datetime import UTC, datetime
from typing import NamedTuple

PARSE_ERRORS = (ValueError, LookupError, TypeError, OverflowError)

NGINX = re.compile(r'\S+ \S+ \S+ \[(?P<time>[^]]+)\] "(?P<request>\S+ \S+)[^"]*" (?P<status>\d{3}) ')
SYSLOG = re.compile(r"<(?P<priority>\d+)>1 (?P<time>\S+) \S+ (?P<service>\S+) \S+ \S+ - (?P<message>.*)")
SYSLOG_LEVELS = ["error", "error", "error", "error", "warning", "info", "info", "debug"]
PINO_LEVELS = {10: "debug", 20: "debug", 30: "info", 40: "warning", 50: "error", 60: "error"}


class Entry(NamedTuple):
    time: datetime
    level: str
    service: str
    message: str


def fields(pattern: re.Pattern[str], line: str) -> dict[str, str]:
    if match := pattern.match(line):
        return match.groupdict()
    raise ValueError("the line does not match its format")


def parse_nginx(line: str) -> Entry:
    """The combined log format: local time, and an HTTP status instead of a level."""
    found = fields(NGINX, line)
    time = datetime.strptime(found["time"], "%d/%b/%Y:%H:%M:%S %z")
    level = {"4": "warning", "5": "error"}.get(found["status"][0], "info")
    return Entry(time, level, "nginx", f"{found['request']} {found['status']}")


def parse_syslog(line: str) -> Entry:
    """RFC 5424 without structured data: the level is in the low three bits of the priority."""
    found = fields(SYSLOG, line)
    time = datetime.fromisoformat(found["time"])
    return Entry(time, SYSLOG_LEVELS[int(found["priority"]) % 8], found["service"], found["message"])


def parse_json(line: str) -> Entry:
    """JSON as the pino logger writes it: milliseconds since the epoch, and a numeric level."""
    found = json.loads(line)
    time = datetime.fromtimestamp(found["time"] / 1000, UTC)
    return Entry(time, PINO_LEVELS[found["level"]], str(found["name"]), str(found["msg"]))


PARSERS: dict[str, Callable[[str], Entry]] = {"nginx": parse_nginx, "syslog": parse_syslog, "json": parse_json}
