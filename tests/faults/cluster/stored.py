"""A release's stopped cluster from tests/golden/clusters, unpacked and moved to a scenario's ports."""

from __future__ import annotations

import tarfile
from pathlib import Path
from typing import Self

from harness import migration, programs, releases
from harness.brokers import ottla_binary
from harness.cluster import Cluster
from harness.migration import Start
from harness.table import expect

from . import stored_contents
from .stored_contents import Operator

ARCHIVES = programs.TESTS / "golden" / "clusters"
SETTINGS = {
    "security_super_users": "User:ANONYMOUS",
    # The stored offsets must not expire as the archives age.
    "groups_offsets_retention_minutes": str(100 * 365 * 24 * 60),
}


class StoredCluster(Cluster):
    def __init__(self, home: Path, port: int, release: str) -> None:
        super().__init__(home, port=port, **SETTINGS)
        with tarfile.open(ARCHIVES / f"{release}.tar.xz") as archive:
            archive.extractall(home, filter="data")
        self.release = releases.binary(release)
        self.version = migration.directory_version(self.brokers[1])
        """The cluster version at which it was stored."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.remove()

    def launch(self, binary: Path | None, *numbers: int, accepted: tuple[str, ...] = ()) -> list[Start]:
        """Starts these brokers, or all, without waiting. None is the binary under test."""
        return [Start(self.brokers[number], binary, accepted) for number in numbers or self.ids]

    def serve(self, binary: Path | None, accepted: tuple[str, ...] = ()) -> Operator:
        """Starts all brokers, and checks the stored contents."""
        for start in self.launch(binary, accepted=accepted):
            start.wait_ready()
        return self.check(binary)

    def check(self, binary: Path | None) -> Operator:
        """Checks the stored contents with this binary's commands."""
        operator = Operator(binary or ottla_binary(), self.bootstrap)
        operator.wait_healthy()
        stored_contents.check(operator, self.version)
        return operator

    def expect_versions(self, version: int) -> None:
        versions = {number: migration.directory_version(broker) for number, broker in self.brokers.items()}
        expect("the versions of the data directories", versions, dict.fromkeys(self.ids, version))

    def expect_migrated(self) -> None:
        """The cluster must be at exactly the migration's version, and commit a transaction on every replica."""
        operator = Operator(ottla_binary(), self.bootstrap)
        expect("the cluster version", operator.json("cluster status")["cluster_version"], migration.VERSION)
        self.expect_versions(migration.VERSION)
        operator.run("topic create later --partitions 1 --replication-factor 3 --config min.insync.replicas=3")
        operator.run("produce later --transactional-id later", "written\n")
        expect("new records", operator.run("consume later --read-committed --exit-at-end"), "written\n")

    def stop(self) -> None:
        for broker in self.brokers.values():
            broker.stop()
