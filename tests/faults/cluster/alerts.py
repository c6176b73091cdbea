"""The shipped alert rules in a real Prometheus: each fault fires the alerts that tests/README.md names, and no other.

Several clusters suffer their faults at the same time, each as a job of the one Prometheus. So a rule that mixed
clusters would fail, too. Every moment from the first scrape on counts towards one fault or towards the quiet end.
"""

from __future__ import annotations

import contextlib
import ctypes
import re
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import programs
from harness.prometheus import MONITORING, Prometheus, documented
from harness.table import expect, render

from . import alert_faults
from .records import Settings, clock
from .watched import PATIENCE_SECONDS, TOKEN, Watched

SECONDS = {"1m": 5, "2m": 6, "5m": 8, "10m": 10, "15m": 12, "30m": 13, "1h": 14, "6h": 16}
"""What stands for each time of the rules. The order stays, and a restart takes less than the shortest."""
TIME = re.compile(r"(?<=for: )\w+$|(?<=\[)\d+[mh](?=\])", re.MULTILINE)
CLONE_NEWNS = 0x20000
Row = tuple[str, str, str, str]


def scaled_rules() -> str:
    """The shipped rules, with shorter times."""
    rules = TIME.sub(lambda found: f"{SECONDS[found[0]]}s", (MONITORING / "alerts.yml").read_text())
    return rules.replace("_seconds > 900", f"_seconds > {SECONDS['1m']}")


def expected() -> dict[str, set[str]]:
    """The alerts of each fault, as the document has them."""
    rows = documented("Which fault fires what", "tests/README.md")
    return {row[0].strip("`"): {f"Ottla{name}" for name in re.findall(r"`(\w+)`", row[-1])} for row in rows}


class Judge:
    """Follows the alerts of one cluster."""

    def __init__(self, prometheus: Prometheus, watched: Watched) -> None:
        self.prometheus, self.watched, self.job = prometheus, watched, f'job="{watched.job}"'
        self.waits = {rule["name"]: rule["duration"] for rule in prometheus.rules()}
        self.since = time.monotonic() - PATIENCE_SECONDS
        watched.prometheus = prometheus

    def wait_for(self, wanted: set[str], meanwhile: alert_faults.Meanwhile = None) -> None:
        """Wait until these alerts have fired, or with none until all have resolved; and until no other is on its way.

        On a busy machine some alert is always pending for a moment. One that stays so has fired after the longest time.
        """
        missing, began, reached = set(wanted), time.monotonic(), None
        while True:
            if meanwhile:
                meanwhile()
            active = {(it["alertname"], it["alertstate"]) for it, _ in self.prometheus.query(f"ALERTS{{{self.job}}}")}
            firing, now = {name for name, state in active if state == "firing"}, time.monotonic()
            missing -= firing
            if not (missing if wanted else firing):
                reached = reached or now
                if all(state == "firing" for _, state in active) or now > reached + max(SECONDS.values()):
                    return
            elif now > began + PATIENCE_SECONDS:
                raise TimeoutError(f"{self.watched.job}: waited for {sorted(missing) or 'quiet'}, and has {sorted(active)}")
            time.sleep(0.5)

    def verdict(self, name: str, wanted: set[str]) -> Row:
        """Compare all that has fired since the last verdict."""
        began, self.since = self.since, time.monotonic()
        span = f"{round((self.since - began) * 1000)}ms"
        series = self.prometheus.query(f'count_over_time(ALERTS{{{self.job}, alertstate="firing"}}[{span}])')
        fired = {labels["alertname"] for labels, _ in series}
        excused = (fired - wanted) & self.watched.excused(self.waits, span)
        note = f" (and rightly, on a busy machine: {', '.join(sorted(excused))})" if excused else ""
        told = ", ".join(sorted(alert.removeprefix("Ottla") for alert in fired - excused)) or "none"
        row = (name, self.watched.job, "ok" if fired - excused == wanted else "WRONG", told + note)
        print(f"{clock()} {'  '.join(row)}", flush=True)
        return row

    def suffer(self, faults: tuple[alert_faults.Fault, ...], table: dict[str, set[str]]) -> list[Row]:
        rows = []
        for fault in faults:
            name = alert_faults.name_of(fault)
            with fault(self.watched) as meanwhile:
                self.wait_for(table[name], meanwhile)
            self.watched.wait_seen()
            self.wait_for(set())
            rows.append(self.verdict(name, table[name]))
        return rows


def enter_own_mounts() -> None:
    """Mounts of this process and its children vanish with them."""
    if ctypes.CDLL(None).unshare(CLONE_NEWNS) != 0:
        raise PermissionError("this scenario needs root: each broker gets a small file system of its own")
    programs.loud("mount", "--make-rprivate", "/")


def run(home: Path, port: int, _settings: Settings) -> bool:
    """Each fault fires exactly its alerts in a real Prometheus, harmless things fire none, and all resolve. Needs root."""
    table, plan = expected(), alert_faults.PLAN
    made = [alert_faults.name_of(fault) for _, faults in plan.values() for fault in faults]
    expect("faults that only the scenario or only the document has", set(made) ^ set(table), set())
    enter_own_mounts()
    with contextlib.ExitStack() as stack:
        clusters = [
            stack.enter_context(contextlib.closing(Watched(home / name, f"ottla-{name}", port + 10 * at, brokers)))
            for at, (name, (brokers, _)) in enumerate(plan.items())
        ]
        with ThreadPoolExecutor(len(plan)) as pool:
            list(pool.map(Watched.begin, clusters))
            jobs = {watched.job: watched.targets for watched in clusters}
            prometheus = stack.enter_context(Prometheus(home / "prometheus", port + 999, jobs, scaled_rules(), TOKEN))
            judges = [Judge(prometheus, watched) for watched in clusters]
            runs = [pool.submit(judge.suffer, faults, table) for judge, (_, faults) in zip(judges, plan.values(), strict=True)]
            rows = [row for finished in runs for row in finished.result()]
        rows += [judge.verdict("quiet", set()) for judge in judges]
        expect("rules that failed", [rule["name"] for rule in prometheus.rules() if rule["health"] != "ok"], [])
        texts = (home / "prometheus" / "log").read_text()
        expect("texts of alerts that could not be filled in", texts.count("Expanding alert template failed"), 0)
    print("\n" + render(("fault", "cluster", "verdict", "fired"), rows))
    return all(verdict == "ok" for _, _, verdict, _ in rows)
