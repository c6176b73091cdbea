"""A replica that has only a Raft snapshot becomes leader by an unclean recovery, and fills its manifest from the store.

Two things make the gap in its manifest certain. Uploads are disabled until all records are written, so every `Uploaded`
entry follows the last record in the log. And the replica is behind a proxy that forwards no records, so it receives
the snapshot but none of those entries.
"""

from __future__ import annotations

import contextlib
import socket
import subprocess
import threading
from functools import partial
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer
from harness import stores
from harness.archives import PATIENCE_SECONDS, Archive, Prefix, wait_owned
from harness.brokers import ottla_binary
from harness.routes import Routes
from harness.table import eventually, expect
from harness.wire import EARLIEST, LATEST
from ledger import QUICK, Ledger
from testbed import MIB, Testbed, ottla, ottla_json, wait_reported

TOPIC = "recovered"
SURVIVOR, LOST = 3, (1, 2)
WRITTEN_BYTES = 5 * MIB
MARKER = b"a-record-of-the-recovery-scenario"


class RecordFilter:
    """A TCP proxy that closes a connection instead of forwarding `MARKER` to the target port."""

    def __init__(self, target: int) -> None:
        self.target = target
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", self.target)) as server:
            responses = threading.Thread(target=self.forward, args=(server, client), daemon=True)
            responses.start()
            self.forward(client, server)
            responses.join()

    @staticmethod
    def forward(source: socket.socket, sink: socket.socket) -> None:
        recent = b""
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while piece := source.recv(1 << 16):
                recent = recent[-len(MARKER) :] + piece
                if MARKER in recent:
                    break
                sink.sendall(piece)

        for end in (source, sink):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


class MarkedLedger(Ledger):
    """Writes records that contain `MARKER`. It uses no transactions, whose coordinator would also lose data."""

    def connect(self, bootstrap: str) -> None:
        options = {"bootstrap.servers": bootstrap, "enable.idempotence": True, "batch.size": 128 << 10}
        self.bootstrap, self.producer = bootstrap, Producer(options | QUICK)

    def write(self, size: int) -> None:
        (entries,), count = self.committed, size // self.record_bytes
        before = len(entries)

        def note(sequence: int, error: KafkaError | None, _message: Message) -> None:
            if error is None:
                # Without transaction markers, the offsets are consecutive.
                entries.append((sequence, len(entries)))

        for _ in range(count):
            sequence = next(self.sequences)
            # The header of an HTTP/2 frame can split one of the two markers.
            self.producer.produce(self.topic, self.value(sequence), 2 * MARKER, on_delivery=partial(note, sequence))
        expect("unsent records", self.producer.flush(PATIENCE_SECONDS), 0)
        expect("acknowledged records", len(entries) - before, count)


