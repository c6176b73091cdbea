"""A transactional librdkafka producer that has cached a group coordinator whose broker is gone."""

from __future__ import annotations

import itertools
from contextlib import closing
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from harness.cluster import Cluster
from harness.login import Login
from harness.measure import run_ottla
from harness.routes import Routes
from harness.table import eventually, expect

from .bank import in_background
from .records import TOPIC, Settings

PATIENCE_SECONDS = 60.0
SECURED = 10
"""The SASL_SSL listener's port is this far above the plaintext one."""


def run(home: Path, port: int, _settings: Settings) -> bool:
    """librdkafka commits a transaction's offsets after the group's coordinator has left the metadata."""
    certs = home / "certs"
    cluster = Cluster(home, port=port, security_super_users="User:ANONYMOUS")
    for number, broker in cluster.brokers.items():
        run_ottla("cluster", "certs", "--dir", str(certs), "--broker", f"{number}=127.0.0.1")
        broker.configure(
            kafka_listener_secured_listen=f"127.0.0.1:{broker.port + SECURED}",
            kafka_listener_secured_protocol="SASL_SSL",
            tls_dir=f"{certs}/broker-{number}",
            security_admin_password=f"file:{certs}/admin.password",
        )
    config = Login(certs / "ca.crt", "admin", certs / "admin.password").librdkafka() | {"log_level": 0}
    config["bootstrap.servers"] = ",".join(f"127.0.0.1:{it.port + SECURED}" for it in cluster.brokers.values())
    try:
        cluster.start()
        commit_around_a_kill(cluster, config)
        return True
    finally:
        cluster.remove()


def commit_around_a_kill(cluster: Cluster, config: dict[str, object]) -> None:
    producer = Producer(config | {"transactional.id": "pipeline"})
    producer.init_transactions(PATIENCE_SECONDS)
    spared = int(run_ottla("txn", "list", "--brokers", cluster.bootstrap).split()[-1])
    with Routes(cluster.bootstrap) as routes:
        routes.create_topic(TOPIC, 1)
        coordinators = ((f"group-{at}", routes.coordinator(f"group-{at}")[0]) for at in itertools.count())
        group, victim = next(it for it in coordinators if it[1] != spared)

    with closing(Consumer(config | {"group.id": group})) as consumer:

        def commit(offset: int) -> None:
            producer.begin_transaction()
            producer.send_offsets_to_transaction([TopicPartition(TOPIC, 0, offset)], consumer.consumer_group_metadata())
            producer.commit_transaction()

        def is_listed() -> bool:
            try:
                return victim in producer.list_topics(timeout=2).brokers
            except KafkaException:
                # librdkafka may queue the request for the killed broker, and never sends it elsewhere.
                return True

        commit(1)
        cluster.brokers[victim].kill()
        eventually("the killed broker is listed", is_listed, False, PATIENCE_SECONDS)
        # The call ignores its own timeout.
        in_background(commit, 2).result(PATIENCE_SECONDS)
        expect("the offset", consumer.committed([TopicPartition(TOPIC, 0)], PATIENCE_SECONDS)[0].offset, 2)
