"""A frozen file system blocks every thread that appends, which the simulation cannot do."""

from __future__ import annotations

import os
import socket
import urllib.request
from unittest import mock

from context import Context
from faults.cluster.degraded import PARTITIONS, PATIENCE_SECONDS, expect_live, wait_status, wait_writes
from faults.cluster.records import TOPIC
from faults.disks.machines import Machines
from harness import check
from harness.load import Load
from harness.routes import Routes
from harness.table import eventually, expect


def clients_leave_a_frozen_broker(context: Context) -> None:
    """The broker disconnects its clients, passes its liveness probe, and is named in the status."""
    cluster = Machines(context.home, context.after)
    with mock.patch.dict(os.environ, TOKIO_WORKER_THREADS="2"):
        cluster.start()
    with Routes(cluster.bootstrap) as routes:
        routes.create_topic(TOPIC, PARTITIONS, 3)
    wait_status(cluster, 1, 0)
    load = Load(cluster.bootstrap, TOPIC, PARTITIONS, 1, 240).start()
    context.after.callback(load.abandon)
    wait_writes(load)
    victim = cluster.view(TOPIC).leaders()[0]
    host, port = cluster.brokers[victim].bootstrap.split(":")
    idle = context.after.enter_context(socket.create_connection((host, int(port)), PATIENCE_SECONDS))
    # Connections are accepted in order.
    cluster.view(TOPIC, victim)

    def reports_stall() -> bool:
        url = f"http://{cluster.brokers[victim].admin}/metrics"
        with urllib.request.urlopen(url, timeout=PATIENCE_SECONDS) as metrics:
            return b"\nottla_broker_degraded 1\n" in metrics.read()

    with cluster.filesystems[victim].frozen():
        expect("what an idle client reads", idle.recv(1), b"")
        wait_writes(load)
        eventually("the metrics report the stall", reports_stall, True, PATIENCE_SECONDS)
        expect_live(cluster)
        wait_status(cluster, cluster.others(victim)[0], 1, f"disk stalled on broker {victim}")
    wait_status(cluster, victim, 0)
    verdict = check.judge(load.finish(), check.scan(cluster.bootstrap, TOPIC, PARTITIONS))
    assert not verdict.broken, str(verdict.broken)
