"""Real clients read another tenant's view.

A reader is started as `PROGRAM BOOTSTRAP USER PASSWORD`, and takes jobs as lines: `TOPIC MODE GROUP ISOLATION ENDS`.
It prints `PARTITION OFFSET TIMESTAMP KEY VALUE HEADERS` for each record until its position in each partition is at its
end. Then it commits its position if it is in a group, and prints `done`.
"""

from __future__ import annotations

import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from harness.table import expect
from harness.wire import CODECS, batches

from .installation import READERS
from .testbed import PATIENCE_SECONDS, Record, Testbed, User, Writer, expect_same, in_eu

ALL_MODES = ("assign", "classic", "consumer")
MODES = {"java": ALL_MODES, "librdkafka": ALL_MODES, "franz-go": ALL_MODES, "kafka-python": ("assign", "classic")}
BOTH = (0, 1)
MIXED = ("us", "eu", "eu", "us", "europe", "eu", "us") * 5
MILLION = 1_000_000


@dataclass
class Reader:
    user: User
    process: subprocess.Popen[str]

    def check(
        self, view: str, mode: str, ends: list[int], wanted: list[Record], isolation: str = "read_committed"
    ) -> None:
        """Reads to the ends. A member continues from where its group was."""
        group, what = f"{view}-{mode}", f"{view} with {mode} and {isolation}"
        print(view, mode, group, isolation, ",".join(map(str, ends)), file=self.process.stdin, flush=True)
        patience, lines = threading.Timer(PATIENCE_SECONDS, self.process.kill), []
        patience.start()
        try:
            while (line := self.process.stdout.readline()) != "done\n":
                if not line:
                    raise AssertionError(f"{what}: the reader failed or was stuck after {lines[-1:]}")
                lines.append(line.strip())
        finally:
            patience.cancel()

        lines.sort(key=lambda it: it.split()[0])
        text = "{0.partition} {0.offset} {0.timestamp} {1} {2} region={0.region}"
        expect_same(what, lines, [text.format(it, it.key.decode(), it.value.decode()) for it in wanted])
        if mode != "assign":
            with self.user.routes() as routes:
                committed = routes.to(routes.coordinator(group)[1]).committed(group, view, len(ends))
            expect(f"the committed offsets of {what}", committed, ends)


@contextmanager
def reader(client: str, user: User) -> Iterator[Reader]:
    command = [*READERS[client](), user.bootstrap, user.login.user, user.login.password]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Reader(user, process)
        finally:
            process.kill()


def transactional(user: User, name: str) -> Writer:
    writer = Writer(user, "orders", transactional_id=name, transaction_timeout_ms=900_000, compression_type="lz4")
    writer.producer.init_transactions(PATIENCE_SECONDS)
    return writer


def begin(writer: Writer, *batch_regions: tuple[str, ...]) -> list[Record]:
    writer.producer.begin_transaction()
    return [record for regions in batch_regions for record in writer.write(regions, BOTH)]


def transactions(testbed: Testbed, client: str) -> None:
    """Every codec, with committed, aborted and open transactions."""
    shop, acme = testbed.tenant("shop"), testbed.tenant("acme")
    shop.create_topic("orders", 2)
    shop.share("orders", acme, "eu")
    committed, aborted = [], []
    for codec in CODECS:
        plain = Writer(shop, "orders", compression_type=codec)
        for regions in MIXED, ("eu",) * 9, ("us",) * 9:
            committed += plain.write(regions, BOTH)
    _, _, stored = shop.at_leader("orders", lambda wire: wire.fetch("orders", 0, 0))
    expect("the source's codecs", {it.codec for it in batches(stored)}, set(CODECS))

    # A reader that misses a marker would take one producer's next transaction for the previous one.
    first, second = transactional(shop, "first"), transactional(shop, "second")
    for regions in MIXED, ("us",), ("eu",):
        aborted += begin(first, ("us",), regions)
        committed += begin(second, MIXED)
        first.producer.abort_transaction(PATIENCE_SECONDS)
        committed += begin(first, regions, MIXED)
        second.producer.commit_transaction(PATIENCE_SECONDS)
        first.producer.commit_transaction(PATIENCE_SECONDS)
    committed += plain.write(MIXED, BOTH)
    later = begin(first, ("us",), MIXED)
    stable = [min(it.offset for it in later if it.partition == partition) for partition in BOTH]
    aborted += begin(second, MIXED)
    second.producer.abort_transaction(PATIENCE_SECONDS)
    # The second producer's next transaction waits for its marker, so that the ends below are final.
    later += begin(second, MIXED)
    later += plain.write(MIXED, BOTH)
    ends = [max(it.offset for it in later if it.partition == partition) + 1 for partition in BOTH]

    with reader(client, acme) as it:
        for mode in MODES[client]:
            it.check("eu", mode, stable, in_eu(committed))
        it.check("eu", "assign", ends, in_eu(committed + aborted + later), "read_uncommitted")
        for writer in first, second:
            writer.producer.commit_transaction(PATIENCE_SECONDS)
        for mode in MODES[client]:
            wanted = in_eu(committed + later if mode == "assign" else later)
            it.check("eu", mode, [end + 2 for end in ends], wanted)


def sparse_source(testbed: Testbed) -> tuple[User, list[Record], int]:
    """Twice writes matches and a million other records. Returns the owner, the matches and the end."""
    shop = testbed.tenant("shop")
    shop.create_topic("orders")
    writer, records = Writer(shop, "orders", enable_idempotence=False), []
    for _ in range(2):
        records += writer.write(MIXED)
        others = writer.write(("us",) * 10_000, values=[b"x"] * 10_000)
        shop.repeat_batch("orders", others[len(others) // 2].offset, MILLION - len(others))
    return shop, in_eu(records), shop.end("orders")


def million(testbed: Testbed, client: str) -> None:
    (shop, wanted, end), acme = testbed.once(sparse_source), testbed.tenant("acme")
    shop.share("orders", acme, "eu")
    with reader(client, acme) as it:
        for mode in MODES[client]:
            it.check("eu", mode, [end], wanted, "read_uncommitted" if mode == "assign" else "read_committed")
