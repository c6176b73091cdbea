//! `ottla topic export`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use ottla_admin_client::group_offsets::commits;
use ottla_admin_client::groups::all_groups;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::notice;
use ottla_client::{Client, SOURCE_TOPIC};
use ottla_notation::units::now_ms;
use ottla_notation::value;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::record::Record;

use super::archive::{Configs, ExportHeader, Group, GroupOffset, Output, Topic, Writer};
use super::retry::retry_step;
use super::scan::{self, Ranges, Scan};
use crate::progress::Progress;
use crate::record_json::RecordOrigin;
use crate::stop::StopSignals;

/// The configs that determine which records a topic accepts and keeps. They are exported even if
/// inherited, because another cluster may have different defaults.
const INHERITED: [&str; 7] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// Configs that refer to broker ids, and are therefore meaningless in another cluster.
const OF_THIS_CLUSTER: [&str; 2] = [
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
];

/// Export topics with their committed records, configs and group offsets.
///
/// The export is in JSON Lines format, with checksums. Producers and consumers can keep running
/// during the export. The source can be any Kafka cluster.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla topic export orders --output orders.jsonl\n  ottla topic \
                  export --all --output backup.jsonl.zst\n  ottla topic export orders --brokers \
                  kafka-1 | ottla topic import - --brokers ottla-1"
)]
pub struct Args {
    /// The topics.
    #[arg(required_unless_present = "all", value_name = "TOPIC", value_parser = value::topic)]
    topics: Vec<String>,
    /// Export all topics except internal ones.
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    /// The output file (default: standard output), compressed if its name ends in .gz or .zst. An
    /// existing file is replaced only when the export is complete.
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Do not export group offsets.
    #[arg(long)]
    no_groups: bool,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let path = args
        .output
        .as_deref()
        .filter(|path| *path != Path::new("-"));
    let output = Output::open(path)?;
    let has_terminal = path.is_none() && io::stdout().is_terminal();
    // Catch signals only if a temporary file needs cleanup. A write to a pipe may block
    // indefinitely, and only an uncaught signal interrupts it.
    if !output.needs_cleanup() {
        return Box::pin(export(args, output, has_terminal)).await;
    }
    let mut stop = StopSignals::new()?;
    tokio::select! {
        biased;
        () = stop.requested() => Err(Failure::Stopped),
        exported = Box::pin(export(args, output, has_terminal)) => exported,
    }
}

async fn export(args: &Args, output: Output, has_terminal: bool) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let (mut head, mut found) = (ExportHeader::default(), Vec::new());
    let names = names(&mut client, args).await?;
    for name in &names {
        let topic = client.topic(name, false).await?;
        if topic.is_internal {
            return Err(Failure::Usage(format!(
                "{name} is internal: group offsets are exported with the topics that they refer to"
            )));
        }
        head.topics.push(describe(&mut client, name, &topic).await?);
        found.push(topic);
    }

    // Fetch the group offsets before the end offsets, so that no group offset is ahead of the
    // exported records.
    if !args.no_groups {
        head.groups = groups(&mut client, &head.topics).await?;
    }
    let mut ranges = Vec::new();
    for topic in &head.topics {
        ranges.push(stable_ranges(&mut client, topic).await?);
    }

    let total = ranges
        .iter()
        .map(scan::offsets)
        .fold(0, u64::saturating_add);
    let progress = if has_terminal {
        Progress::hidden()
    } else {
        Progress::count("exporting", total)
    };
    let mut writer = Writer::begin(output, &head, now_ms())?;
    for ((topic, found), ranges) in head.topics.iter().zip(found).zip(ranges) {
        copy(&mut client, (topic, found), ranges, &mut writer, &progress).await?;
    }
    let records = writer.finish()?;
    drop(progress);

    let groups = head
        .groups
        .iter()
        .map(|group| &group.name)
        .collect::<BTreeSet<_>>()
        .len();
    notice!(
        "ottla: exported: topics {}, records {records}, groups {groups}",
        head.topics.len()
    );
    Ok(())
}

async fn names(client: &mut Client, args: &Args) -> Result<BTreeSet<String>, Failure> {
    if !args.all {
        return Ok(args.topics.iter().cloned().collect());
    }
    let topics = client
        .metadata(None, false)
        .await?
        .topics
        .into_iter()
        .filter(|topic| !topic.is_internal);
    let mut names = BTreeSet::from_iter(topics.filter_map(|topic| Some(topic.name?.to_string())));
    for view in ottla_admin_client::tenants::own_views(client).await? {
        if names.remove(&view) {
            notice!("ottla: left out {view}, which is a view");
        }
    }
    Ok(names)
}

