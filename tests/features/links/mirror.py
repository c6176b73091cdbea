"""Mirrors every kind of topic under load and through failures, compares the clusters, and promotes."""

from __future__ import annotations

from contextlib import closing
from itertools import pairwise
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition
from harness.routes import Routes
from harness.table import expect
from harness.wire import CODECS, EARLIEST, Batch, Wire

from .clusters import PARTITIONS, SECONDS, Clusters, Endpoint, guide, properties
from .load import COMPACTED, PLAIN, ROUND_SECONDS, TOPICS, TRANSACTIONAL, Load
from .records import Record, begin_transaction, expect_same, read, write_one

MIRRORS = (*TOPICS, "grown", "added")
BILLING = {"group.id": "billing", "enable.auto.commit": False, "auto.offset.reset": "error"}
FINAL_OFFSETS = [21, 22, 23]


def batches(cluster: Endpoint, topic: str) -> list[Batch]:
    """The batches of the first partition."""
    with Routes(cluster.plaintext, SECONDS) as routes:
        return list(routes.to(routes.leader(topic, 0)).stored(topic, 0))


def wait_for_writes(clusters: Clusters, load: Load) -> None:
    earlier = dict(load.rounds)
    clusters.until("the producers make progress", lambda: load.rounds_since(earlier) >= 5)


def commit(cluster: Endpoint, offsets: list[int]) -> None:
    positions = [TopicPartition("plain-none", *it, metadata="note", leader_epoch=0) for it in enumerate(offsets)]
    with closing(Consumer(cluster.librdkafka() | BILLING)) as consumer:
        results = consumer.commit(offsets=positions, asynchronous=False)
    expect("commit errors", [it.error for it in results], [None] * PARTITIONS)


def start_load(clusters: Clusters, round_seconds: float = ROUND_SECONDS) -> Load:
    clusters.create_topics(*PLAIN, *TRANSACTIONAL, "trimmed")
    clusters.create_topics("append-time", options="--config message.timestamp.type=LogAppendTime")
    eager = "--config cleanup.policy=compact --config segment.ms=2000 --config min.cleanable.dirty.ratio=0.01"
    clusters.create_topics(*COMPACTED, options=eager)
    load = Load(clusters.source, round_seconds)
    clusters.stack.callback(load.stop)
    wait_for_writes(clusters, load)
    return load


def fill_source(clusters: Clusters) -> Load:
    clusters.create_topics("grown", "test-excluded")
    clusters.on_kafka("ottla acl allow --principal former --operation Read --topic orders")
    load = start_load(clusters)

    def has_gaps(topic: str) -> bool:
        return any(a.next_offset < b.base_offset for a, b in pairwise(batches(clusters.source, topic)))

    clusters.until("Kafka has compacted", lambda: all(map(has_gaps, COMPACTED)))
    # This offset is inside a batch.
    clusters.on_kafka("ottla topic trim trimmed --before 13")
    commit(clusters.source, [1, 2, 3])
    return load


def check_read_only(clusters: Clusters) -> None:
    expect("a write by the link's user", write_one(clusters.source, "grown", "link"), "TOPIC_AUTHORIZATION_FAILED")
    expect("a write to a mirror", write_one(clusters.target, "grown"), "POLICY_VIOLATION")
    refusals = {
        "echo refused | ottla produce grown": "read-only mirror of cluster link old",
        "ottla topic add-partitions grown --add 1": "read-only mirror of cluster link old",
        "ottla topic trim orders --before 5": "POLICY_VIOLATION",
        "ottla link delete old": "still has mirrors",
        "ottla link pause old --profile shop.properties": "AUTHORIZATION_FAILED",
    }
    (clusters.home / "shop.properties").write_text(properties(clusters.target.java()))
    for command, reason in refusals.items():
        output = clusters.sh(f"{command} 2>&1", 1)
        assert reason in output, f"{command}: {output}"
    expect("the mirror's end offsets", clusters.target.offsets("grown"), [0] * PARTITIONS)


def change_source(clusters: Clusters) -> None:
    assert "User:former" in clusters.sh("ottla acl list")
    clusters.create_topics("added")
    clusters.on_kafka("""
        ottla topic add-partitions grown --add 1
        ottla topic alter orders --set retention.ms=123456789
        ottla topic trim trimmed --before 29
        ottla acl delete --principal former
        ottla acl deny --principal shop --operation Write --topic added
    """)
    commit(clusters.source, [11, 12, 13])
    clusters.until("the mirror's partitions", lambda: len(clusters.target.offsets("grown")), PARTITIONS + 1)
    expect("a write to the new partition", write_one(clusters.source, "grown", partition=PARTITIONS), 0)
    expect("a write to the new topic", write_one(clusters.source, "added", "admin"), 0)
    # A killed Kafka broker forgets a DeleteRecords that it has not checkpointed, and then differs from the mirror.
    files = [Path(it) / "log-start-offset-checkpoint" for it in clusters.kafka.state["data"]]
    clusters.until("Kafka's checkpoints", lambda: {it.read_text().count(" 29\n") for it in files}, {PARTITIONS})
    clusters.wait_mirroring(*MIRRORS)


