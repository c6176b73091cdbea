"""Compares what `ottla cluster status` said with the faults, and with what the clients saw."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from itertools import groupby, pairwise

from .history import History, Incident, Status

STALL_SECONDS = 60.0
"""Longer than the clients need to recover by themselves: a request timeout, and then a group's session timeout."""
STALE_SECONDS = 5.0
"""How long the status may lag behind the clients."""


def named(kind: str, status: Status) -> list[int]:
    """The brokers that have this kind of fault, according to the status."""
    if key := {"frozen-disk": "brokers_with_stalled_disk", "full-disk": "brokers_with_full_disk"}.get(kind):
        return status.report.get(key, [])
    return [it["broker"] for it in status.report.get("brokers", []) if not it["is_up"]]


def is_named(incident: Incident, status: Status) -> bool:
    if incident.kind == "store-outage":
        # A change of leader is briefly a problem too, but does not name the store.
        storage = status.report.get("storage") or {}
        return any(storage["location"] in problem for problem in storage.get("problems", ()))
    if incident.kind == "blackout":
        return status.exit_code != 0
    return status.exit_code != 0 and set(incident.brokers) <= set(named(incident.kind, status))


def is_available(status: Status) -> bool:
    return status.report.get("leaderless_partitions") == 0


def longest_pause(times: list[float], began: float, ended: float) -> float:
    within = times[bisect_left(times, began) : bisect_left(times, ended)]
    return max(later - earlier for earlier, later in pairwise([began, *within, ended]))


def periods(statuses: list[Status], holds) -> Iterator[tuple[float, float]]:
    """The periods in which something held for consecutive statuses."""
    for is_held, group in groupby(statuses, holds):
        run = list(group)
        if is_held and len(run) > 1:
            yield run[0].ended, run[-1].began


def leaderless(status: Status) -> set[str]:
    return {f"{it['topic']}-{it['partition']}" for it in status.report.get("leaderless", [])}


def check(history: History) -> Iterator[tuple[str, object]]:
    for line in history.alarms:
        yield "alarm-in-log", line

    statuses = history.statuses
    for status in statuses:
        if (status.exit_code == 0) != status.report.get("healthy", False):
            yield "wrong-exit-code", status

    for activity, times in history.progress.items():
        for began, ended in pairwise([history.started.get(activity, statuses[0].began), *times, statuses[-1].ended]):
            if ended - began > STALL_SECONDS:
                meanwhile = [it for it in statuses if began <= it.began < ended]
                if sum(end - start for start, end in periods(meanwhile, is_available)) > STALL_SECONDS:
                    yield "available-but-stalled", f"{activity} from {began:.0f} to {ended:.0f}"

    def blames_bystander(status: Status) -> bool:
        current = [it for it in history.incidents if it.began < status.ended and status.began < it.healed]
        blamed = {broker for kind in ("kill", "frozen-disk", "full-disk") for broker in named(kind, status)}
        return bool(blamed.difference(*(it.brokers for it in current)))

    for began, ended in periods(statuses, blames_bystander):
        if ended - began > STALE_SECONDS:
            yield "healthy-broker-blamed", f"from {began:.0f} to {ended:.0f}"

    for partition in set().union(*map(leaderless, statuses)):
        times = history.progress.get(f"produce {partition}", [])
        for began, ended in periods(statuses, lambda it, name=partition: name in leaderless(it)):
            if bisect_left(times, began + STALE_SECONDS) < bisect_left(times, ended - STALE_SECONDS):
                yield "leaderless-but-writable", f"{partition} from {began:.0f} to {ended:.0f}"

    for incident in (it for it in history.incidents if it.reported):
        meanwhile = [it for it in statuses if incident.reported < it.began and it.ended < incident.ended]
        for began, ended in periods(meanwhile, lambda it, fault=incident: not is_named(fault, it)):
            yield "fault-forgotten", f"{incident} from {began:.0f} to {ended:.0f}"
        for status in meanwhile:
            restorable = ((status.report.get("storage") or {}).get("restorable_ms") or 0) / 1000
            if incident.kind == "store-outage" and restorable > incident.began + STALE_SECONDS:
                yield "restorable-without-store", f"{incident}: up to {restorable:.0f}"
