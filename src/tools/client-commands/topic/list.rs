//! `ottla topic list`.

use std::cmp::Ordering;

use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::output::{print_json, print_table};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use serde_json::{Value, json};

use super::usage::{self, TopicUsage};
use crate::figures;

/// List topics with their message counts, sizes and rates.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla topic list\n  ottla topic list --sort size\n  ottla topic \
                  list --internal --format json\n\nMESSAGES is the number of offsets, which includes \
                  transaction markers and compacted records. SIZE is that of one replica. A figure \
                  that the brokers do not report is shown as -."
)]
pub struct Args {
    /// Include internal topics.
    #[arg(short, long)]
    internal: bool,
    /// The column to sort by. Figures are sorted in descending order; rate is bytes in and out.
    #[arg(long, value_name = "COLUMN", default_value = "name", value_parser = ottla_cli_common::arguments::keyword::<SortKey>())]
    sort: SortKey,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Clone, Copy, Debug, Default, clap::ValueEnum)]
enum SortKey {
    #[default]
    Name,
    Partitions,
    Messages,
    Size,
    Rate,
}

struct ListedTopic {
    metadata: MetadataResponseTopic,
    usage: TopicUsage,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let mut topics = client.metadata(None, false).await?.topics;
    topics.retain(|topic| args.internal || !topic.is_internal);
    let activities = usage::fetch(&mut client, None).await;
    let mut topics: Vec<ListedTopic> = topics
        .into_iter()
        .map(|metadata| ListedTopic {
            usage: TopicUsage::of(&activities, metadata.name.as_deref().unwrap_or_default()),
            metadata,
        })
        .collect();
    topics.sort_by(|a, b| a.compare(b, args.sort).then_with(|| a.name().cmp(b.name())));

    if args.format == Format::Json {
        let topics: Vec<Value> = topics.iter().map(ListedTopic::json).collect();
        return print_json(&json!({ "topics": topics }));
    }
    print_table(
        [
            "TOPIC",
            "PARTITIONS",
            "REPLICAS",
            "MESSAGES",
            "SIZE",
            "MSG-IN",
            "BYTES-IN",
            "BYTES-OUT",
        ],
        &topics.iter().map(ListedTopic::row).collect::<Vec<_>>(),
    )
}

impl ListedTopic {
    fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    /// Orders the largest figure first, and unknown figures last.
    fn compare(&self, other: &Self, key: SortKey) -> Ordering {
        let partitions = |topic: &Self| topic.metadata.partitions.len();
        let rate = |topic: &Self| topic.usage.traffic.map_or(-1.0, |it| it.bytes());
        match key {
            SortKey::Name => Ordering::Equal,
            SortKey::Partitions => partitions(other).cmp(&partitions(self)),
            SortKey::Messages => other.usage.messages.cmp(&self.usage.messages),
            SortKey::Size => other.usage.size_bytes.cmp(&self.usage.size_bytes),
            SortKey::Rate => rate(other).total_cmp(&rate(self)),
        }
    }

    fn row(&self) -> [String; 8] {
        let (usage, traffic) = (&self.usage, self.usage.traffic);
        [
            Some(self.name().to_owned()),
            Some(self.metadata.partitions.len().to_string()),
            Some(replicas(&self.metadata).to_string()),
            usage.messages.map(|messages| messages.to_string()),
            usage.size_bytes.map(figures::size),
            traffic.map(|it| figures::message_rate(it.produced_records)),
            traffic.map(|it| figures::byte_rate(it.produced_bytes)),
            traffic.map(|it| figures::byte_rate(it.fetched_bytes)),
        ]
        .map(figures::or_unknown)
    }

    fn json(&self) -> Value {
        let topic = &self.metadata;
        self.usage.add_to(json!({
            "topic": topic.name.as_deref(),
            "id": topic.topic_id.to_string(),
            "internal": topic.is_internal,
            "partitions": topic.partitions.len(),
            "replication_factor": replicas(topic),
        }))
    }
}

/// Returns the highest replica count among the topic's partitions.
pub(super) fn replicas(topic: &MetadataResponseTopic) -> usize {
    topic
        .partitions
        .iter()
        .map(|partition| partition.replica_nodes.len())
        .max()
        .unwrap_or(0)
}