class Recovery:
    def __init__(self, testbed: Testbed) -> None:
        self.store = stores.Directory(testbed.home / "store")
        self.prefix = Prefix(self.store, "recovery")
        self.cluster = testbed.cluster(20, self.store.settings(self.prefix.name))
        self.survivor = self.cluster.brokers[SURVIVOR]

        address = self.survivor.settings["cluster_listen"]
        proxy = RecordFilter(int(address.rpartition(":")[2]))
        testbed.stack.callback(proxy.close)
        self.survivor.configure(cluster_advertise=proxy.address)
        for broker in self.cluster.brokers.values():
            broker.configure(cluster_seeds=self.cluster.seeds().replace(address, proxy.address))

    def segments(self) -> list[int]:
        """The first offsets of the survivor's segments, whose names are `{Raft index}-{offset}-{generation}.log`."""
        home = self.survivor.data_dir / "topics" / Path(self.directory).name / "0"
        return sorted(int(path.name.split("-")[1]) for path in home.glob("*.log"))

    def archive(self) -> Archive:
        return self.prefix.archive(self.directory, 0)

    def enable_uploads(self, bootstrap: str) -> None:
        configs = ("--set", "remote.log.copy.disable=false", "--set", f"local.retention.bytes={MIB}")
        ottla(bootstrap, "topic", "alter", TOPIC, *configs)

    def start(self) -> None:
        self.cluster.start()
        wait_owned(self.cluster.bootstrap)
        configs = {"remote_storage_enable": "true", "remote_log_copy_disable": "true", "segment_bytes": str(MIB)}
        with Routes(self.cluster.bootstrap, PATIENCE_SECONDS) as routes:
            routes.create_topic(TOPIC, 1, 3, **configs)
        self.directory = self.prefix.directory(self.cluster.bootstrap, TOPIC)
        eventually("the archive has begun", lambda: bool(self.archive().heads), True, PATIENCE_SECONDS)
        eventually("the survivor's segments", self.segments, [0], PATIENCE_SECONDS)

    def write_without_the_survivor(self) -> None:
        self.survivor.stop()
        bootstrap = ",".join(self.cluster.brokers[number].bootstrap for number in LOST)
        self.ledger = MarkedLedger(bootstrap, TOPIC)
        self.ledger.write(WRITTEN_BYTES)
        self.ledger.disconnect()
        expect("objects before uploads are enabled", self.archive().records, [])

        self.enable_uploads(bootstrap)
        self.prefix.wait_uploaded(bootstrap, TOPIC)

    def install_snapshot(self) -> None:
        """The leader fails to send records until local retention has purged them, and then sends the snapshot."""
        self.survivor.start()
        eventually("segments that the snapshot has not replaced", self.segments, [], PATIENCE_SECONDS)
        for number in LOST:
            self.cluster.brokers[number].kill()
        self.survivor.stop()

    def recover_without_heads(self) -> None:
        """Proves that the gap exists: without a head to fill it from, the new leader reports it."""
        self.heads = {name: self.store.read(name) for name in self.archive().heads}
        for name in self.heads:
            self.store.remove(name)

        command = [str(ottla_binary()), "cluster", "unsafe-recover", "--data-dir", str(self.survivor.data_dir)]
        command += ["--lost", ",".join(map(str, LOST)), "--apply"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
        expect(f"the exit code after {done.stdout}{done.stderr}", done.returncode, 0)

        self.survivor.start()
        (end,), (entries,) = self.ledger.ends(self.survivor.bootstrap, TOPIC), self.ledger.committed
        expect(f"the snapshot at offset {end} is inside the old log", 0 < end < len(entries), True)
        del entries[end:]
        wait_reported(self.survivor.bootstrap, f"the records below offset {end} are neither local nor listed")

    def expect_offsets(self) -> None:
        with Routes(self.survivor.bootstrap) as routes:
            offsets = [routes.offset(TOPIC, 0, which) for which in (EARLIEST, LATEST)]
        expect("the log start and end offsets", offsets, [0, len(self.ledger.committed[0])])

    def read_from_the_store(self) -> None:
        for name, content in self.heads.items():
            self.store.write(name, content)

        # The leader compares the head with its log only once the gap is filled.
        wait_reported(self.survivor.bootstrap, "that this log has lost, so uploads are paused")
        self.expect_offsets()
        self.ledger.check(self.survivor.bootstrap)

    def write_and_upload(self) -> None:
        """The new records reuse offsets for which the old objects have other records."""
        bootstrap = self.survivor.bootstrap
        self.ledger.connect(bootstrap)
        self.ledger.write(WRITTEN_BYTES)
        self.ledger.disconnect()

        # The survivor's metadata may predate the change.
        self.enable_uploads(bootstrap)
        report = ottla_json(bootstrap, "cluster", "restore", "--take-over")
        expect("the recovered cluster owns the prefix", report["is_owner"], True)
        self.prefix.wait_uploaded(bootstrap, TOPIC)

        lost_end = WRITTEN_BYTES // self.ledger.record_bytes

        def reused_segments() -> list[int]:
            return [first for first in self.segments() if first < lost_end]

        eventually("local segments with reused offsets", reused_segments, [], PATIENCE_SECONDS)
        self.expect_offsets()
        self.ledger.check()


def run(testbed: Testbed) -> None:
    it = Recovery(testbed)
    setup = (it.start, it.write_without_the_survivor, it.install_snapshot)
    testbed.steps(*setup, it.recover_without_heads, it.read_from_the_store, it.write_and_upload)
