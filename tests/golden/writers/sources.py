"""What a link stores about its source. `tests/integration/apis/released_tenants.rs` checks the result."""

from __future__ import annotations

from .commands import KEPT, Commands


def write_source_records(operator: Commands, listener: str, source: Commands, stage: str) -> None:
    """Leaves a link into the stage's tenant, with synced settings, a blocked topic and a mirror that holds records."""
    ann, held, taken = operator.login(f"ann@{stage}", listener), f"{stage}-held", f"{stage}-taken"
    for owner, topic in ((source, held), (ann, taken)):
        owner(f"topic create {topic} {KEPT}")
        owner(f"produce {topic}", "a\nb\n")
    source("quota set --client-id synced --producer-byte-rate 8000000")

    # Neighboring flags differ, so that a test notices if they are swapped.
    settings = "--offset-wait 77 --expire-offsets true --sync-group-configs false --sync-quotas true"
    operator(f"link create {stage} --tenant {stage} --topics {stage}-.* {settings}")
    source(f"topic create {taken} {KEPT}")
    consume = f"consume {held} --offset start --exit"
    ann.wait_for(consume, "a\nb\n")
    ann.wait_for("quota list", "synced")

    # The link cannot compare its last batch with the source's, and therefore holds its records.
    operator(f"link pause {stage}")
    source(f"topic trim {held} --before end --yes")
    source(f"produce {held}", "c\n")
    operator(f"link resume {stage}")
    ann.wait_for(consume, "a\nb\nc\n")
    operator.wait_for(f"link describe {stage}", "hold 2 offsets")
    operator.wait_for(f"link describe {stage}", taken)
