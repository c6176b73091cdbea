"""The faults of the scenario `alerts`. Each lasts for its `with` block, and may give what is to be done meanwhile."""

from __future__ import annotations

import os
import shutil
import socket
import struct
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager

from confluent_kafka import Producer

from harness import programs
from harness.moves import ottla, reassign
from harness.proxy import Link
from harness.routes import Routes
from harness.table import eventually, expect
from harness.wire import CORRUPT_MESSAGE, INCREMENTAL_ALTER_CONFIGS, SET, Wire, batch_of, string

from .recover import recover, said
from .watched import CONNECTIONS, DISK_BYTES, LARGE_BATCH, PATIENCE_SECONDS, TOKEN, TOPIC, Watched, run_offline

sys.path.append(str(programs.TESTS / "compatibility/clients"))

from raw_transactions import RawProducer

Meanwhile = Callable[[], object] | None
Fault = Callable[[Watched], AbstractContextManager[Meanwhile]]
RESOURCE_BROKER, DELETE = 4, 1
LONG_BATCHES = 3000
SMALL_BATCH = batch_of([b"r"] * 2000, int(time.time() * 1000))


def name_of(fault: Fault) -> str:
    return fault.__name__.replace("_", "-")


@contextmanager
def killed(cluster: Watched, *numbers: int) -> Iterator[None]:
    for number in numbers:
        cluster.brokers[number].kill()
    yield
    with cluster.briefly():
        cluster.start(*numbers)


@contextmanager
def restarted(cluster: Watched, number: int = 1, heals: bool = True) -> Iterator[None]:
    """A clean restart, around what is done to the stopped broker."""
    with cluster.briefly(heals):
        cluster.brokers[number].stop()
        yield
        cluster.start(number)


@contextmanager
def kill(cluster: Watched) -> Iterator[Meanwhile]:
    with killed(cluster, 2):
        yield None


@contextmanager
def stop(cluster: Watched) -> Iterator[Meanwhile]:
    cluster.paused = cluster.brokers[3].admin
    cluster.brokers[3].pause()
    yield None
    with cluster.briefly():
        cluster.brokers[3].resume()


@contextmanager
def coordinator(cluster: Watched) -> Iterator[Meanwhile]:
    catch_up = ("group", "reset", "reader", "--topics", TOPIC, "--to", "end", "--apply")
    with cluster.briefly():
        cluster.run(*catch_up)
    with Routes(cluster.bootstrap) as routes:
        victim = routes.coordinator("reader")[0]
    other = cluster.others(victim)[0]
    with killed(cluster, victim):
        yield lambda: ottla(cluster, other, *catch_up)
        cluster.run("group", "delete", "reader", at=other)


@contextmanager
def strict_topic(cluster: Watched) -> Iterator[Meanwhile]:
    cluster.create("strict", 1, 3, min_insync_replicas="3")
    with killed(cluster, cluster.others(cluster.view("strict").parts[0].leader)[0]):
        # A write that comes before the leader misses that broker waits for it.
        cluster.wait_series(f'ottla_cluster_peer_reachable{{job="{cluster.job}"}} == 0', 2)
        yield lambda: cluster.offer("strict", SMALL_BATCH)


@contextmanager
def severed(cluster: Watched, links: list[Link]) -> Iterator[Meanwhile]:
    assert cluster.links is not None
    cluster.links.know({number: broker.pid for number, broker in cluster.brokers.items()})
    cluster.links.cut_off(links)
    yield None
    with cluster.briefly():
        cluster.links.cut_off([])


def cut(cluster: Watched) -> AbstractContextManager[Meanwhile]:
    return severed(cluster, [(1, 2), (1, 3), (2, 1), (3, 1)])


def cut_one_way(cluster: Watched) -> AbstractContextManager[Meanwhile]:
    return severed(cluster, [(2, 1), (2, 3)])


def cut_pair(cluster: Watched) -> AbstractContextManager[Meanwhile]:
    leader = cluster.view(TOPIC).leaders().get(0, 1)
    other = cluster.others(leader)[0]
    return severed(cluster, [(leader, other), (other, leader)])


@contextmanager
def majority(cluster: Watched) -> Iterator[Meanwhile]:
    with killed(cluster, 2, 3):
        yield None


@contextmanager
def kill_all(cluster: Watched) -> Iterator[Meanwhile]:
    with killed(cluster, *cluster.ids):
        yield None


@contextmanager
def majority_lost(cluster: Watched) -> Iterator[Meanwhile]:
    for number in (2, 3):
        cluster.brokers[number].kill()
        cluster.wipe(number)
    yield None
    with cluster.briefly():
        cluster.brokers[1].kill()
        said(recover(cluster, 1, "--lost", "2,3", "--apply"), 0, "Done.")
        cluster.start(1)
        cluster.start(2, 3)


