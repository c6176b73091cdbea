"""The Helm chart as a dependency of another chart."""

from __future__ import annotations

import json
import shutil
from contextlib import ExitStack
from pathlib import Path

from chart import YAML_TO_JSON
from files import VALIDATORS
from harness import programs
from harness.table import expect
from made import Made, expect_in, run
from pods import Manifest, annotation_files, container_environment, of_kind

ALIASES = ("events", "auditLog")


def make_parent(made: Made, parent: Path) -> None:
    """A chart that depends on this one three times: under its own name and under two aliases."""
    (parent / "charts").mkdir(parents=True)
    shutil.copy(made.one("*-chart.tgz"), parent / "charts")
    dependency = {"name": "ottla", "version": ">=0.0.0-0"}
    dependencies = [dependency | {"condition": "ottla.enabled"}]
    dependencies += [dependency | {"alias": alias, "condition": f"{alias}.enabled"} for alias in ALIASES]
    chart = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}
    values = {name: {"enabled": True, "security": {"open": True}} for name in ("ottla", *ALIASES)}
    # A number in a values file reaches the templates as a float, unlike one from --set.
    values["events"]["terminationGracePeriodSeconds"] = 1_000_000
    values["auditLog"]["terminationGracePeriodSeconds"] = 3600
    (parent / "Chart.yaml").write_text(json.dumps(chart))
    (parent / "values.yaml").write_text(json.dumps(values | {"global": {"team": "payments"}}))


def render(parent: Path, release: str, *values: str) -> list[Manifest]:
    text = run("helm", "template", release, parent, "--namespace=streams", *(f"--set={it}" for it in values))
    return json.loads(run(programs.venv(*VALIDATORS) / "bin/python", "-c", YAML_TO_JSON, stdin=text))


def clusters(manifests: list[Manifest]) -> dict[str, Manifest]:
    """The pod template of each StatefulSet. No two clusters may share an object's name or select each other's pods."""
    names = [(it["kind"], it["metadata"]["name"]) for it in manifests]
    expect("objects with the same name", [name for name in names if names.count(name) > 1], [])
    pods = {it["metadata"]["name"]: it["spec"]["template"] for it in of_kind(manifests, "StatefulSet")}
    for manifest in manifests:
        if selector := manifest.get("spec", {}).get("selector"):
            labels, name = selector.get("matchLabels", selector).items(), manifest["metadata"]["name"]
            selected = [cluster for cluster, pod in pods.items() if labels <= pod["metadata"]["labels"].items()]
            own = name.removesuffix("-brokers").removesuffix("-peers")
            expect(f"the pods that {manifest['kind']} {name} selects", selected, [own])
    return pods


def a_parent_chart_installs_several_clusters(made: Made, home: Path, _after: ExitStack) -> None:
    parent = home / "shop"
    make_parent(made, parent)
    run("helm", "lint", parent)

    pods = clusters(render(parent, "shop"))
    expect("clusters", sorted(pods), ["shop-auditlog", "shop-events", "shop-ottla"])
    waits = {}
    for name, pod in pods.items():
        variables = container_environment(pod["spec"]["containers"][0], f"{name}-0", 0)
        brokers, peers = (f"{name}-{it}.streams.svc.cluster.local" for it in ("brokers", "peers"))
        expect_in(f'seeds = ["{name}-0.{brokers}:9192",', annotation_files(pod, "config")["ottla.toml"])
        expect("the discovery names", variables["OTTLA_CLUSTER_DISCOVERY"], f"{peers}.:9192,{brokers}.:9192")
        waits[name] = (pod["spec"]["terminationGracePeriodSeconds"], variables["OTTLA_CLUSTER_STOP_WAIT_SECONDS"])
    # A broker waits for at most a day.
    wanted = {"shop-ottla": (600, "570"), "shop-auditlog": (3600, "3570"), "shop-events": (1_000_000, "86400")}
    expect("grace periods and waits", waits, wanted)

    expect(
        "clusters of a release that is named after both aliases", len(clusters(render(parent, "events-auditlog"))), 3
    )
    # A disabled cluster needs no valid security settings.
    disabled = ("ottla.enabled=false", "ottla.security.open=false")
    renamed = clusters(
        render(parent, "shop", *disabled, "events.nameOverride=ottla", "auditLog.fullnameOverride=audit")
    )
    expect("clusters with overridden names", sorted(renamed), ["audit", "shop-ottla"])
