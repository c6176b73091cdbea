"""Kafka elects a replica that lacks mirrored records. The link must say so, and keep those records."""

from __future__ import annotations

from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic
from harness.table import expect

from . import kafka_brokers
from .clusters import SECONDS, Clusters, guide
from .records import expect_same, read

SETTINGS: dict[str, object] = {"unclean.leader.election.interval.ms": 1000}
LEADER, FOLLOWER = 1, 2
CONFIG = {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"}
LOST = 20
CAUSE = f"the source was truncated to offset {LOST}"
REWRITTEN = {"shorter": 0, "level": LOST, "longer": 2 * LOST}
"""How many records each kind of topic gets in place of the lost ones."""


def send(clusters: Clusters, step: str, counts: dict[str, int]) -> None:
    errors = []
    producer = Producer(clusters.source.librdkafka() | {"enable.idempotence": True})
    for topic, count in counts.items():
        for number in range(count):
            producer.produce(topic, f"{step} {number}", on_delivery=lambda error, _: errors.append(error))
    expect("unsent records", producer.flush(SECONDS), 0)
    expect("delivery errors", set(errors), {None})


def create(clusters: Clusters, topics: list[str]) -> None:
    client = clusters.source.admin()
    wanted = [NewTopic(it, 1, replica_assignment=[[LEADER, FOLLOWER]], config=CONFIG) for it in topics]
    for future in client.create_topics(wanted, request_timeout=SECONDS).values():
        future.result()


def wait_led(clusters: Clusters, topics: list[str], leader: int, *others: int) -> None:
    def leaders() -> list[tuple[int, set[int]]]:
        return [(it.leader, set(it.isr)) for it in kafka_brokers.partitions(clusters, *topics)]

    clusters.until("Kafka's leaders and in-sync replicas", leaders, [(leader, {leader, *others})] * len(topics))


def states(clusters: Clusters) -> dict[str, str]:
    return {it["topic"]: it["progress"]["state"] for it in clusters.status()["mirrors"]}


def check_reported(clusters: Clusters, damaged: list[str], mirrors: list[str]) -> None:
    wanted = {it: "diverged" if it in damaged else "mirroring" for it in mirrors}
    clusters.until("states", lambda: states(clusters), wanted)
    report = clusters.json(guide("Check the status")[0], 1)
    for topic in damaged:
        assert any(it.startswith(f"topic {topic}: ") and CAUSE in it for it in report["problems"]), report["problems"]
        refusal = clusters.json(f"ottla link promote old --topics {topic} --apply --accept-incomplete --wait 1", 1)
        assert any(CAUSE in it for it in refusal["blockers"]), refusal
    # A diverged mirror never catches up, so waiting for it changes nothing.
    results = clusters.verify(1, f"--topics '{'|'.join(damaged)}' --wait 1")
    expect("verify of the diverged mirrors", results, dict.fromkeys(damaged, "different"))
    others = [it for it in mirrors if it not in damaged]
    results = clusters.verify(0, f"--topics '{'|'.join(others)}' --wait 100")
    expect("verify of the others", results, dict.fromkeys(others, "equal"))


def lose_records(clusters: Clusters, name: str, mirrors: list[str], is_paused: bool) -> None:
    """The topic `intact` has an unclean election too, but loses nothing."""
    rewritten = {f"{name}-{kind}": count for kind, count in REWRITTEN.items()}
    damaged, intact = list(rewritten), f"{name}-intact"
    topics = [*damaged, intact]
    mirrors += topics
    create(clusters, topics)
    wait_led(clusters, topics, LEADER, FOLLOWER)
    send(clusters, "replicated", dict.fromkeys(topics, LOST))
    clusters.kafka.run("stop", str(FOLLOWER))
    wait_led(clusters, topics, LEADER)
    send(clusters, "lost", dict.fromkeys(damaged, LOST))
    clusters.wait_mirroring(*mirrors)
    kept = read(clusters.target, *damaged)

    if is_paused:
        clusters.sh("ottla link pause old")
        clusters.until("states", lambda: set(states(clusters).values()), {"paused"})
    clusters.kafka.run("kill", str(LEADER))
    clusters.kafka.run("start", str(FOLLOWER))
    wait_led(clusters, topics, FOLLOWER)
    send(clusters, "rewritten", rewritten | {intact: LOST})
    if is_paused:
        clusters.sh("ottla link resume old")
    check_reported(clusters, damaged, mirrors)

    kafka_brokers.wait_gone(clusters, LEADER)
    clusters.kafka.start()
    kafka_brokers.wait_in_sync(clusters)
    send(clusters, "later", dict.fromkeys(topics, 2 * LOST))
    clusters.until("the intact mirror's end", lambda: clusters.target.offsets(intact), clusters.source.offsets(intact))
    check_reported(clusters, damaged, mirrors)
    for topic, records in read(clusters.target, *damaged).items():
        expect_same(f"records that {topic} keeps", records, kept[topic])
    clusters.passed(f"a {name} link reports the diverged mirrors, keeps their records, and continues the rest")

    clusters.sh(f"ottla link resync old --topics {','.join(damaged)} --apply --timeout 60")
    clusters.wait_mirroring(*mirrors)
    expect("verify", clusters.verify(), dict.fromkeys(mirrors, "equal"))
    expect("the resynced records", read(clusters.target, *topics), read(clusters.source, *topics))
    clusters.passed("after a resync, the mirrors equal the source")


def run(clusters: Clusters) -> None:
    mirrors = ["unaffected"]
    clusters.create_topics(*mirrors)
    clusters.create_link()
    lose_records(clusters, "running", mirrors, is_paused=False)
    lose_records(clusters, "paused", mirrors, is_paused=True)
