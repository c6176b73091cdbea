//! `ottla topic describe`.

use std::collections::BTreeMap;

use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_client::{Client, ClientError, ListedOffset, OffsetSpec, SOURCE_TOPIC};
use ottla_notation::value;
use ottla_protocol::messages::describe_configs::DescribeConfigsResourceResult;
use ottla_protocol::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};
use serde_json::{Value, json};

use super::compaction::{self, Statuses};
use super::list::replicas;
use super::usage::{self, TopicUsage};
use crate::figures;

/// How long to wait for leaders, as after the creation of the topic.
const ELECTION_TIME: std::time::Duration = std::time::Duration::from_secs(2);
/// The config source codes of DescribeConfigs (KIP-226) and their names.
const SOURCES: [(i8, &str); 6] = [
    (1, "topic"),
    (2, "dynamic-broker"),
    (3, "dynamic-default-broker"),
    (4, "static-broker"),
    (5, "default"),
    (6, "dynamic-broker-logger"),
];

/// Show the size, rates, partitions, leaders, offsets and configs of topics.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla topic describe orders\n  ottla topic describe orders \
                  --all-configs\n  ottla topic describe orders payments --format json"
)]
pub struct Args {
    /// The topics.
    #[arg(required = true, value_name = "TOPIC", value_parser = value::topic)]
    topics: Vec<String>,
    /// Show all configs, including inherited defaults.
    #[arg(short, long)]
    all_configs: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

struct TopicDescription {
    topic: MetadataResponseTopic,
    start: BTreeMap<i32, ListedOffset>,
    end: BTreeMap<i32, ListedOffset>,
    configs: Vec<DescribeConfigsResourceResult>,
    compaction: Statuses,
    usage: TopicUsage,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let mut values = Vec::new();
    for (at, name) in args.topics.iter().enumerate() {
        let described = describe(&mut client, name).await?;
        if args.format == Format::Table
            && ottla_admin_client::tenants::why_not_a_topic(&mut client, name)
                .await
                .is_some()
        {
            notice!("ottla: {name} is a view, so the offsets and counts are those of its source");
        }
        match args.format {
            Format::Json => values.push(described.usage.add_to(described.json())),
            Format::Table => {
                if at > 0 {
                    print_text("\n")?;
                }
                described.print(args.all_configs)?;
            }
        }
    }
    if args.format == Format::Json {
        print_json(&json!({ "topics": values }))
    } else {
        Ok(())
    }
}

async fn describe(client: &mut Client, name: &str) -> Result<TopicDescription, ClientError> {
    let topic = match tokio::time::timeout(ELECTION_TIME, client.topic(name, false)).await {
        Err(_) | Ok(Err(ClientError::NoLeader { .. })) => {
            client.disconnect();
            client.topic_with_leaders(name, false, Some(&[])).await?
        }
        Ok(found) => found?,
    };
    let mut led = topic.clone();
    (led.partitions).retain(|it| client.is_served(it));
    let is_whole = led.partitions.len() == topic.partitions.len();
    if !is_whole {
        notice!(
            "ottla: warning: some partitions of {name} have no leader, so their offsets are unknown"
        );
    }
    let partitions: Vec<i32> = led
        .partitions
        .iter()
        .map(|partition| partition.partition_index)
        .collect();
    let start = client
        .list_offsets(&topic, &partitions, OffsetSpec::Start)
        .await?;
    let end = client
        .list_offsets(&topic, &partitions, OffsetSpec::End)
        .await?;
    let configs = client.topic_configs(None, name).await?;
    let compaction = compaction::fetch_statuses(client, &led).await?;
    let mut usage = TopicUsage::of(&usage::fetch(client, Some(&[name])).await, name);
    // Count the messages from the offsets that are shown, so that the two agree.
    let spans = start.values().zip(end.values());
    let spans = spans.map(|(start, end)| u64::try_from(end.offset - start.offset).unwrap_or(0));
    usage.messages = is_whole.then(|| spans.fold(0, u64::saturating_add));
    Ok(TopicDescription {
        topic,
        start,
        end,
        configs,
        compaction,
        usage,
    })
}

impl TopicDescription {
    fn bounds(&self, partition: &MetadataResponsePartition) -> (i64, i64) {
        let offset = |found: &BTreeMap<i32, ListedOffset>| {
            found
                .get(&partition.partition_index)
                .map_or(-1, |f| f.offset)
        };
        (offset(&self.start), offset(&self.end))
    }

