"""The `ottla queue` commands, `ottla consume --queue`, the console and the metrics."""

from __future__ import annotations

import html
import json
import re
import subprocess
from urllib.error import HTTPError
from urllib.parse import urlencode

from harness.table import expect

from .consumers import ACCEPT, FRANZ, PATIENCE_SECONDS, REJECT, RELEASE, Delivery
from .testbed import NO_RETRY, Queue, now_ms, wait_for

AGE_MS = 600_000


def listed(queue: Queue) -> list[dict[str, object]]:
    rows = json.loads(queue.ottla("queue", "list", "--format", "json"))["queues"]
    return [row for row in rows if row["group"] == queue.group]


def consume(queue: Queue, count: int) -> list[str]:
    return queue.ottla("consume", queue.topic, "--queue", queue.group, "-n", count).split()


def consume_reset_purge_delete(queue: Queue) -> None:
    queue.testbed.create_topic(queue.topic)
    start = now_ms() - AGE_MS
    queue.send({"value": str(offset), "timestamp": start + offset * 1000} for offset in range(10))

    def reset(position: object, fails: bool = False) -> None:
        queue.ottla("queue", "reset", queue.group, "--topic", queue.topic, "--to", position, "--apply", fails=fails)

    reset("earliest")
    expect("the first records", consume(queue, 3), ["0", "1", "2"])
    expect("the next records", consume(queue, 2), ["3", "4"])
    queue.wait_for(state="Empty", start_offset=5, waiting=5, in_flight=0)
    for position, offset in (("latest", 10), (f"@{start + 6500}", 7), (2, 2)):
        reset(position)
        queue.wait_for(start_offset=offset, lag=10 - offset)

    consumer = queue.join(FRANZ, max_records=1)
    expect("an accepted record after the reset", consumer.take(), [Delivery(0, 2, 1, "2")])
    reset("earliest", fails=True)
    queue.ottla("queue", "purge", queue.group, "--apply", fails=True)
    queue.ottla("group", "delete", queue.group, fails=True)
    consumer.close()
    queue.ottla("queue", "purge", queue.group)
    queue.wait_for(state="Empty", start_offset=2)

    queue.ottla("queue", "purge", queue.group, "--apply")
    queue.wait_for(start_offset=10, waiting=0)
    expect("records in the topic after the purge", len(queue.testbed.read(queue.topic)), 10)
    queue.ottla("group", "delete", queue.group)
    expect("the deleted group", listed(queue), [])
    queue.ottla("queue", "describe", queue.group, fails=True)


def config_command(queue: Queue) -> None:
    queue.create({"share.ordering": "key", "share.retry.backoff.ms": 1234})
    queue.ottla("queue", "reset", queue.group, "--topic", queue.topic, "--to", "earliest", "--apply")
    queue.ottla("queue", "config", queue.group, "--unset", "share.ordering", "--unset", "share.auto.offset.reset")
    configs = {"share.record.lock.duration.ms": "60000", "share.retry.backoff.ms": "1234"}
    queue.wait_for(configs=configs)
    shown = queue.ottla("queue", "config", queue.group)
    expect(f"{shown} has the back-off", bool(re.search(r"share\.retry\.backoff\.ms\W+1234\b", shown)), True)
    for name, value in (("share.ordering", "priority"), ("share.record.lock.duration.ms", 999), ("share.unknown", 1)):
        message = queue.ottla("queue", "config", queue.group, "--set", f"{name}={value}", fails=True)
        expect(f"{message} names the config", name in message, True)
    queue.wait_for(configs=configs)


def work_command(queue: Queue) -> None:
    """The exit code decides the outcome. The value is the exit code of the first delivery."""
    queue.create(dead_letters=True)
    queue.send({"key": f"key-{code}", "value": str(code)} for code in (0, 65, 1))
    script = """
        code=$(cat)
        echo "$OTTLA_TOPIC $OTTLA_PARTITION $OTTLA_OFFSET $OTTLA_KEY $OTTLA_DELIVERY_COUNT"
        [ "$OTTLA_DELIVERY_COUNT" -gt 1 ] || exit "$code"
    """
    output = queue.ottla("queue", "work", queue.group, "--topic", queue.topic, "-n", 4, "--", "sh", "-c", script)
    runs = ["0 key-0 1", "1 key-65 1", "2 key-1 1", "2 key-1 2"]
    expect("the command's runs", sorted(output.splitlines()), [f"{queue.topic} 0 {run}" for run in runs])
    expect("the rejected offsets", list(queue.dead_letters(1)), [1])
    queue.wait_for(lag=0, members=0)