async fn describe(
    client: &mut Client,
    name: &str,
    topic: &MetadataResponseTopic,
) -> Result<Topic, Failure> {
    let (mut configs, mut inherited) = (Configs::new(), Configs::new());
    for config in retry_step(client, async |client| {
        Ok(client.topic_configs(None, name).await?)
    })
    .await?
    {
        let (name, Some(value)) = (&*config.name, &config.value) else {
            continue;
        };
        if config.config_source == SOURCE_TOPIC && !OF_THIS_CLUSTER.contains(&name) {
            configs.insert(name.to_owned(), value.to_string());
        } else if INHERITED.contains(&name) {
            inherited.insert(name.to_owned(), value.to_string());
        }
    }
    // Use the minimum, because a partition temporarily has extra replicas during a reassignment.
    let replicas = topic
        .partitions
        .iter()
        .map(|partition| partition.replica_nodes.len())
        .min()
        .unwrap_or(1);
    Ok(Topic {
        name: name.to_owned(),
        partitions: i32::try_from(topic.partitions.len())
            .expect("protocol array lengths fit in an i32"),
        replication_factor: i16::try_from(replicas.max(1)).unwrap_or(i16::MAX),
        configs,
        inherited,
    })
}

/// Returns the committed offsets of all groups for these topics.
async fn groups(client: &mut Client, topics: &[Topic]) -> Result<Vec<Group>, Failure> {
    let partitions: BTreeMap<&str, i32> = topics
        .iter()
        .map(|topic| (topic.name.as_str(), topic.partitions))
        .collect();
    let listed = retry_step(client, async |client| Ok(all_groups(client).await?)).await?;
    let mut groups = Vec::new();
    for name in listed
        .iter()
        .map(|group| group.group_id.to_string())
        .collect::<BTreeSet<_>>()
    {
        let committed = retry_step(client, async |client| match commits(client, &name).await {
            // The group was just deleted, or its type does not have committed offsets.
            Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => {
                Ok(BTreeMap::new())
            }
            other => Ok(other?),
        });
        let mut by_topic: BTreeMap<String, Vec<GroupOffset>> = BTreeMap::new();
        for ((topic, partition), (offset, metadata)) in committed.await? {
            if partitions
                .get(topic.as_str())
                .is_some_and(|count| partition < *count)
            {
                by_topic.entry(topic).or_default().push(GroupOffset {
                    partition,
                    offset,
                    metadata,
                });
            }
        }
        groups.extend(by_topic.into_iter().map(|(topic, offsets)| Group {
            name: name.clone(),
            topic,
            offsets,
        }));
    }
    Ok(groups)
}

/// Returns the offset ranges to export, and warns if an open transaction excludes records from the
/// export.
async fn stable_ranges(client: &mut Client, topic: &Topic) -> Result<Ranges, Failure> {
    let name = &topic.name;
    let all = scan::ranges(client, name, false).await?;
    let stable = scan::ranges(client, name, true).await?;
    if stable.len() != usize::try_from(topic.partitions).unwrap_or(0) {
        let problem = "partitions were added during the export: try again".to_owned();
        return Err(Failure::Data {
            what: format!("topic {name}"),
            problem,
        });
    }
    for (partition, range) in stable
        .iter()
        .filter(|(index, it)| all.get(index).is_some_and(|all| all.end > it.end))
    {
        let end = range.end;
        notice!(
            "ottla: partition {partition} of topic {name} is exported up to an open transaction \
             at offset {end}"
        );
    }
    Ok(stable)
}

async fn copy(
    client: &mut Client,
    (topic, found): (&Topic, MetadataResponseTopic),
    mut ranges: Ranges,
    writer: &mut Writer,
    progress: &Progress,
) -> Result<(), Failure> {
    let policy = topic
        .configs
        .get("cleanup.policy")
        .or_else(|| topic.inherited.get("cleanup.policy"));
    let compacts = policy.is_some_and(|policy| policy.contains("compact"));
    let mut write = |partition: i32, batch: &BatchHeader, record: Record| {
        let place = RecordOrigin {
            topic: &topic.name,
            partition,
            leader_epoch: batch.leader_epoch,
        };
        writer.record(
            place,
            batch
                .compression()
                .expect("the batch was already decompressed"),
            &record,
        )
    };
    let mut scan = Scan::new(found, progress);
    // Compaction may have removed a key's value in favor of a newer one beyond the end offset. To
    // avoid losing that key, keep extending the range until a pass finds no offset gaps.
    while scan.read(client, ranges.clone(), &mut write).await? && compacts {
        let now = scan::ranges(client, &topic.name, true).await?;
        for (partition, range) in &mut ranges {
            *range = range.end
                ..now
                    .get(partition)
                    .map_or(range.end, |now| now.end.max(range.end));
        }
        progress.extend(scan::offsets(&ranges));
    }
    Ok(())
}
