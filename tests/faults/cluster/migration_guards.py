"""A migration that is blocked, or has effects that nobody has accepted, names the next step and changes nothing."""

from __future__ import annotations

from pathlib import Path

from harness import compacted, releases
from harness.archives import FAST, Prefix, wait_owned
from harness.brokers import Ottla, ottla_binary
from harness.migration import BLOCKED, FLAG, PATIENCE_SECONDS, VERSION, Start, directory_version
from harness.stores import Directory
from harness.table import eventually, expect

from .stored import StoredCluster
from .stored_contents import PRICES, Operator

RESERVED = "__transaction_state"
EFFECTS = ("compaction", "unclean-election", "bucket")
UNCLEAN = "--config unclean.leader.election.enable=true"


def expect_blocked(cluster: StoredCluster, starts: list[Start], *words: str, brokers: tuple[int, ...] = ()) -> None:
    """Each started broker must log the reason, stop cleanly, and leave its directory to the old release."""
    for start in starts:
        start.wait_blocked(*words, brokers=brokers)
    for start in starts:
        start.expect_waiting()
        start.stop()
    cluster.expect_versions(cluster.version)


def all_but(effect: str) -> tuple[str, ...]:
    return tuple(it for it in EFFECTS if it != effect)


def a_reserved_name_and_compaction(home: Path, port: int) -> None:
    with StoredCluster(home, port, "5cbd310") as cluster:
        operator = cluster.serve(cluster.release)
        operator.run(f"topic create {RESERVED}")
        operator.run("topic create inventory --partitions 1 --config cleanup.policy=compact")
        compacted.write(cluster.bootstrap, "inventory", PRICES)
        written = compacted.read(cluster.bootstrap, "inventory")
        cluster.stop()

        expect_blocked(cluster, cluster.launch(None, accepted=EFFECTS), RESERVED)
        cluster.serve(cluster.release).run(f"topic delete {RESERVED}")
        cluster.stop()

        expect_blocked(cluster, cluster.launch(None), "inventory", f"{FLAG} compaction")
        cluster.serve(cluster.release)
        expect("the records before compaction", compacted.read(cluster.bootstrap, "inventory"), written)
        cluster.stop()

        cluster.serve(None, accepted=("compaction",))
        cluster.expect_migrated()
        compacted.compact(cluster.bootstrap, "inventory")
        expect("the compacted records", compacted.read(cluster.bootstrap, "inventory"), compacted.newest(written))


def an_offline_broker_and_unclean_elections(home: Path, port: int) -> None:
    with StoredCluster(home, port, "6928ea6") as cluster:
        expect_blocked(cluster, cluster.launch(None, 1, 2, accepted=EFFECTS), "offline", brokers=(3,))
        cluster.serve(cluster.release).run(f"topic create clicks views {UNCLEAN}")
        cluster.stop()

        starts = cluster.launch(None, accepted=all_but("unclean-election"))
        expect_blocked(cluster, starts, "clicks", "views", f"{FLAG} unclean-election")
        cluster.serve(cluster.release)
        cluster.stop()

        # One broker's flag is enough.
        for start in cluster.launch(None, 1, 3) + cluster.launch(None, 2, accepted=("unclean-election",)):
            start.wait_ready()
        cluster.check(None)
        cluster.expect_migrated()


def a_bucket(home: Path, port: int) -> None:
    with StoredCluster(home, port, "1dd9cb9") as cluster:
        prefix = Prefix(Directory(home / "store"), "prefix")
        for broker in cluster.brokers.values():
            broker.configure(**FAST, **prefix.store.settings(prefix.name))
        operator = cluster.serve(cluster.release)
        wait_owned(cluster.bootstrap, cluster.release)
        operator.run("topic create tiered --partitions 1 --config remote.storage.enable=true")
        operator.run("produce tiered", "uploaded\n")
        prefix.wait_uploaded(cluster.bootstrap, "tiered")
        cluster.stop()

        objects = prefix.sizes()
        expect_blocked(cluster, cluster.launch(None, accepted=all_but("bucket")), f"{FLAG} bucket")
        expect("objects that have changed", prefix.sizes().items() ^ objects.items(), set())
        cluster.serve(cluster.release)
        wait_owned(cluster.bootstrap, cluster.release)
        cluster.stop()

        operator = cluster.serve(None, accepted=("bucket",))
        cluster.expect_migrated()
        eventually("the prefix's generation", prefix.generation, 2, PATIENCE_SECONDS)
        expect("the tiered records", operator.run("consume tiered --exit-at-end"), "uploaded\n")
        wait_owned(cluster.bootstrap)
        operator.run("cluster verify --deep")


def a_broker_without_seeds_exits(home: Path, port: int) -> None:
    """Nothing could change while it waited."""
    home.mkdir(parents=True)
    broker, release = Ottla(home / "data"), releases.binary("6928ea6")
    broker.port, broker.log_file = port + 1, home / "log-1"
    try:
        Start(broker, release).wait_ready()
        Operator(release, broker.bootstrap).run(f"topic create clicks {UNCLEAN}")
        Operator(release, broker.bootstrap).run("produce clicks", "kept\n")
        broker.stop()
        version = directory_version(broker)

        refused = Start(broker)
        expect("the exit code", broker.exit_code(PATIENCE_SECONDS), 1)
        refused.kill()
        assert any("clicks" in it and f"{FLAG} unclean-election" in it for it in refused.lines(BLOCKED)), broker.log()
        expect("the directory's version", directory_version(broker), version)

        Start(broker, accepted=("unclean-election",)).wait_ready()
        expect("the directory's version", directory_version(broker), VERSION)
        expect("the records", Operator(ottla_binary(), broker.bootstrap).run("consume clicks --exit-at-end"), "kept\n")
    finally:
        broker.remove()


CASES = (
    a_reserved_name_and_compaction,
    an_offline_broker_and_unclean_elections,
    a_bucket,
    a_broker_without_seeds_exits,
)