def work_command_renews_its_lock(queue: Queue) -> None:
    """The command runs until a lock that another group acquired later has expired."""
    configs = {"share.record.lock.duration.ms": 5000} | NO_RETRY
    queue.create(configs)
    control = queue.other_group("control", configs)
    queue.send(["slow"])
    started, finish = (queue.testbed.home / f"{queue.topic}-{name}" for name in ("started", "finish"))
    script = ["sh", "-c", 'touch "$0"; until [ -e "$1" ]; do sleep 0.2; done', started, finish]
    command = queue.testbed.command("queue", "work", queue.group, "--topic", queue.topic, "-n", 1, "--", *script)
    worker = subprocess.Popen(command, stdin=subprocess.DEVNULL)
    queue.stack.callback(worker.wait)
    queue.stack.callback(worker.kill)
    try:
        wait_for("the command has started", started.exists, True)
        control.join(FRANZ).take()
        control.wait_for(delayed=1)
    finally:
        finish.touch()
    expect("the exit code", worker.wait(PATIENCE_SECONDS), 0)
    queue.wait_for(start_offset=1, delayed=0)


def cells(page: str, name: str) -> list[str]:
    """The text of the cells of the first table row that starts with this name."""
    for row in re.findall(r"<tr\b.*?</tr>", page, re.DOTALL):
        found = [html.unescape(re.sub(r"<.*?>", "", cell)).strip() for cell in re.split(r"</t[dh]>", row)]
        if found[0] == name:
            return found[1:]
    return []


def figures_and_console(queue: Queue) -> None:
    """Each state has a different number of records, so that no two figures can be confused."""
    queue.create(NO_RETRY, dead_letters=True)
    queue.send({"value": str(offset), "timestamp": now_ms() - AGE_MS} for offset in range(19))
    consumer = queue.join(FRANZ, max_records=6)
    consumer.take()
    consumer.acknowledge(ACCEPT, REJECT, REJECT, RELEASE, RELEASE, RELEASE)
    consumer.take()
    figures = {"state": "Stable", "members": 1, "waiting": 7, "in_flight": 6, "delayed": 3, "dead_letters": 2}
    queue.wait_for(**figures, start_offset=3, end_offset=19, lag=16, pending_dead_letters=0, lost=0)

    (row,) = listed(queue)
    expect("the oldest record's age", AGE_MS <= row.pop("oldest_age_ms") < 2 * AGE_MS, True)
    wanted = figures | {"pending": 16, "accepted": 1, "dead_lettered": 2, "discarded": 0, "holds_retention": False}
    expect("the JSON list", {name: row[name] for name in wanted}, wanted)
    texts = [str(value) for value in figures.values()]
    table = [line.split() for line in queue.ottla("queue", "list").splitlines()]
    expect("the list", [line[1:7] for line in table if line[:1] == [queue.group]], [texts])
    expect("the topic is described", queue.topic in queue.ottla("queue", "describe", queue.group).split(), True)
    queue.wait_for_metrics(waiting_records=7, in_flight_records=6, delayed_records=3, dead_lettered_records=2)
    queue.wait_for_metrics(pending_dead_letters=0, dead_letters_blocked=0, look_ahead_full=0, lost_records=0)
    expect("the age metric", AGE_MS <= queue.metrics()["oldest_record_age_seconds"] * 1000 < 2 * AGE_MS, True)

    http = queue.testbed.http
    for broker in queue.testbed.cluster.ids:
        expect(f"the list on broker {broker}", cells(http(broker, "/queues"), queue.group)[:5], texts[1:])
    page = http(1, f"/queue?group={queue.group}")
    expect("the group's page has the partition", cells(page, queue.topic)[:1], ["0"])
    token = re.search(r'name="token" value="([^"]+)"', page)[1]
    form = {"token": token, "group": queue.group}
    try:
        http(1, "/queue/redrive", urlencode(form).encode())
    except HTTPError as confirmation:
        form["fingerprint"] = re.search(r'name="fingerprint" value="(\w+)"', confirmation.read().decode())[1]
    else:
        raise AssertionError("the console redrives without a confirmation")
    http(1, "/queue/redrive", urlencode(form).encode())
    expect("the redriven records", [it.value() for it in queue.testbed.read(queue.topic)[19:]], [b"1", b"2"])


def lost_records(queue: Queue) -> None:
    """Of the deleted records, only those that were unfinished count as lost."""
    queue.create()
    queue.send(map(str, range(10)))
    consume(queue, 2)
    queue.wait_for(start_offset=2)
    queue.ottla("topic", "trim", queue.topic, "--before", 7)
    queue.wait_for(start_offset=7, lost=5, lag=3)
    queue.wait_for_metrics(lost_records=5)
    expect("the remaining records", consume(queue, 3), ["7", "8", "9"])


SCENARIOS = {
    work_command_renews_its_lock: (),
    consume_reset_purge_delete: (),
    config_command: (),
    work_command: (),
    figures_and_console: (),
    lost_records: (),
}
