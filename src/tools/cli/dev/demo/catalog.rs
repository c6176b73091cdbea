//! The topics, groups and schemas of the demo. Their names start with `shop`, to keep them apart
//! from the user's own in a reused data directory.

use std::time::Duration;

use ottla_state::topic_config::WAIT_FOR_QUEUES;

use super::records::{self, DemoRecord};

pub(super) const ORDERS: &str = "shop.orders";
pub(super) const PAGE_VIEWS: &str = "shop.page-views";
/// The topic that is encoded with Avro and written in transactions.
pub(super) const PAYMENTS: &str = "shop.payments";
pub(super) const SHIPMENTS: &str = "shop.shipments";
const DEAD_LETTERS: &str = "shop.shipments.dead";
/// The share group that reads [`SHIPMENTS`].
pub(super) const QUEUE: &str = "shop-shipping";
pub(super) const WORKERS: [&str; 2] = ["shipping-1", "shipping-2"];

pub(super) type Configs = &'static [(&'static str, &'static str)];

/// Limits a replica to about 5 MiB.
const BOUNDED: Configs = &[
    ("retention.ms", "3600000"),
    ("retention.bytes", "4194304"),
    ("segment.bytes", "1048576"),
];
const COMPACTED: Configs = &[
    ("cleanup.policy", "compact"),
    ("segment.bytes", "1048576"),
    ("segment.ms", "600000"),
];
/// A limit on the size would delete unfinished jobs, so only finished ones expire.
const JOBS: Configs = &[
    ("retention.ms", "3600000"),
    ("segment.bytes", "1048576"),
    (WAIT_FOR_QUEUES, "true"),
];
/// What differs from the defaults of `ottla queue create`.
pub(super) const QUEUE_CONFIGS: Configs = &[
    ("share.delivery.count.limit", "3"),
    ("share.retry.backoff.ms", "3000"),
    ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
];

/// A topic and the records that are produced to it.
pub(super) struct Feed {
    pub(super) topic: &'static str,
    pub(super) partitions: i32,
    pub(super) configs: Configs,
    /// The mean number of records per second.
    pub(super) rate: f64,
    /// Creates the record with the given sequence number and timestamp.
    pub(super) record: fn(i64, i64) -> DemoRecord,
}

pub(super) const FEEDS: [Feed; 6] = [
    Feed {
        topic: PAGE_VIEWS,
        partitions: 6,
        configs: BOUNDED,
        rate: 40.0,
        record: records::page_view,
    },
    Feed {
        topic: "shop.logs",
        partitions: 1,
        configs: BOUNDED,
        rate: 12.0,
        record: records::log_line,
    },
    Feed {
        topic: ORDERS,
        partitions: 3,
        configs: BOUNDED,
        rate: 5.0,
        record: records::order,
    },
    Feed {
        topic: PAYMENTS,
        partitions: 2,
        configs: BOUNDED,
        rate: 4.0,
        record: records::payment,
    },
    Feed {
        topic: SHIPMENTS,
        partitions: 2,
        configs: JOBS,
        rate: 2.0,
        record: records::shipment,
    },
    Feed {
        topic: "shop.inventory",
        partitions: 1,
        configs: COMPACTED,
        rate: 1.0,
        record: records::stock_level,
    },
];

/// A member of a consumer group.
pub(super) struct GroupMember {
    pub(super) group: &'static str,
    /// The member id. It is fixed, so that a restarted demo does not wait for old members to expire.
    pub(super) id: &'static str,
    pub(super) topic: &'static str,
    /// The time between fetching a record and committing its offset.
    pub(super) delay: Duration,
}

pub(super) const MEMBERS: [GroupMember; 3] = [
    GroupMember {
        group: "shop-billing",
        id: "billing-1",
        topic: ORDERS,
        delay: Duration::ZERO,
    },
    GroupMember {
        group: "shop-billing",
        id: "billing-2",
        topic: ORDERS,
        delay: Duration::ZERO,
    },
    GroupMember {
        group: "shop-analytics",
        id: "analytics-1",
        topic: PAGE_VIEWS,
        delay: Duration::from_secs(120),
    },
];

/// Returns the two versions of the Avro schema of [`PAYMENTS`]. The second adds a field.
pub(super) fn payment_schemas() -> [String; 2] {
    const FIELDS: &str = r#"
        {"name": "payment_id", "type": "string"},
        {"name": "order_id", "type": "string"},
        {"name": "amount_cents", "type": "long"},
        {"name": "currency", "type": "string"},
        {"name": "method", "type":
            {"type": "enum", "name": "Method", "symbols": ["CARD", "TRANSFER", "WALLET"]}}"#;
    const ADDED: &str = r#", {"name": "risk_score", "type": "int", "default": 0}"#;
    ["", ADDED].map(|added| {
        format!(
            r#"{{"type": "record", "name": "Payment", "namespace": "shop", "fields": [{FIELDS}{added}]}}"#
        )
    })
}
