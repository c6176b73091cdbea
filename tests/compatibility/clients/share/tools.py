"""Kafka's own `kafka-share-groups`, `kafka-configs` and `kafka-console-share-consumer`."""

from __future__ import annotations

import re
import subprocess
from base64 import b64decode
from functools import partial

from actors import Actor
from harness.table import expect

from .consumers import ACCEPT, FRANZ, JAVA, PATIENCE_SECONDS, java
from .testbed import Queue, wait_for

SHARE_GROUPS = "org.apache.kafka.tools.consumer.group.ShareGroupCommand"
CONFIGS = "org.apache.kafka.tools.ConfigCommand"
CONSOLE_CONSUMER = "org.apache.kafka.tools.consumer.ConsoleShareConsumer"


def tool(queue: Queue, main: str, *arguments: str) -> str:
    actor = Actor(queue.testbed.processes[JAVA])
    output = actor.call("tool", main, "--bootstrap-server", queue.testbed.bootstrap, *arguments)
    return b64decode("".join(output)).decode()


def kafka_share_groups(queue: Queue) -> None:
    run, group = partial(tool, queue, SHARE_GROUPS), ("--group", queue.group)

    def rows(*arguments: str) -> list[list[str]]:
        """The group's rows of the printed table, without the column of its name."""
        return [row[1:] for row in map(str.split, run(*arguments).splitlines()) if row[:1] == [queue.group]]

    queue.create()
    queue.send(map(str, range(10)))
    consumer = queue.join(FRANZ, max_records=4)
    consumer.acknowledge(*[ACCEPT for _ in consumer.take()])
    expect("--list --state", rows("--list", "--state"), [["Stable"]])
    expect("--offsets", rows("--describe", *group, "--offsets"), [[queue.topic, "0", "4", "6"]])
    members = [row[2:] for row in rows("--describe", *group, "--members")]
    expect("--members", members, [[consumer.name, "1", f"{queue.topic}:0"]])
    expect("--state", [row[-2:] for row in rows("--describe", *group, "--state")], [["Stable", "1"]])
    refusal = run("--delete", *group)
    expect(f"{refusal} says that the group is not empty", "empty" in refusal.lower(), True)

    consumer.close()
    wait_for("--list --state", lambda: rows("--list", "--state"), [["Empty"]])
    reset = ("--reset-offsets", *group, "--topic", queue.topic)
    expect("--dry-run", rows(*reset, "--to-latest", "--dry-run"), [[queue.topic, "0", "10"]])
    expect("--to-earliest", rows(*reset, "--to-earliest", "--execute"), [[queue.topic, "0", "0"]])
    expect("offsets after the reset", rows("--describe", *group), [[queue.topic, "0", "0", "10"]])
    deleted = run("--delete-offsets", *group, "--topic", queue.topic)
    expect("--delete-offsets", deleted.split()[-2:], [queue.topic, "Successful"])
    wait_for("offsets after their deletion", lambda: rows("--describe", *group), [])
    expect("--delete", "was successful" in run("--delete", *group), True)
    expect("--list", rows("--list"), [])


def kafka_configs(queue: Queue) -> None:
    run = partial(tool, queue, CONFIGS, "--entity-type", "groups")
    group = ("--entity-name", queue.group)

    def shown(*arguments: str) -> dict[str, str]:
        section = run("--describe", *arguments).partition(f"group {queue.group} are:\n")[2]
        return dict(re.findall(r"^  ([a-z.]+)=(\S*) ", re.split(r"^\S", section, flags=re.MULTILINE)[0], re.MULTILINE))

    configs = {"share.delivery.count.limit": "3", "share.ordering": "key", "consumer.session.timeout.ms": "50000"}
    run(*group, "--alter", "--add-config", ",".join(f"{name}={value}" for name, value in configs.items()))
    wait_for("the group's configs", lambda: shown(*group), configs)
    wait_for("its configs among those of all groups", shown, configs)
    run(*group, "--alter", "--delete-config", "share.delivery.count.limit")
    wait_for("the default", lambda: shown(*group, "--all")["share.delivery.count.limit"], "5")


def kafka_console_share_consumer(queue: Queue) -> None:
    queue.create()
    queue.send(["one", "two", "three"])
    arguments = ["--bootstrap-server", queue.testbed.bootstrap, "--group", queue.group, "--topic", queue.topic]
    command = [*java(), CONSOLE_CONSUMER, *arguments, "--max-messages", "3"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
    expect(f"its output, with the errors {done.stderr}", done.stdout.split(), ["one", "two", "three"])
    queue.wait_for(start_offset=3)


SCENARIOS = {kafka_share_groups: (), kafka_configs: (), kafka_console_share_consumer: ()}
