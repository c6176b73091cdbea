"""Fills Kafka with an application's definitions, and with the problems that the check must find."""

from __future__ import annotations

import json
import struct

from confluent_kafka import Producer
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    NewTopic,
    ResourcePatternType,
    ResourceType,
)
from harness.table import eventually, expect
from harness.wire import Wire, compact, uvarint

from .clusters import SECONDS, Clusters
from .shop import PARTITIONS

BULK_TOPICS = 20
SHARE_GROUP_HEARTBEAT, STREAMS_GROUP_HEARTBEAT = 76, 88
GROUP_RESOURCE = 32
NULL, EMPTY, NO_TAGS = b"\0", b"\1", b"\0"
SCHEMA_ID, SCHEMA = 41, '{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}'


def definitions(clusters: Clusters) -> None:
    """Creates topics, users, ACLs, quotas and group configs. None of these needs an internal topic."""
    admin = AdminClient({"bootstrap.servers": clusters.kafka.bootstrap})
    topics = [
        NewTopic("orders", PARTITIONS, config={"segment.ms": "3600000"}),
        NewTopic("payments", 1, config={"unclean.leader.election.enable": "true", "preallocate": "true"}),
        NewTopic("videos", 1, config={"max.message.bytes": "200000000"}),
        NewTopic("archive", 1, config={"internal.segment.bytes": "1048576"}),
        NewTopic("_schemas", 1, config={"cleanup.policy": "compact"}),
        *(NewTopic(f"topic-{n}", 1, config={"index.interval.bytes": "8192"}) for n in range(BULK_TOPICS)),
    ]
    by_host_name = AclBinding(
        ResourceType.TOPIC,
        "orders",
        ResourcePatternType.LITERAL,
        "User:old",
        "old.example.com",
        AclOperation.READ,
        AclPermissionType.ALLOW,
    )
    for future in [*admin.create_topics(topics).values(), *admin.create_acls([by_host_name]).values()]:
        future.result(SECONDS)

    clusters.sh(f"""
        export OTTLA_BROKERS={clusters.kafka.bootstrap}
        for user in admin shop auditor; do ottla user set $user --new-password-file $user.password; done
        ottla acl allow --principal shop --producer --consumer --topic orders --topic payments --group billing
        ottla acl allow --principal shop --producer --topic orders --transactional-id shop- --prefix
        ottla acl deny --principal shop --operation write --topic payments
        ottla acl allow --principal auditor --operation describe DescribeConfigs --cluster --topic '*' --group '*'
        ottla acl allow --principal auditor --operation describe --transactional-id '*'
        ottla acl allow --principal auditor --operation read --topic '*'
        ottla quota set --principal shop --producer-byte-rate 10000000
        ottla quota set --principal shop --default-client-id --consumer-byte-rate 20000000
    """)
    with Wire(clusters.kafka.bootstrap) as wire:
        expect("a group config", wire.set_config(GROUP_RESOURCE, "workers", "share.delivery.count.limit", "3"), 0)
    # A broker applies the changes in order, so it has all of them once it has the last.
    config = "ottla queue config workers --profile kafka.properties | grep -c 'share.delivery.count.limit  *3 '"
    eventually("the broker has the definitions", lambda: clusters.sh(config, None), "1\n", SECONDS)


def schemas(clusters: Clusters) -> None:
    """Writes what Confluent's registry writes for one schema."""
    key = {"keytype": "SCHEMA", "subject": "invoices-value", "version": 1, "magic": 1}
    value = {"subject": "invoices-value", "version": 1, "id": SCHEMA_ID, "schema": SCHEMA, "deleted": False}
    producer = Producer({"bootstrap.servers": clusters.kafka.bootstrap})
    producer.produce("_schemas", json.dumps(value), key=json.dumps(key))
    expect("unsent schemas", producer.flush(SECONDS), 0)


def groups(clusters: Clusters) -> None:
    """Joins a share group and a streams group with one heartbeat each, which saves two JVMs."""
    member = compact("member-1") + struct.pack(">i", 0)
    topics = uvarint(2) + compact("payments")
    share = compact("workers") + member + NULL + topics + NO_TAGS

    subtopology = compact("0") + topics + EMPTY * 5 + NO_TAGS
    topology = b"\1" + struct.pack(">i", 0) + uvarint(2) + subtopology + NO_TAGS
    streams = compact("pricing") + member + struct.pack(">i", 0) + NULL * 2 + struct.pack(">i", 60_000) + topology
    streams += EMPTY * 3 + compact("process-1") + b"\xff" + EMPTY + NULL * 2 + b"\0" + NO_TAGS

    with Wire(clusters.kafka.bootstrap) as wire:
        for api, version, body in ((SHARE_GROUP_HEARTBEAT, 1, share), (STREAMS_GROUP_HEARTBEAT, 0, streams)):
            _, error = wire.request(api, version, body, tagged=True).take("ih")
            expect(f"the error of API {api}", error, 0)
