"""The scenario of `frameworks` in which the brokers assign the tasks of Kafka Streams (KIP-1071)."""

from __future__ import annotations

import itertools
import json
import re
import subprocess
import urllib.request
from collections import Counter
from typing import Any

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
from connect_worker import properties
from exactly_once import STREAMS, check_counts, counted
from gate import Api, Phase
from harness import programs
from harness.brokers import Ottla, ottla_binary
from harness.table import eventually, expect
from pipeline import WAIT_SECONDS, Pipeline

GROUP = STREAMS["application.id"]
REPARTITION = f"{GROUP}-counts-repartition"
BROKER_CONFIG = {"queues_session_timeout_min_ms": "6000", "queues_heartbeat_interval_min_ms": "500"}
GROUP_CONFIG = {
    "streams.num.standby.replicas": "1",
    "streams.session.timeout.ms": "6000",
    "streams.heartbeat.interval.ms": "500",
    "streams.initial.rebalance.delay.ms": "0",
}
INSTANCES = ("one", "two", "three")
WORDS = ("the", "a", "of", "is")
"""One word for each partition of the store."""
BACKLOG = 7


def get(address: str, path: str) -> str:
    with urllib.request.urlopen(f"http://{address}/{path}", timeout=WAIT_SECONDS) as response:
        return response.read().decode()


def producer_of(instance: str) -> str:
    return f"{instance}-StreamThread-1-producer"


class Application:
    """The instances of the word count. The tasks 0_N split lines, and the stateful tasks 1_N count."""

    def __init__(self, pipeline: Pipeline) -> None:
        self.pipeline = pipeline
        self.endpoints: dict[str, str] = {}
        self.ports = itertools.cycle(range(pipeline.cluster.port + 10, pipeline.cluster.port + 100))
        self.stateless, self.stateful = ([f"{part}_{n}" for n in range(pipeline.partitions)] for part in (0, 1))
        self.members: list[dict[str, Any]] = []
        """The "streams" object of each member, as of the last call of `is_assigned`."""

    def configure(self) -> None:
        admin = AdminClient({"bootstrap.servers": self.pipeline.bootstrap})
        entries = [ConfigEntry(*it, incremental_operation=AlterConfigOpType.SET) for it in GROUP_CONFIG.items()]
        resource = ConfigResource(ResourceType.GROUP, GROUP, incremental_configs=entries)
        admin.incremental_alter_configs([resource])[resource].result()

    def start(self, name: str) -> None:
        """Starts an instance with its old state directory and a new endpoint, so that stale metadata shows."""
        self.endpoints[name] = f"127.0.0.1:{next(self.ports)}"
        own = {
            "bootstrap.servers": self.pipeline.bootstrap,
            "group.protocol": "streams",
            "client.id": name,
            "state.dir": str(self.pipeline.home / name),
            "application.server": self.endpoints[name],
        }
        file = properties(self.pipeline.home / f"{name}.properties", **STREAMS, **own)
        self.pipeline.start(name, "ottla.WordCount", file)

    def kill(self, name: str) -> None:
        self.pipeline.kill(name)
        del self.endpoints[name]

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [ottla_binary(), "group", *arguments, "--brokers", self.pipeline.cluster.bootstrap]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def output(self, *arguments: str) -> str:
        done = self.run(*arguments)
        expect(f"the exit code of `ottla group {arguments[0]}` ({done.stderr})", done.returncode, 0)
        return done.stdout

    def describe(self) -> dict[str, Any]:
        """Returns an empty description while the group does not exist or has no coordinator."""
        done = self.run("describe", GROUP, "--format", "json")
        return {} if done.returncode else json.loads(done.stdout)["groups"][0]

    def coordinator(self) -> Ottla:
        (group,) = json.loads(self.output("describe", GROUP, "--format", "json"))["groups"]
        return self.pipeline.cluster.brokers[group["coordinator"]]

    def page(self) -> str:
        return get(self.pipeline.cluster.brokers[1].admin, f"group?group={GROUP}")

    def holders(self, role: str, task: str) -> list[str]:
        return sorted(member["endpoint"] for member in self.members if task in member[f"{role}_tasks"])

    def is_assigned(self) -> bool:
        """Returns whether the group is stable with exactly the running instances. No task may ever be active twice."""
        group = self.describe()
        self.members = [member["streams"] for member in group.get("members", ())]
        active = Counter(task for member in self.members for task in member["active_tasks"])
        expect("tasks that are active twice", [task for task, count in active.items() if count > 1], [])
        return (
            group.get("state") == "Stable"
            and Counter(member["endpoint"] for member in self.members) == Counter(self.endpoints.values())
            and not any(member["warmup_tasks"] for member in self.members)
        )

    def check_assignment(self) -> None:
        for role, wanted in (("active", self.stateless + self.stateful), ("standby", self.stateful)):
            expect(f"{role} tasks", sorted(task for it in self.members for task in it[f"{role}_tasks"]), wanted)
        for task in self.stateful:
            expect(f"instances with {task}", len({*self.holders("active", task), *self.holders("standby", task)}), 2)
        loads = [len(member["active_tasks"]) for member in self.members]
        expect(f"the loads {loads} are even", max(loads) - min(loads) <= 1, True)

    def query(self, endpoint: str, word: str) -> dict[str, Any]:
        return json.loads(get(endpoint, word))

    def routes_queries(self) -> bool:
        """Returns whether every instance names the active and standby hosts that the coordinator has assigned."""
        places = [self.query(endpoint, word) for endpoint in self.endpoints.values() for word in WORDS]
        if not all(places):
            return False
        known = {(f"1_{it['partition']}", it["active"], *it["standbys"]) for it in places}
        return known == {(it, *self.holders("active", it), *self.holders("standby", it)) for it in self.stateful}

    def settle(self) -> None:
        def is_settled() -> bool:
            if not self.is_assigned():
                return False
            self.check_assignment()
            return self.routes_queries()

        self.pipeline.until(f"{len(self.endpoints)} instances have their tasks and route queries", is_settled)

    def restart(self, broker: Ottla) -> None:
        broker.start()
        self.pipeline.cluster.wait_caught_up(int(broker.settings["broker_id"]), "out", self.pipeline.partitions)