@contextmanager
def only_replica(cluster: Watched) -> Iterator[Meanwhile]:
    cluster.create("single", 1, 1)
    settings = {"transactional.id": "payer", "transaction.timeout.ms": 600_000, "log_level": 0}
    producer = Producer({"bootstrap.servers": cluster.bootstrap, **settings})
    with cluster.briefly():
        producer.init_transactions(PATIENCE_SECONDS)
    producer.begin_transaction()
    producer.produce("single", b"paid")
    expect("records that are not acknowledged", producer.flush(PATIENCE_SECONDS), 0)
    with killed(cluster, cluster.view("single").parts[0].replicas[0]):
        producer.commit_transaction(PATIENCE_SECONDS)
        yield None


def make_long(cluster: Watched, topic: str, replicas: int) -> None:
    """Make a topic of many batches: a throttle holds for none of the last ones."""
    cluster.create(topic, 1, replicas)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "batch.num.messages": 1, "log_level": 0})
    with cluster.briefly():
        for _ in range(LONG_BATCHES):
            producer.produce(topic, bytes(2000))
        expect("records that are not acknowledged", producer.flush(PATIENCE_SECONDS), 0)


def throttle(cluster: Watched, number: int, rate: int | None) -> None:
    """Set or lift the limit of what a broker sends to new replicas."""
    change = struct.pack(">bh", DELETE, -1) if rate is None else struct.pack(">b", SET) + string(str(rate))
    resource = struct.pack(">ib", 1, RESOURCE_BROKER) + string(str(number))
    body = resource + struct.pack(">i", 1) + string("leader.replication.throttled.rate") + change + b"\0"
    with Wire(cluster.brokers[number].bootstrap) as wire:
        expect("the throttle", wire.request(INCREMENTAL_ALTER_CONFIGS, 0, body).take("iih")[2], 0)


@contextmanager
def lost_disk(cluster: Watched) -> Iterator[Meanwhile]:
    make_long(cluster, "rebuilt", 3)
    for number in (1, 2):
        throttle(cluster, number, 1)
    with restarted(cluster, 3, heals=False):
        cluster.wipe(3)
    yield None
    with cluster.briefly():
        for number in (1, 2):
            throttle(cluster, number, None)