def kill_ottla_broker(clusters: Clusters, load: Load) -> None:
    victim = clusters.ottla_controller()
    clusters.ottla.brokers[victim].kill()
    wait_for_writes(clusters, load)
    clusters.wait_mirroring(*MIRRORS)
    clusters.ottla.start(victim)
    clusters.ottla.wait_caught_up(victim, "orders", PARTITIONS)


def kill_kafka_broker(clusters: Clusters, load: Load) -> None:
    clusters.kafka.run("kill", "1")
    wait_for_writes(clusters, load)
    clusters.wait_mirroring(*MIRRORS)
    clusters.kafka.start()


def rotate_password(clusters: Clusters, load: Load) -> None:
    """Kills all of Kafka, which also ends the sessions that have authenticated with the old password."""
    clusters.on_kafka("echo rotated-secret > link.password; ottla user set link --new-password-file link.password")
    clusters.kafka.kill()
    clusters.until("the state without a source", lambda: clusters.status()["progress"]["state"], "waiting")
    expect_refusal(clusters, "--all", "the source is unavailable")
    assert read(clusters.target, "orders")["orders"]

    clusters.kafka.start()
    clusters.until("the state with the old password", lambda: clusters.status()["progress"]["state"], "failed")
    report = clusters.sh("ottla link describe old", 1)
    assert "check the link's profile" in report and "link-secret" not in report, report
    clusters.sh("sed -i s/link-secret/rotated-secret/ links/old.properties")
    wait_for_writes(clusters, load)
    clusters.wait_mirroring(*MIRRORS)


def acls(listing: str) -> list[list[str]]:
    return sorted(line.split() for line in listing.splitlines())


def check_synced(clusters: Clusters) -> None:
    target = clusters.target
    with Wire(target.plaintext) as wire:
        clusters.until("the changed config", lambda: wire.topic_config("orders", "retention.ms"), "123456789")
    clusters.until("ACLs", lambda: acls(clusters.sh("ottla acl list")), acls(clusters.on_kafka("ottla acl list")))
    clusters.until("log start offsets", lambda: target.offsets("trimmed", EARLIEST), [29] * PARTITIONS)
    clusters.until("group offsets", lambda: target.committed("billing", "plain-none"), [11, 12, 13])


def expect_refusal(clusters: Clusters, selection: str, reason: str) -> None:
    blockers = clusters.json(f"ottla link promote old {selection} --apply --wait 1", 1)["blockers"]
    assert any(reason in it for it in blockers), blockers


def check_refusals(clusters: Clusters, load: Load) -> None:
    def wait_refused(topic: str, reason: str) -> None:
        clusters.until(reason, lambda: reason in clusters.sh(f"ottla link promote old --topics {topic}", None))

    wait_refused("plain-gzip", "stop its producers")
    load.stop()

    producer = begin_transaction(clusters.source, "orders", ["never committed"])
    wait_refused("orders", "a transaction is open")
    expect_refusal(clusters, "--topics orders", "a transaction is open")
    producer.abort_transaction(SECONDS)

    with closing(Consumer(clusters.source.librdkafka() | BILLING)) as member:
        member.subscribe(["plain-none"])
        clusters.until("the member reads", lambda: member.poll(0.1) is not None)
        expect_refusal(clusters, "--all", "group billing has members")
    clusters.wait_mirroring(*MIRRORS)


def latest(records: list[Record]) -> list[Record]:
    return sorted({(it.partition, it.key): it for it in records}.values())


