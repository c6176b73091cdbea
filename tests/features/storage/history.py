"""A tiered topic keeps every committed record under faults, with bounded local files and without orphans."""

from __future__ import annotations

import itertools
import math
import re
import time
from collections.abc import Callable
from functools import partial

from harness import moves, stores
from harness.archives import PATIENCE_SECONDS, Prefix, wait_owned
from harness.programs import Tool
from harness.routes import Routes
from harness.table import eventually, expect
from harness.wire import EARLIEST, LEADERLESS
from kafka_tools import tool
from ledger import Ledger
from testbed import MIB, Testbed, create_tiered, local_bytes, ottla

TOPIC, PARTITIONS = "history", 2
CORRUPT_MESSAGE = 2
Repair = Callable[[], object]


class History:
    def __init__(self, testbed: Testbed) -> None:
        self.home, self.store = testbed.home, testbed.s3
        self.proxy = testbed.stack.enter_context(stores.Proxy(self.store))
        self.prefix = Prefix(self.store, "history")
        # Objects that are kept for a restore would look like orphans.
        self.cluster = testbed.cluster(0, self.proxy.settings(self.prefix.name) | {"storage_keep_deleted": "0"})
        self.bootstrap = self.cluster.bootstrap
        self.faults = [self.kill_leader, self.refuse_requests, self.move_away, self.hang_and_kill, self.replace_broker]
        if gigabytes := testbed.options.gigabytes:
            self.local, self.segment, self.record = 256 * MIB // PARTITIONS, 32 * MIB, 128 << 10
            self.rounds = max(len(self.faults), math.ceil(gigabytes * 1e9 / (512 * MIB)))
            self.round_bytes = int(gigabytes * 1e9 / self.rounds)
        else:
            self.local, self.segment, self.record = MIB, MIB, 16 << 10
            self.rounds, self.round_bytes = len(self.faults), 5 * MIB

    def start(self) -> None:
        self.cluster.start()
        wait_owned(self.bootstrap)
        create_tiered(self.bootstrap, TOPIC, PARTITIONS, self.local, self.segment)
        self.directory = self.prefix.directory(self.bootstrap, TOPIC)
        self.ledger = Ledger(self.bootstrap, TOPIC, PARTITIONS, self.record)

    def leader(self) -> int:
        self.cluster.wait_led(TOPIC, PARTITIONS)
        with Routes(self.bootstrap) as routes:
            return int(routes.leader(TOPIC, 0).rpartition(":")[2]) - self.cluster.port

    def kill_leader(self, leader: int) -> Repair:
        self.cluster.brokers[leader].kill()
        return partial(self.cluster.start, leader)

    def replace_broker(self, leader: int) -> Repair:
        restart = self.kill_leader(leader)
        self.cluster.wipe(leader)
        return restart

    def move_away(self, leader: int) -> Repair:
        def move(replicas: list[int]) -> None:
            expect("the reassignment's error codes", moves.reassign(self.bootstrap, TOPIC, {0: replicas}), {0: 0})

        def move_back() -> None:
            moves.wait_moved(self.cluster, leader)
            move([leader, *self.cluster.others(leader)])
            moves.wait_moved(self.cluster, leader)

        move(self.cluster.others(leader))
        return move_back

    def refuse_requests(self, _leader: int) -> Repair:
        def failures() -> float:
            return sum(broker.metric("ottla_storage_request_failures") for broker in self.cluster.brokers.values())

        def heal() -> None:
            eventually("a request has failed", lambda: failures() > before, True, PATIENCE_SECONDS)
            self.proxy.heal()

        before = failures()
        self.proxy.refuse()
        return heal

    def hang_and_kill(self, leader: int) -> Repair:
        """The dead leader's uploads reach the store late, as orphans. It also restarts without the store."""

        def heal() -> None:
            self.cluster.brokers[leader].kill()
            self.ledger.transact()
            self.cluster.start(leader)
            self.proxy.heal()

        self.proxy.hang()
        return heal

    def excess_bytes(self) -> dict[int, int]:
        """The local size on each broker that is above the limit. Retention deletes only whole segments."""
        sizes = {number: local_bytes(broker, self.directory) for number, broker in self.cluster.brokers.items()}
        return {number: size for number, size in sizes.items() if size > PARTITIONS * (self.local + 3 * self.segment)}

    def suffer(self, fault: Callable[[int], Repair]) -> None:
        """Writes one round, and starts a fault in the middle of a transaction."""
        self.ledger.write(self.round_bytes // 2)
        leader, repairs = self.leader(), []
        self.ledger.transact(lambda: repairs.append(fault(leader)))
        self.ledger.write(self.round_bytes // 2)
        (repair,) = repairs
        repair()
        self.cluster.wait_caught_up(leader, TOPIC, PARTITIONS)
        eventually("local bytes by broker", self.excess_bytes, {}, PATIENCE_SECONDS)

    def write_under_faults(self) -> None:
        for number, fault in enumerate(itertools.islice(itertools.cycle(self.faults), self.rounds), 1):
            began = time.monotonic()
            self.suffer(fault)
            print(f"round {number} of {self.rounds}, {fault.__name__}: {time.monotonic() - began:.1f} s", flush=True)
        self.ledger.disconnect()
        self.prefix.wait_uploaded(self.bootstrap, TOPIC, PARTITIONS)

    def no_orphans(self) -> None:
        def defects() -> list[str]:
            ends = enumerate(self.ledger.ends(self.bootstrap, TOPIC))
            return [it for at, end in ends for it in self.prefix.archive(self.directory, at).defects(end)]

        eventually("defects of the bucket", defects, [], PATIENCE_SECONDS)

    def fetch(self, offset: int) -> tuple[int, bool]:
        """The error code of a fetch from the first partition, and whether it returned records."""
        with Routes(self.bootstrap) as routes:
            code, _, records = routes.to(routes.leader(TOPIC, 0)).fetch(TOPIC, 0, offset)
        return 0 if code in LEADERLESS else code, bool(records)

    def damaged_objects(self) -> None:
        """Must precede all reads, which would leave the intact objects in a cache."""
        spans = altered, truncated, missing = self.prefix.archive(self.directory, 0).records[:3]
        intact = {span.name: self.store.read(span.name) for span in spans}
        # This bit is in a batch's header, outside the batch's own CRC.
        self.store.flip(altered.name, 7)
        self.store.write(truncated.name, intact[truncated.name][:50])
        self.store.remove(missing.name)

        def error_at(offset: int) -> int:
            code, has_records = self.fetch(offset)
            expect(f"records from the damaged object at offset {offset}", has_records, False)
            return code

        for span in spans:
            eventually(f"the error for {span.name}", partial(error_at, span.first), CORRUPT_MESSAGE, PATIENCE_SECONDS)
        for name, content in intact.items():
            self.store.write(name, content)
        for span in spans:
            eventually(f"a fetch of {span.name}", partial(self.fetch, span.first), (0, True), PATIENCE_SECONDS)

    def read_by_librdkafka(self) -> None:
        self.ledger.check()

    def read_by_java(self) -> None:
        self.ledger.check_with_java(self.home)

    def kafka_tools(self) -> None:
        def offsets(which: str) -> list[int]:
            output = tool(self.bootstrap, Tool.GET_OFFSETS, "--topic", TOPIC, "--time", which)
            return [int(offset) for _, offset in sorted(re.findall(rf"^{TOPIC}:(\d+):(\d+)$", output, re.MULTILINE))]

        ends = self.ledger.ends(self.bootstrap, TOPIC)
        expect("latest-tiered", offsets("latest-tiered"), [end - 1 for end in ends])
        local = offsets("earliest-local")
        is_inside = [0 < first <= end for first, end in zip(local, ends, strict=True)]
        expect(f"earliest-local {local} is inside the log", is_inside, [True] * PARTITIONS)
        with Routes(self.bootstrap) as routes:
            expect("earliest", [routes.offset(TOPIC, at, EARLIEST) for at in range(PARTITIONS)], [0] * PARTITIONS)

        configs = partial(tool, self.bootstrap, Tool.CONFIGS, "--entity-type", "topics", "--entity-name", TOPIC)
        configs("--alter", "--add-config", "local.retention.ms=3600000")
        wanted = ["remote.storage.enable=true", f"local.retention.bytes={self.local}", "local.retention.ms=3600000"]
        eventually("missing configs", lambda: set(wanted) - set(configs("--describe").split()), set(), PATIENCE_SECONDS)

    def deletion(self) -> None:
        ottla(self.bootstrap, "topic", "delete", TOPIC)
        eventually("objects of the deleted topic", lambda: self.store.names(self.directory), [], PATIENCE_SECONDS)


def run(testbed: Testbed) -> None:
    it = History(testbed)
    reads = (it.damaged_objects, it.read_by_librdkafka, it.read_by_java, it.kafka_tools)
    testbed.steps(it.start, it.write_under_faults, it.no_orphans, *reads, it.deletion)
