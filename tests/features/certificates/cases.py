"""Runs test cases and collects their results."""

from __future__ import annotations

import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from harness.brokers import BrokerFailed
from harness.table import Result

DEADLINE = 60.0
"""Seconds to wait for anything that must happen."""
THREADS = 6
Case = Callable[[], object]


def check(name: str, case: Case) -> Result:
    """Run one case. Unlike `harness.table.attempt`, keep the end of a broker's log, which has the cause."""
    try:
        case()
    except BrokerFailed as error:
        return Result(name, False, f"the broker did not start: {str(error).strip()[-400:]!r}")
    except Exception as error:  # noqa: BLE001 (any error fails this case only)
        if not isinstance(error, AssertionError):
            traceback.print_exc()
        return Result(name, False, ascii(str(error) or error)[1:-1][:600])
    return Result(name, True)


def check_all(cases: dict[str, Case]) -> list[Result]:
    """Run independent cases concurrently."""
    with ThreadPoolExecutor(THREADS) as pool:
        return list(pool.map(check, cases, cases.values()))


def title(function: Callable[..., object]) -> str:
    return function.__name__.replace("_", " ")