def check_stores(application: Application, wanted: Counter[str]) -> None:
    """Each word's count is in the active and the standby instance that the metadata names, and in no other."""

    def is_stored(word: str) -> bool:
        places = {endpoint: application.query(endpoint, word) for endpoint in application.endpoints.values()}
        return all(
            it and it["count"] == (wanted[word] if endpoint in (it["active"], *it["standbys"]) else None)
            for endpoint, it in places.items()
        )

    application.pipeline.until("active and standby stores have the counts", lambda: all(map(is_stored, WORDS)))


def check_descriptions(application: Application) -> None:
    """Ottla's commands, the console and Kafka's tool show the same members and tasks."""
    application.settle()
    listed = json.loads(application.output("list", "--format", "json"))["groups"]
    expect("groups", [(it["group"], it["type"].lower(), it["state"]) for it in listed], [(GROUP, "streams", "Stable")])
    expect("the group in the list", GROUP in application.output("list").split(), True)

    group = application.describe()
    expect("type and assignor", (group["type"], group["assignor"]), ("streams", "sticky"))
    rows = [line.split() for line in application.output("describe", GROUP).splitlines()]
    page = re.sub("<[^>]*>", "", application.page())
    tool = ("--bootstrap-server", application.pipeline.bootstrap, "--describe", "--group", GROUP, "--members")
    by_kafka = subprocess.check_output(programs.quick_kafka_tool(programs.Tool.STREAMS_GROUPS, *tool), text=True)
    for member in group["members"]:
        streams = member["streams"]
        active, standby = streams["active_tasks"], streams["standby_tasks"]
        read = {(it["topic"], partition) for it in member["assignment"] for partition in it["partitions"]}
        expect("partitions", read, {("in" if task[0] == "0" else REPARTITION, int(task[2:])) for task in active})

        tasks = [",".join(it) or "-" for it in (active, standby, [])]
        row = [member["member"], streams["process"], streams["endpoint"], *tasks]
        expect(f"{row} is in the description", row in rows, True)
        expect(f"{active} is in the console", f"active: {', '.join(active)}" in page, True)
        expect(f"{standby} is in the console", not standby or f"standby: {', '.join(standby)}" in page, True)

        (line,) = (line for line in by_kafka.splitlines() if member["member"] in line)
        roles = [tasks_in(part) for part in line.partition("ACTIVE:")[2].partition("STANDBY:")[::2]]
        expect("process and tasks in Kafka's tool", (streams["process"] in line, *roles), (True, active, standby))


