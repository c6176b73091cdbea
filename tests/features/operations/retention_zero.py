"""retention.bytes=0 empties a topic, including its active segment, as in Kafka."""

from __future__ import annotations

from pathlib import Path

from harness.cluster import Cluster
from harness.table import expect
from harness.wire import EARLIEST, LATEST, Wire

from .fixtures import create_topic, new_producer, offset, read_committed, running_cluster, send, wait_for

EMPTIED, KEPT = "emptied", "kept"
RECORDS = [b"record %d" % number for number in range(10)]


def set_retention_bytes(cluster: Cluster, topic: str, value: str) -> None:
    with Wire(cluster.bootstrap) as wire:
        wait_for("error code of the config change", lambda: wire.set_topic_config(topic, "retention.bytes", value), 0)


def offsets(cluster: Cluster) -> tuple[int, int]:
    return offset(cluster, EMPTIED, EARLIEST), offset(cluster, EMPTIED, LATEST)


def run(home: Path) -> None:
    with running_cluster(home, 3) as cluster:
        producer = new_producer(cluster)
        for topic in (KEPT, EMPTIED):
            create_topic(cluster, topic)
            send(producer, topic, RECORDS)

        # Kafka deletes a segment only if retention.bytes remain without it, so a limit of 1 keeps the only segment.
        set_retention_bytes(cluster, KEPT, "1")
        set_retention_bytes(cluster, EMPTIED, "0")
        wait_for("log start and end offsets", lambda: offsets(cluster), (10, 10))
        expect("records in the emptied topic", read_committed(cluster, EMPTIED), [])

        expect("offset of the next record", send(producer, EMPTIED, [b"deleted too"]), [10])
        wait_for("log start and end offsets after another write", lambda: offsets(cluster), (11, 11))

        set_retention_bytes(cluster, EMPTIED, "-1")
        for broker in cluster.brokers.values():
            with Wire(broker.bootstrap) as wire:
                wait_for("retention.bytes", lambda wire=wire: wire.topic_config(EMPTIED, "retention.bytes"), "-1")
        for broker in cluster.brokers.values():
            broker.kill()
        cluster.start()

        expect("offset of the first record after a crash", send(producer, EMPTIED, [b"stays"]), [11])
        expect("records after retention was lifted", read_committed(cluster, EMPTIED), [b"stays"])
        expect("records with retention.bytes=1", read_committed(cluster, KEPT), RECORDS)
