"""The guide's cut-over with MirrorMaker 2, in either direction."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from pathlib import Path

from harness import programs
from harness.table import eventually

from .clusters import Clusters, blocks, java_login
from .shop import PARTITIONS, Shop

SECTION = "Cut over with MirrorMaker 2"
SECONDS = 180
POLL_SECONDS = 1
"""Faster polling would take the CPU from MirrorMaker."""


def configure(clusters: Clusters, source: str, target: str) -> None:
    (properties,) = blocks(SECTION, "properties")
    properties = properties.replace("kafka->ottla", f"{source}->{target}")
    properties = properties.replace("kafka.consumer.", f"{source}.consumer.")
    for cluster, address in clusters.addresses.items():
        properties = properties.replace(f"{cluster}-1:9092", address)
        properties += "".join(f"{cluster}.{line}\n" for line in java_login("admin").splitlines())
    (clusters.home / "mm2.properties").write_text(properties)

    classpath = programs.maven_project(Path(__file__).parent / "mirror-maker")
    java = f"java -Xmx512m {' '.join(programs.QUICK_JVM)} -cp {classpath}"
    script = clusters.home / "bin" / "connect-mirror-maker.sh"
    script.write_text(f'#!/bin/sh\nexec {java} org.apache.kafka.connect.mirror.MirrorMaker "$@"\n')
    script.chmod(0o755)


def cut_over(clusters: Clusters, shop: Shop, source: str, target: str) -> None:
    configure(clusters, source, target)
    start, compare, describe = blocks(SECTION)
    describe = describe.replace("ottla.properties", f"{target}.properties")

    def has_caught_up() -> bool:
        time.sleep(POLL_SECONDS)
        first, second = clusters.sh(compare).splitlines()
        return first == second and first.split()[1] != "0"

    def lags() -> list[int]:
        time.sleep(POLL_SECONDS)
        output = clusters.sh(f"{describe.strip()} --format json", None)
        return [it["lag"] for group in json.loads(output or "{}").get("groups", []) for it in group["offsets"]]

    log = clusters.home / "mirror-maker.log"
    with log.open("w") as output:
        process = subprocess.Popen(
            ["bash", "-c", start],
            cwd=clusters.home,
            env=clusters.environment(),
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        eventually("the existing records are copied", has_caught_up, True, SECONDS)
        shop.produce(source, 300)
        shop.consume(source)
        eventually("the new records are copied", has_caught_up, True, SECONDS)
        eventually("the group's lag", lags, [0] * PARTITIONS, SECONDS)
    except AssertionError:
        print(log.read_text()[-5000:])
        raise
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