    fn usage_lines(&self) -> String {
        let (usage, traffic) = (&self.usage, self.usage.traffic);
        let [messages, size, produced, fetched] = [
            usage.messages.map(|messages| messages.to_string()),
            usage.size_bytes.map(figures::size),
            traffic.map(|it| figures::throughput(it.produced_records, it.produced_bytes)),
            traffic.map(|it| figures::throughput(it.fetched_records, it.fetched_bytes)),
        ]
        .map(figures::or_unknown);
        format!(
            "Messages    {messages}\nSize        {size}\nIn          {produced}\nOut         {fetched}\n"
        )
    }

    fn print(&self, all_configs: bool) -> Result<(), Failure> {
        let topic = &self.topic;
        let name = topic.name.as_deref().unwrap_or_default();
        let (id, partitions, replicas) = (topic.topic_id, topic.partitions.len(), replicas(topic));
        print_text(&format!(
            "Topic       {name}\nId          {id}\nPartitions  {partitions}\nReplicas    \
             {replicas}\n{}\n",
            self.usage_lines()
        ))?;

        let list = |nodes: &[i32]| {
            nodes
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(",")
        };
        let row = |partition: &MetadataResponsePartition| {
            let (start, end) = self.bounds(partition);
            [
                partition.partition_index.to_string(),
                partition.leader_id.to_string(),
                partition.leader_epoch.to_string(),
                list(&partition.replica_nodes),
                list(&partition.isr_nodes),
                start.to_string(),
                end.to_string(),
            ]
        };
        let rows: Vec<_> = topic.partitions.iter().map(row).collect();
        print_table(
            [
                "PARTITION",
                "LEADER",
                "EPOCH",
                "REPLICAS",
                "IN-SYNC",
                "LOG-START",
                "HIGH-WATERMARK",
            ],
            &rows,
        )?;
        print_text("\n")?;
        if !self.compaction.is_empty() {
            compaction::print(&self.compaction)?;
            print_text("\n")?;
        }

        let shown = |config: &&DescribeConfigsResourceResult| {
            all_configs || config.config_source == SOURCE_TOPIC
        };
        let rows: Vec<_> = self
            .configs
            .iter()
            .filter(shown)
            .map(|c| {
                [
                    c.name.to_string(),
                    shown_value(c),
                    source(c.config_source).to_owned(),
                ]
            })
            .collect();
        match rows.is_empty() {
            true => print_text("No config overrides (--all-configs shows the effective values).\n"),
            false => print_table(["CONFIG", "VALUE", "SOURCE"], &rows),
        }
    }

    fn json(&self) -> Value {
        let partition = |partition: &MetadataResponsePartition| {
            let (start, end) = self.bounds(partition);
            json!({"partition": partition.partition_index, "leader": partition.leader_id,
                   "leader_epoch": partition.leader_epoch, "replicas": partition.replica_nodes,
                   "in_sync": partition.isr_nodes, "offline": partition.offline_replicas,
                   "log_start_offset": start, "high_watermark": end,
                "compaction": self.compaction.get(&partition.partition_index)})
        };
        let config = |config: &DescribeConfigsResourceResult| {
            json!({"name": *config.name, "value": config.value.as_deref(), "source": source(config.config_source),
                   "read_only": config.read_only, "sensitive": config.is_sensitive})
        };
        json!({"topic": self.topic.name.as_deref(), "id": self.topic.topic_id.to_string(),
               "internal": self.topic.is_internal, "replication_factor": replicas(&self.topic),
               "partitions": self.topic.partitions.iter().map(partition).collect::<Vec<_>>(),
               "configs": self.configs.iter().map(config).collect::<Vec<_>>()})
    }
}

fn shown_value(config: &DescribeConfigsResourceResult) -> String {
    match &config.value {
        Some(value) => value.to_string(),
        None if config.is_sensitive => "(hidden)".to_owned(),
        None => "-".to_owned(),
    }
}

fn source(number: i8) -> &'static str {
    SOURCES
        .iter()
        .find(|(source, _)| *source == number)
        .map_or("unknown", |(_, name)| name)
}
