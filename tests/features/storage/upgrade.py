"""A cluster under load keeps its prefix and its backup through a migration from the last release without leases."""

from __future__ import annotations

import shutil
from pathlib import Path

from harness import compacted, migration, releases, stores
from harness.archives import PATIENCE_SECONDS, Prefix, wait_owned
from harness.table import eventually, expect
from testbed import Testbed, back_up, create_tiered, ottla, storage_status
from workload import EVENTS, PARTITIONS, TABLE, Workload

RELEASE = "1dd9cb9"


class Upgrade:
    def __init__(self, testbed: Testbed) -> None:
        self.testbed, self.prefix = testbed, Prefix(testbed.s3, "upgrade")
        self.settings = testbed.s3.settings(self.prefix.name)
        self.cluster = testbed.cluster(40, self.settings)
        self.bootstrap, self.release = self.cluster.bootstrap, releases.binary(RELEASE)

    def start(self) -> None:
        for broker in self.cluster.brokers.values():
            broker.binary = self.release
        self.cluster.start()
        wait_owned(self.bootstrap, self.release)
        self.load = Workload(self.testbed, self.cluster)
        self.directory = self.prefix.directory(self.bootstrap, EVENTS)
        self.uploads_continue(self.release)

    def uploads_continue(self, binary: Path | None = None) -> None:
        end = self.load.end

        def lagging() -> list[int]:
            return [at for at in range(PARTITIONS) if self.prefix.archive(self.directory, at).end < end]

        eventually("partitions that upload nothing", lagging, [], PATIENCE_SECONDS)
        wait_owned(self.bootstrap, binary)

    def roll(self, binary: Path | None) -> None:
        for number, broker in self.cluster.brokers.items():
            # A killed broker replays its log, and a stopped one reads its checkpoints.
            broker.kill() if number == 2 else broker.stop()
            broker.binary = binary
            self.load.rejoin(number)
            self.uploads_continue()
        compacted.compact(self.bootstrap, TABLE)
        expect("the generation", self.prefix.generation(), 2)

    def migrate(self) -> None:
        for broker in self.cluster.brokers.values():
            broker.stop()
            broker.binary = None
            migration.accept(broker, "bucket")
        self.cluster.start()
        for broker in self.cluster.brokers.values():
            migration.accept(broker)
        eventually("the generation", self.prefix.generation, 2, PATIENCE_SECONDS)
        self.load.advance()
        self.uploads_continue()

    def latest_release_restores_the_backup(self) -> None:
        end = self.load.end
        back_up(self.bootstrap)
        ottla(self.bootstrap, "cluster", "verify", "--deep")
        broker = self.testbed.broker("drill", self.settings)
        broker.binary = releases.binary("latest")
        broker.start()
        ottla(broker.bootstrap, "cluster", "restore")
        self.load.check(broker.bootstrap, end)
        broker.stop()

    def back_to_the_latest_release(self) -> None:
        self.roll(releases.binary("latest"))

    def forward_again(self) -> None:
        self.roll(None)

    def deletions_are_not_delayed(self) -> None:
        expect("storage.keep_deleted", storage_status(self.bootstrap)["keep_deleted_ms"], None)
        create_tiered(self.bootstrap, "gone")
        directory = self.prefix.directory(self.bootstrap, "gone")
        compacted.write(self.bootstrap, "gone", [(b"key", b"value")])
        self.prefix.wait_uploaded(self.bootstrap, "gone")
        ottla(self.bootstrap, "topic", "delete", "gone")
        eventually("objects of a deleted topic", lambda: self.prefix.store.names(directory), [], PATIENCE_SECONDS)

    def restore(self) -> None:
        self.load.lose_all_disks()
        self.load.restore()

    def old_copy_is_fenced(self) -> None:
        """Uses a cluster of one broker, because copies of three would contact the originals."""
        prefix = Prefix(stores.Directory(self.testbed.home / "store"), "prefix")
        original, copy = (self.testbed.broker(it, prefix.store.settings(prefix.name)) for it in ("original", "copy"))
        original.binary = copy.binary = self.release
        original.start()
        wait_owned(original.bootstrap, self.release)
        for topic in (EVENTS, "other"):
            create_tiered(original.bootstrap, topic)
            compacted.write(original.bootstrap, topic, [(b"key", b"shared")])
        prefix.wait_uploaded(original.bootstrap, "other")
        original.stop()
        shutil.copytree(original.data_dir, copy.data_dir)

        original.binary = None
        migration.accept(original, "bucket")
        original.start()
        wait_owned(original.bootstrap)
        compacted.write(original.bootstrap, EVENTS, [(b"key", b"original")])
        back_up(original.bootstrap)
        original.stop()
        before = prefix.sizes()

        copy.start()
        compacted.write(copy.bootstrap, EVENTS, [(b"key", b"copy")])
        ottla(copy.bootstrap, "topic", "delete", "other")

        def is_overdue() -> bool:
            return storage_status(copy.bootstrap)["overdue_partitions"] > 0

        eventually("the copy's uploads are overdue", is_overdue, True, PATIENCE_SECONDS)
        expect("the copy owns the prefix", storage_status(copy.bootstrap)["is_owner"], False)
        copy.stop()
        expect("objects that the copy has changed", prefix.sizes().items() ^ before.items(), set())


def run(testbed: Testbed) -> None:
    it = Upgrade(testbed)
    testbed.steps(it.old_copy_is_fenced)
    rolls = (it.latest_release_restores_the_backup, it.back_to_the_latest_release, it.forward_again)
    testbed.steps(it.start, it.migrate, *rolls, it.deletions_are_not_delayed, it.restore)
