"""Three brokers under load keep their prefix through routine operations, and come back from it with every record."""

from __future__ import annotations

from harness import compacted
from harness.archives import FAST, Prefix, wait_owned
from harness.table import expect
from ledger import Ledger
from testbed import MIB, Testbed, back_up, create_tiered, erase, ottla, storage_status
from workload import TABLE, Workload

ORDERS, PARTITIONS = "orders", 2


class Lifecycle:
    def __init__(self, testbed: Testbed) -> None:
        self.testbed, self.prefix = testbed, Prefix(testbed.s3, "lifecycle")
        # Short intervals would hide what `ottla cluster backup` leaves out.
        self.settings = testbed.s3.settings(self.prefix.name) | dict.fromkeys(FAST, "600")
        self.cluster = testbed.cluster(30, self.settings)
        self.bootstrap = self.cluster.bootstrap

    def start(self) -> None:
        self.cluster.start()
        wait_owned(self.bootstrap)
        self.load = Workload(self.testbed, self.cluster)
        create_tiered(self.bootstrap, ORDERS, PARTITIONS)
        self.orders = Ledger(self.bootstrap, ORDERS, PARTITIONS)
        self.orders.write(3 * MIB)
        self.orders.disconnect()

    def drill_under_load(self) -> None:
        end = self.load.end
        back_up(self.bootstrap)
        broker = self.testbed.broker("drill", self.settings)
        broker.start()
        ottla(broker.bootstrap, "cluster", "restore")
        self.load.check(broker.bootstrap, end)
        self.orders.check(broker.bootstrap)
        broker.stop()

    def deleted_topic_returns(self) -> None:
        ottla(self.bootstrap, "topic", "delete", ORDERS)
        back_up(self.bootstrap)
        ottla(self.bootstrap, "cluster", "restore", "--topic", ORDERS, "--deleted")
        self.orders.check()

    def rejoin(self, number: int) -> None:
        self.load.rejoin(number)
        back_up(self.bootstrap)
        bootstrap = self.cluster.brokers[number].bootstrap
        wait_owned(bootstrap)
        expect("ownership and generation", (storage_status(bootstrap)["is_owner"], self.prefix.generation()), (True, 1))

    def replace_broker(self) -> None:
        self.cluster.brokers[1].kill()
        self.cluster.wipe(1)
        self.rejoin(1)

    def rolling_restart(self) -> None:
        for number, broker in self.cluster.brokers.items():
            broker.stop()
            self.rejoin(number)

    def erase_under_load(self) -> None:
        """Whatever this deletes wrongly is missing in the restore."""
        compacted.compact(self.bootstrap, TABLE)
        expect("unknown objects", erase(self.bootstrap, "--unknown"), 0)
        erase(self.bootstrap, "--deleted")
        self.load.advance()

    def restore(self) -> None:
        self.load.lose_all_disks()
        self.load.restore()
        self.orders.check()


def run(testbed: Testbed) -> None:
    it = Lifecycle(testbed)
    operations = (it.deleted_topic_returns, it.replace_broker, it.rolling_restart, it.erase_under_load)
    testbed.steps(it.start, it.drill_under_load, *operations, it.restore)
