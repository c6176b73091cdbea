"""syslog-ng ships a log file through the gateway: as lines of text, and in the format of the REST Proxy."""

from __future__ import annotations

import json
import subprocess
from pydoc_data.topics import topics as python_manual

import dependencies
from harness.table import expect
from testbed import Testbed, wait_for

LINES, REST_PROXY = TOPICS = ("log.lines", "log.rest-proxy")
CONFIG = """
@version: 3.38
source log_file {{ file("{home}/app.log" flags(no-parse) log-iw-size(2000) log-fetch-limit(500)); }};
destination lines {{
  http(url("http://{first}/v1/topics/{lines}/records?format=lines") method("POST") body("$MSG")
       batch-lines(500) batch-timeout(100));
}};
destination rest_proxy {{
  http(url("http://{second}/topics/{rest_proxy}") method("POST")
       headers("Content-Type: application/vnd.kafka.json.v2+json")
       body-prefix('{{"records":[') body("$(format-json value.line=$MSG)") delimiter(",") body-suffix("]}}")
       batch-lines(500) batch-timeout(100));
}};
log {{ source(log_file); destination(lines); destination(rest_proxy); flags(flow-control); }};
"""


def log_lines() -> list[str]:
    """Python's language reference, which has quotes, backslashes and text that is not ASCII, and one long line."""
    lines = [*"\n".join(python_manual.values()).splitlines(), "😀\t" * 10_000 + "end"]
    return [f"{number} {line}" for number, line in enumerate(lines) if line.strip()]


def shipper(testbed: Testbed) -> str:
    home, lines = testbed.home / "syslog-ng", log_lines()
    home.mkdir()
    (home / "app.log").write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")
    gateways = {"first": testbed.brokers[1].gateway, "second": testbed.brokers[2].gateway}
    (home / "config").write_text(CONFIG.format(home=home, lines=LINES, rest_proxy=REST_PROXY, **gateways))
    for topic in TOPICS:
        testbed.create_topic(topic)

    files = [f"--{name}={home / name}" for name in ("persist-file", "pidfile", "control")]
    options = ["--foreground", "--stderr", "--no-caps", f"--cfgfile={home / 'config'}", *files]
    command = ["nice", *dependencies.syslog_ng(), *options]
    with open(home / "log", "w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:

        def missing() -> list[int]:
            expect(f"the exit code of syslog-ng, which logs to {log.name}", process.poll(), None)
            return [max(0, len(lines) - testbed.end_offset(topic)) for topic in TOPICS]

        try:
            wait_for("lines that have not arrived", missing, [0, 0])
        finally:
            process.kill()

    for topic, parse in ((LINES, bytes.decode), (REST_PROXY, lambda value: json.loads(value)["line"])):
        stored = [parse(message.value()) for message in testbed.consume(topic)]
        expect(f"lines of {topic} that differ from the file", [it for it in zip(stored, lines) if it[0] != it[1]], [])
        expect(f"lines in {topic}", len(stored), len(lines))
    return f"{len(lines)} lines, in both formats"