def tasks_in(text: str) -> list[str]:
    """Parses a task list of Kafka's tool, such as `0:[1,2]; 1:[3];`."""
    lists = re.findall(r"(\d+):\[([\d,]*)\]", text)
    return sorted(f"{part}_{n}" for part, numbers in lists for n in numbers.split(","))


def check_lag(application: Application, consumed: int) -> None:
    """Stops the application and writes a backlog, which every view of the lag must show."""
    pipeline = application.pipeline

    def totals(column: str) -> int:
        offsets = json.loads(application.output("lag", GROUP, "--format", "json"))["offsets"]
        expect("topics with offsets", {it["topic"] for it in offsets}, {"in", REPARTITION})
        return sum(it[column] or 0 for it in offsets if it["topic"] == "in")

    pipeline.until("all input is committed", lambda: totals("committed") == consumed)
    for name in INSTANCES:
        application.kill(name)
    producer = Producer({"bootstrap.servers": pipeline.bootstrap, "enable.idempotence": True})
    for _ in range(BACKLOG):
        producer.produce("in", "unread")
    expect("lines left in the producer", producer.flush(WAIT_SECONDS), 0)
    pipeline.until("the group is empty", lambda: application.describe().get("state") == "Empty")

    expect("the lag", totals("lag"), BACKLOG)
    rows = [line.split() for line in application.output("lag", GROUP).splitlines()]
    expect("the lag in the table", sum(int(row[-1]) for row in rows if row[0] == "in"), BACKLOG)
    series = f'ottla_group_lag_records{{group="{GROUP}",topic="in"}} '

    def exported() -> list[float]:
        lines = (line for it in pipeline.cluster.brokers.values() for line in get(it.admin, "metrics").splitlines())
        return [float(line.removeprefix(series)) for line in lines if line.startswith(series)]

    eventually("the lag metric", exported, [BACKLOG], WAIT_SECONDS)
    shown = re.findall(r"<span>Lag</span><strong>(\d+)<", application.page())
    expect("the lag in the console", shown, [str(application.describe()["lag"])])


def scenario(pipeline: Pipeline, rounds: int) -> str:
    """Three instances count words, with one standby. Each round kills two instances and three brokers."""
    application = Application(pipeline)
    application.configure()

    def catch_up() -> None:
        application.settle()
        fed = counted(lines).total()
        pipeline.until("the counts have caught up", lambda: len(pipeline.output.values) >= fed)

    with pipeline.feeding_topic() as lines:
        for name in INSTANCES:
            application.start(name)
        catch_up()
        for turn in range(rounds):
            first, second, third = (INSTANCES[(turn + n) % len(INSTANCES)] for n in range(len(INSTANCES)))
            # An instance dies with pending offsets, and the others take over when its session has expired.
            with pipeline.held(producer_of(first), Phase(Api.EndTxn)):
                application.kill(first)
            catch_up()

            # The coordinator dies while that instance returns.
            coordinator = application.coordinator()
            application.start(first)
            pipeline.until("it has joined", lambda: len(application.describe().get("members", ())) == len(INSTANCES))
            coordinator.kill()
            catch_up()
            application.restart(coordinator)

            # Both die at once. The next coordinator loads a dead member, whose process is back with the same id.
            coordinator = application.coordinator()
            with pipeline.held(producer_of(second), Phase(Api.TxnOffsetCommit, answered=True)):
                application.kill(second)
                coordinator.kill()
            application.start(second)
            catch_up()
            application.restart(coordinator)

            pipeline.kill_broker(producer_of(third), turn)
    figures = check_counts(pipeline, lines)
    check_stores(application, counted(lines))
    check_descriptions(application)
    check_lag(application, len(lines))
    return f"{figures}; {2 * rounds} instances and {3 * rounds} brokers killed"