def compare(clusters: Clusters, load: Load, topics: tuple[str, ...] = MIRRORS) -> str:
    sides = (clusters.source, clusters.target)
    source, mirror = (read(side, *topics) for side in sides)
    for topic in topics:
        view = latest if topic in COMPACTED else list
        assert source[topic], f"{topic} is empty"
        expect_same(f"records of {topic}", view(mirror[topic]), view(source[topic]))
        expect(f"end offsets of {topic}", clusters.target.offsets(topic), clusters.source.offsets(topic))
    for topic, acknowledged in load.acknowledged.items():
        expect_same(f"acknowledged values of {topic}", sorted(it.value for it in mirror[topic]), sorted(acknowledged))

    all_source, all_mirror = (read(side, *TRANSACTIONAL, isolation="read_uncommitted") for side in sides)
    for topic in TRANSACTIONAL:
        expect_same(f"uncommitted records of {topic}", all_mirror[topic], all_source[topic])
    aborted = sum(len(all_mirror[topic]) - len(mirror[topic]) for topic in TRANSACTIONAL)
    assert aborted > 0

    for codec, topic in zip(CODECS, PLAIN, strict=True):
        original, copy = (batches(side, topic) for side in sides)
        assert codec in {it.codec for it in copy}, f"no batch of {topic} has its codec"
        # Bytes 12 to 15 are the leader epoch.
        expect_same(f"batches of {topic}", *([it.raw[:12] + it.raw[16:] for it in side] for side in (copy, original)))
    return f"{sum(map(len, mirror.values()))} committed and {aborted} aborted records"


def check_promoted(clusters: Clusters) -> None:
    source, target = clusters.source, clusters.target
    expect("a fenced write", write_one(source, "orders"), "TOPIC_AUTHORIZATION_FAILED")
    expect("a write that a copied ACL denies", write_one(target, "added"), "TOPIC_AUTHORIZATION_FAILED")
    for topic in ("orders", "trimmed", *COMPACTED):
        expect(f"the first new offset of {topic}", write_one(target, topic), source.offsets(topic)[0])

    first: dict[int, int] = {}
    with closing(Consumer(target.librdkafka() | BILLING)) as member:

        def count_read_partitions() -> int:
            for message in member.consume(10_000, 0.1):
                assert not message.error(), message.error()
                first.setdefault(message.partition(), message.offset())
            return len(first)

        member.subscribe(["plain-none"])
        clusters.until("partitions that the group reads", count_read_partitions, PARTITIONS)
        (synced,) = member.committed([TopicPartition("plain-none", 0)], SECONDS)
    expect("where the group resumes", first, dict(enumerate(FINAL_OFFSETS)))
    expect("the synced metadata and epoch", (synced.metadata, synced.leader_epoch), ("note", None))


def check_forgotten_producer(clusters: Clusters) -> None:
    def late_offsets() -> dict[str, int]:
        return {it["topic"]: it["late_offsets"] for it in clusters.status()["mirrors"] if it["late_offsets"]}

    expect("late offsets", late_offsets(), {})
    ends = clusters.target.offsets("payments")
    expect("a super user's write", write_one(clusters.source, "payments", "admin"), ends[0])
    clusters.until("late offsets", late_offsets, {"payments": 1})
    assert "1 offset at the source after the promotion" in clusters.sh("ottla link describe old", 1)
    broker = clusters.ottla.brokers[1]
    clusters.until("the metric", lambda: broker.metric("ottla_link_source_writes_after_promotion"), 1)
    expect("differences", {it for it in clusters.verify(1).items() if it[1] != "equal"}, {("payments", "different")})
    expect("the promoted topic's end offsets", clusters.target.offsets("payments"), ends)


def run(clusters: Clusters) -> None:
    load = fill_source(clusters)
    clusters.create_link()
    clusters.wait_mirroring(*TOPICS, "grown")
    check_read_only(clusters)
    clusters.passed("the mirrors catch up, and refuse writes")
    change_source(clusters)
    clusters.passed("new topics and partitions follow")

    kill_ottla_broker(clusters, load)
    clusters.passed("mirroring continues without one of Ottla's brokers")
    if len(clusters.kafka_ids) > 1:
        kill_kafka_broker(clusters, load)
        clusters.passed("mirroring continues without one of Kafka's brokers")
    rotate_password(clusters, load)
    clusters.passed("the link reports a killed source and an outdated password, and recovers")
    check_synced(clusters)
    expect("verify under load", clusters.verify(), dict.fromkeys(MIRRORS, "equal"))
    clusters.passed("configs, ACLs, log start offsets and group offsets follow, and verify passes under load")

    check_refusals(clusters, load)
    clusters.passed("producers, open transactions and group members block the promotion")
    commit(clusters.source, FINAL_OFFSETS)
    clusters.promote()
    clusters.passed(f"after the promotion, librdkafka reads the same {compare(clusters, load)} in both clusters")
    check_promoted(clusters)
    clusters.passed("Kafka is fenced, and producers and the group continue on Ottla at the same offsets")
    check_forgotten_producer(clusters)
    clusters.passed("a forgotten producer is reported")

    clusters.sh(f"ottla link delete old\n{guide('Promote')[1]}")
    clusters.until("a write without the fence", lambda: isinstance(write_one(clusters.source, "orders"), int))
    expect("files with the link's password", clusters.sh("grep -rlsE '(link|rotated)-secret' data-? log-?", None), "")
