"""kafka-reassign-partitions can execute and verify the rollback file that it prints."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

from harness import moves, programs
from harness.cluster import Cluster
from harness.routes import Routes
from harness.table import expect

from .fixtures import DEADLINE_SECONDS, expect_success, new_producer, read_committed, running_cluster, send, wait_for

TOPIC = "orders"
# Earlier versions print "any" as the log directory, and then never send AlterReplicaLogDirs.
TOOLS_ENVIRONMENT = os.environ | {"KAFKA_VERSION": "4.4.0"}


def install() -> None:
    subprocess.run([programs.KAFKA, "classpath"], env=TOOLS_ENVIRONMENT, check=True, stdout=subprocess.DEVNULL)


def reassign(cluster: Cluster, action: str, plan: dict) -> subprocess.CompletedProcess[str]:
    file = cluster.home / "plan.json"
    file.write_text(json.dumps(plan))
    arguments = ["--bootstrap-server", cluster.bootstrap, action, "--reassignment-json-file", str(file)]
    if action == "--execute":
        # How long the tool waits for a new replica to exist before it sets the replica's directory.
        arguments += ["--timeout", str(int(DEADLINE_SECONDS * 1000))]
    command = programs.quick_kafka_tool(programs.Tool.REASSIGN, *arguments)
    return subprocess.run(command, env=TOOLS_ENVIRONMENT, capture_output=True, text=True, timeout=180, check=False)


def plan_for(replicas: list[int], **fields: object) -> dict:
    return {"version": 1, "partitions": [{"topic": TOPIC, "partition": 0, "replicas": replicas, **fields}]}


def wait_for_replicas(cluster: Cluster, replicas: list[int]) -> None:
    for number, broker in cluster.brokers.items():
        wait_for("replicas", lambda at=number: list(cluster.view(TOPIC, at).parts[0].replicas), replicas)
        wait_for("reassignments in progress", lambda at=broker.bootstrap: moves.under_way(at), {})


def run(home: Path) -> None:
    with running_cluster(home, 3, cluster_balance="false") as cluster:
        with Routes(cluster.bootstrap) as routes:
            routes.create_topic(TOPIC, 1, replicas=2)
        send(new_producer(cluster), TOPIC, [b"order"])
        original = list(cluster.view(TOPIC).parts[0].replicas)
        (spare,) = set(cluster.ids) - set(original)
        moved = [original[0], spare]

        output = expect_success(reassign(cluster, "--execute", plan_for(moved)))
        rollback = json.loads(next(line for line in output.splitlines() if line.startswith("{")))
        directories = [str(cluster.brokers[number].data_dir) for number in original]
        expect("log_dirs in the rollback file", rollback["partitions"][0]["log_dirs"], directories)
        wait_for_replicas(cluster, moved)

        # One of the brokers that the file names has no replica at this point.
        expect_success(reassign(cluster, "--execute", rollback))
        wait_for_replicas(cluster, original)
        output = expect_success(reassign(cluster, "--verify", rollback))
        assert f"Reassignment of partition {TOPIC}-0 is completed" in output, output
        for number in original:
            assert f"Reassignment of replica {TOPIC}-0-{number} completed successfully" in output, output
        expect("records after the rollback", read_committed(cluster, TOPIC), [b"order"])

        # This exception is how the Java client reports LOG_DIR_NOT_FOUND.
        result = reassign(cluster, "--execute", plan_for(original, log_dirs=[str(home / "elsewhere"), "any"]))
        output = result.stdout + result.stderr
        assert result.returncode != 0 and "LogDirNotFoundException" in output, output
