"""The files of config/monitoring/, and what the documents say of them."""

from __future__ import annotations

import json
import math
import re
import resource
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness.brokers import ROOT, Ottla, free_port, ottla_binary
from harness.cluster import Cluster
from harness.prometheus import MONITORING, Prometheus, documented, program
from harness.table import eventually, expect
from harness.wire import Wire

from .samples import PATIENCE_SECONDS, RECORDS, TOPIC, create_queue, fill, scrape, text_of, write

FIRST_PORT = 25000
NAME = re.compile(r"\b(?:ottla|process)_[a-z_]+")
PARTS = {"counter": ("_total",), "gauge": ("",), "info": ("_info",), "histogram": ("", "_bucket", "_sum", "_count")}
UNIT_SECONDS = {"m": 60, "h": 3600}


def promtool(*arguments: str) -> None:
    done = subprocess.run([program("promtool"), *arguments], cwd=MONITORING, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise AssertionError(f"promtool {' '.join(arguments)}:\n{done.stdout}{done.stderr}")


def cause_an_error(bootstrap: str) -> None:
    """The metric of errors is not shown before the first one."""
    with Wire(bootstrap, PATIENCE_SECONDS) as wire:
        wire.fetch("no-such-topic", 0, 0)


def store_in(home: Path) -> str:
    """Returns the URL of a new directory store. A broker without a store exports no storage metrics."""
    (home / "store").mkdir()
    return (home / "store").as_uri()


def create_link(broker: Ottla, source: Ottla, profiles: Path) -> None:
    """A broker without a cluster link exports no link metrics."""
    fill(source.bootstrap, 1)
    profile = profiles / "old.properties"
    profile.touch(mode=0o600)
    profile.write_text(f"bootstrap.servers={source.bootstrap}\n")
    create = ["link", "create", "old", "--topics", TOPIC, "--timeout", "60", "--brokers", broker.bootstrap]
    done = subprocess.run([ottla_binary(), *create], capture_output=True, text=True, check=False)
    expect(f"link create: {done.stderr}", done.returncode, 0)
    eventually("the link's metrics", lambda: "ottla_link_partitions{" in text_of(broker), True, PATIENCE_SECONDS)


def create_table(broker: Ottla) -> None:
    """The same for tables."""
    create = ["topic", "create", "lake", "--config", "ottla.table.enable=true", "--brokers", broker.bootstrap]
    done = subprocess.run([ottla_binary(), *create], capture_output=True, text=True, check=False)
    expect(f"topic create: {done.stderr}", done.returncode, 0)
    eventually("the table's metrics", lambda: "ottla_table_rows{" in text_of(broker), True, PATIENCE_SECONDS)


def create_tenant_and_view(broker: Ottla) -> None:
    """The same for tenants and views. A refusal and a hidden record are not shown before the first one."""

    def ottla(*arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        command = [ottla_binary(), *arguments, "--brokers", broker.bootstrap]
        return subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)

    for done in (
        ottla("tenant", "create", "acme", "--admin", "ann", "--storage", "1GiB"),
        ottla("produce", "sales", stdin="not JSON\n"),
        ottla("view", "create", "eu", "--from", "sales", "--filter", "region=eu"),
        ottla("consume", "eu", "--from-beginning", "--exit-at-end"),
    ):
        expect(f"{done.args}: {done.stderr}", done.returncode, 0)
    eventually("the tenant's metrics", lambda: "ottla_tenant_limit{" in text_of(broker), True, PATIENCE_SECONDS)


def promtool_passes_config_rules_and_their_tests(_home: Path) -> None:
    promtool("check", "config", "--lint-fatal", "prometheus.yml")
    promtool("test", "rules", "alerts-test.yml")
    alerts = set(re.findall(r"- alert: (\w+)", (MONITORING / "alerts.yml").read_text()))
    tested = set(re.findall(r'alertname="(\w+)"', (MONITORING / "alerts-test.yml").read_text()))
    expect("alerts without a test, and tests without an alert", alerts ^ tested, set())


def each_metric_that_is_named_exists_and_each_is_documented(home: Path) -> None:
    broker = Ottla(home / "data", storage_url=store_in(home), links_profiles_dir=str(home))
    source = Ottla(home / "source")
    try:
        broker.start()
        source.start()
        create_link(broker, source, home)
        create_table(broker)
        create_tenant_and_view(broker)
        cause_an_error(broker.bootstrap)
        families = re.findall(r"^# TYPE (\w+) (\w+)$", text_of(broker), re.MULTILINE)
    finally:
        broker.remove()
        source.remove()
    there = {name + part for name, kind in families for part in PARTS[kind]}
    reference = ROOT / "docs/reference/metrics.md"
    for file in (*MONITORING.iterdir(), ROOT / "docs/guides/monitoring.md", reference):
        expect(f"metrics in {file.name} that do not exist", set(NAME.findall(file.read_text())) - there, set())
    missing = {name + PARTS[kind][0] for name, kind in families} - set(NAME.findall(reference.read_text()))
    expect("metrics that docs/reference/metrics.md lacks", missing, set())


def figures_of_disk_and_process_are_the_systems(home: Path) -> None:
    broker = Ottla(home / "data")
    try:
        broker.start()
        fill(broker.bootstrap, 1)
        proc = Path(f"/proc/{broker.pid}")
        before = cpu_seconds(proc)
        shown = {name: value for (name, _), value in scrape(broker).items()}
        assert before - 0.001 <= shown["process_cpu_seconds_total"] <= cpu_seconds(proc) + 0.001, shown
        expect("records", shown["ottla_produce_records_total"], RECORDS)
        expect("topics", shown["ottla_cluster_topics"], 2)
        expect("partitions", shown["ottla_cluster_partitions"], shown["ottla_partitions_online"])
        expect("the disk's size", shown["ottla_disk_size_bytes"], shutil.disk_usage(home).total)
        assert 0 < shown["ottla_disk_free_bytes"] < shown["ottla_disk_size_bytes"]
        files = sum(file.stat().st_size for file in broker.data_dir.rglob("*.log"))
        assert shown["ottla_produce_records_bytes_total"] <= shown["ottla_log_size_bytes"] <= files
        expect("the limit of files", shown["process_max_fds"], resource.prlimit(broker.pid, resource.RLIMIT_NOFILE)[0])
        memory = [shown[f"process_{kind}_bytes"] for kind in ("resident_memory_anon", "resident_memory", "virtual_memory")]
        assert [1 << 20, *memory] == sorted([1 << 20, *memory]), memory
        with ExitStack() as stack:
            for _ in range(100):
                stack.enter_context(Wire(broker.bootstrap))
            eventually("100 more files", lambda: broker.metric("process_open_fds") > 100, True, PATIENCE_SECONDS)
        eventually("100 files less", lambda: broker.metric("process_open_fds") < 100, True, PATIENCE_SECONDS)
    finally:
        broker.remove()


def cpu_seconds(proc: Path) -> float:
    user, system = (proc / "stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / 100


def each_query_of_the_board_gives_data_of_one_cluster(home: Path) -> None:
    cluster, other = Cluster(home / "cluster", port=FIRST_PORT, storage_url=store_in(home)), Ottla(home / "other")
    try:
        cluster.start()
        other.start()
        fill(cluster.bootstrap, 3)
        create_queue(cluster.bootstrap)
        jobs = {"ottla": [broker.admin for broker in cluster.brokers.values()], "ottla-other": [other.admin]}
        with Prometheus(home / "prometheus", free_port(), jobs, (MONITORING / "alerts.yml").read_text()) as prometheus:
            check_board(prometheus, cluster)
            check_table_of_alerts(prometheus.rules())
    finally:
        cluster.remove()
        other.remove()


def check_board(prometheus: Prometheus, cluster: Cluster) -> None:
    board = json.loads((MONITORING / "board.json").read_text())
    panels = [panel for panel in board["panels"] if panel["type"] != "row"]
    queries = [(panel["title"], target["expr"]) for panel in panels for target in panel["targets"]]
    expect("panels with a source of their own", {panel["datasource"]["uid"] for panel in panels}, {"${datasource}"})
    for title, query in queries:
        selectors = re.findall(r'(?:ottla|process)_\w+(\{job="\$job")?', query)
        expect(f"{title}: each metric is of the chosen cluster", all(selectors), True)

    def ask(query: str) -> list[tuple[dict[str, str], float]]:
        return prometheus.query(query.replace("$job", "ottla").replace("$instance", ".*").replace("$__rate_interval", "1m"))

    def without_data() -> list[str]:
        write(cluster.bootstrap)
        cause_an_error(cluster.bootstrap)
        return [title for title, query in queries if all(math.isnan(value) for _, value in ask(query))]

    eventually("panels without data", without_data, [], PATIENCE_SECONDS)
    eventually("brokers on the board", lambda: [value for _, value in ask(dict(queries)["Brokers"])], [3], PATIENCE_SECONDS)
    choices = {}
    for variable in board["templating"]["list"][1:]:
        selector, label = re.findall(r"label_values\((.*), (\w+)\)", variable["query"])[0]
        choices[variable["name"]] = len({labels[label] for labels, _ in ask(selector)})
    expect("choices of the variables", choices, {"job": 2, "instance": 3})
    print(f"{len(queries)} queries of {len(panels)} panels give data", flush=True)


def check_table_of_alerts(rules: list[dict[str, Any]]) -> None:
    table = {}
    for name, severity, after, _ in documented("Alerts"):
        seconds = 0 if after == "at once" else int(after.split()[0]) * UNIT_SECONDS[after.split()[1][0]]
        table["Ottla" + name.strip("`")] = (severity, seconds)
    shipped = {rule["name"]: (rule["labels"]["severity"], rule["duration"]) for rule in rules}
    expect("alerts that differ from the document", table.items() ^ shipped.items(), set())
    for rule in rules:
        expect(f"the texts of {rule['name']}", sorted(rule["annotations"]), ["action", "description", "summary"])


CHECKS = (
    promtool_passes_config_rules_and_their_tests,
    each_metric_that_is_named_exists_and_each_is_documented,
    figures_of_disk_and_process_are_the_systems,
    each_query_of_the_board_gives_data_of_one_cluster,
)