def write_and_damage(cluster: Watched, number: int, topic: str) -> None:
    """Flip a bit in the first segment of a new topic, whose files are the largest of their broker."""
    cluster.create(topic, 1, cluster.count, segment_bytes=str(1 << 20))
    cluster.write(topic, times=6)
    cluster.wait_whole()
    with restarted(cluster, number):
        segment = max(cluster.brokers[number].data_dir.rglob("*.log"), key=lambda file: file.stat().st_size)
        content = bytearray(segment.read_bytes())
        content[len(LARGE_BATCH) // 2] ^= 1
        segment.write_bytes(content)


@contextmanager
def damage(cluster: Watched) -> Iterator[Meanwhile]:
    # The scrub finds it.
    write_and_damage(cluster, 3, "mended")
    yield None


@contextmanager
def damage_alone(cluster: Watched) -> Iterator[Meanwhile]:
    write_and_damage(cluster, 1, "damaged")
    with Wire(cluster.bootstrap) as wire:
        eventually("a read of the damage", lambda: wire.fetch("damaged", 0, 0)[0], CORRUPT_MESSAGE, PATIENCE_SECONDS)
    yield None
    with restarted(cluster):
        run_offline("repair", "--data-dir", str(cluster.brokers[1].data_dir), "--apply")


@contextmanager
def offline(cluster: Watched) -> Iterator[Meanwhile]:
    # Only the steady topic has such a partition.
    (directory,) = cluster.brokers[1].data_dir.glob("topics/*/5")
    aside = cluster.brokers[1].data_dir.with_name("aside")
    with restarted(cluster, heals=False):
        directory.rename(aside)
        directory.touch()
    yield None
    with restarted(cluster):
        directory.unlink()
        aside.rename(directory)


@contextmanager
def rolling(cluster: Watched) -> Iterator[Meanwhile]:
    for number in cluster.ids:
        with restarted(cluster, number):
            pass
        cluster.wait_seen()
    yield None


@contextmanager
def kill_and_back(cluster: Watched) -> Iterator[Meanwhile]:
    with cluster.briefly():
        cluster.brokers[2].kill()
        # Prometheus must see it down, or this would show nothing.
        cluster.wait_missed()
        cluster.start(2)
    yield None


@contextmanager
def grow_and_shrink(cluster: Watched) -> Iterator[Meanwhile]:
    with cluster.briefly():
        cluster.brokers[4] = cluster.make(4)
        cluster.start(4)
    with cluster.briefly():
        expect("the move", reassign(cluster.bootstrap, TOPIC, {0: [4, 1, 2], 1: [2, 3, 4]}), {0: 0, 1: 0})
    with cluster.briefly():
        cluster.run("cluster", "drain", "4", "--wait")
    with cluster.briefly():
        cluster.brokers[4].stop()
        cluster.run("cluster", "remove", "4")
    cluster.brokers.pop(4).remove()
    yield None


@contextmanager
def slow_move(cluster: Watched) -> Iterator[Meanwhile]:
    make_long(cluster, "moved", 2)
    replicas = cluster.view("moved").parts[0].replicas
    (target,) = set(cluster.ids) - set(replicas)
    for number in replicas:
        throttle(cluster, number, 1)
    expect("the move", reassign(cluster.bootstrap, "moved", {0: [replicas[0], target]}), {0: 0})
    yield None
    with cluster.briefly():
        for number in replicas:
            throttle(cluster, number, None)


@contextmanager
def filled(cluster: Watched, free_bytes: int) -> Iterator[None]:
    filler = cluster.brokers[1].data_dir.with_name("filler")
    with open(filler, "wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(filler).free - free_bytes)
    yield
    filler.unlink()


@contextmanager
def disk_low(cluster: Watched) -> Iterator[Meanwhile]:
    with filled(cluster, DISK_BYTES // 10):
        yield None


@contextmanager
def disk_full(cluster: Watched) -> Iterator[Meanwhile]:
    with filled(cluster, DISK_BYTES // 64):
        yield lambda: cluster.offer(TOPIC)


@contextmanager
def group_behind(cluster: Watched, group: str) -> Iterator[None]:
    cluster.create(group, 1, 1)
    cluster.write(group, SMALL_BATCH)
    cluster.run("group", "reset", group, "--topics", group, "--to", "start", "--apply")
    yield
    cluster.run("group", "delete", group)


@contextmanager
def stuck_group(cluster: Watched) -> Iterator[Meanwhile]:
    with group_behind(cluster, "stuck"):
        yield None


@contextmanager
def slow_group(cluster: Watched) -> Iterator[Meanwhile]:
    with group_behind(cluster, "slow"):
        yield lambda: cluster.run("group", "reset", "slow", "--shift", "1", "--apply")


@contextmanager
def hanging_transaction(cluster: Watched) -> Iterator[Meanwhile]:
    with restarted(cluster):
        cluster.brokers[1].configure(transactions_verify_partitions="false")
    with Wire(cluster.bootstrap) as wire:
        RawProducer(wire, "late", TOPIC).send("hangs", int(time.time() * 1000))
    yield None
    cluster.run("txn", "abort", "--hanging", TOPIC)


@contextmanager
def crash_loop(cluster: Watched) -> Iterator[Meanwhile]:
    def crash() -> None:
        with cluster.briefly():
            cluster.brokers[1].kill()
            cluster.start(1)
        cluster.wait_scraped()

    yield crash


@contextmanager
def emptied(cluster: Watched) -> Iterator[Meanwhile]:
    with restarted(cluster):
        cluster.wipe(1)
    yield None


@contextmanager
def connection_leak(cluster: Watched) -> Iterator[Meanwhile]:
    def connect() -> socket.socket:
        return socket.create_connection(("127.0.0.1", cluster.brokers[1].port))

    with ExitStack() as leaked:
        for _ in range(CONNECTIONS):
            leaked.enter_context(connect())
        yield lambda: connect().close()


@contextmanager
def old_certificate(cluster: Watched) -> Iterator[Meanwhile]:
    cluster.certify(days=3)
    yield None
    cluster.certify(days=365)


@contextmanager
def broken_secret(cluster: Watched) -> Iterator[Meanwhile]:
    cluster.token_file.write_text("")
    yield None
    cluster.token_file.write_text(TOKEN)


@contextmanager
def issuer_away(cluster: Watched) -> Iterator[Meanwhile]:
    # A port that is bound and does not listen refuses connections.
    with socket.socket() as issuer:
        issuer.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{issuer.getsockname()[1]}/keys"
        # A broker without the issuer's keys is unhealthy.
        with restarted(cluster, heals=False):
            cluster.brokers[1].configure(oauth_jwks=url, oauth_issuer="issuer", oauth_audience="ottla")
        yield None
        with restarted(cluster):
            cluster.brokers[1].configure(oauth_jwks="", oauth_issuer="", oauth_audience="")


PLAN: dict[str, tuple[int, tuple[Fault, ...]]] = {
    "kill": (3, (kill, stop, coordinator, strict_topic)),
    "cut": (3, (cut, cut_one_way, cut_pair, damage)),
    "majority": (3, (rolling, majority, kill_all, only_replica, majority_lost)),
    "moves": (3, (kill_and_back, grow_and_shrink, slow_move, lost_disk)),
    "disk": (1, (offline, disk_low, disk_full, damage_alone)),
    "clients": (1, (stuck_group, slow_group, hanging_transaction, connection_leak)),
    "care": (1, (old_certificate, broken_secret, issuer_away, emptied)),
    "loop": (1, (crash_loop,)),
}
"""For each cluster its number of brokers, and its faults in order."""
