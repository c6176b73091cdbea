//! `ottla link verify`: reads both clusters as a consumer. It shares no logic with the fetcher.

mod compare;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use ottla_admin_client::links::view::{View, Whom};
use ottla_admin_client::links::{
    self, LinkStatus, MirrorState, MirrorStatus, Patterns, counted_offsets,
};
use ottla_admin_client::tenants;
use ottla_cli_common::connect::{Failure, Format};
use ottla_cli_common::output::{print_json, print_table};
use ottla_client::{Client, OffsetSpec, RETRY_PAUSE};
use ottla_notation::value::shown;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::common::{Target, pattern};
use super::reader::{Reader, Verdict, configs_of, offset};
use crate::progress::Progress;

/// How often a partition is compared again because retention or a leader change interrupted it.
const ATTEMPTS: usize = 4;

/// The results of a topic, by partition and its leader epoch at the source.
type Compared = BTreeMap<(i32, Option<i32>), (i64, i64)>;

/// Compare the mirrors with the source, and name the first difference in each topic.
///
/// Batches must be equal, as must the outcomes of transactions. In a compacted topic, each key must
/// have the same latest record. Exits with code 1 if a topic differs or cannot be read.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla link verify old --source-profile old.properties\n  ottla link verify old --source-profile old.properties --topics 'orders.*'"
)]
pub(super) struct Args {
    /// A profile or client properties file of the source, such as the link's own.
    #[arg(long, value_name = "NAME|FILE")]
    source_profile: PathBuf,
    /// The mirrors to compare. Must match whole names. May be repeated.
    #[arg(long, value_name = "REGEX", value_parser = pattern, default_value = ".*")]
    topics: Vec<String>,
    /// How long to wait for a mirror to reach the offset at which the source ended.
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = ottla_cli_common::connect::seconds)]
    wait: Duration,
    #[command(flatten)]
    target: Target,
}

struct Clusters {
    source: Client,
    mirror: Client,
    wait: Duration,
    progress: Progress,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let (target, wanted) = (
        &args.target,
        Patterns::new(&args.topics).map_err(Failure::Usage)?,
    );
    let mut mirror = target.connect.client().await?;
    let link = target.status(&mut mirror).await?;
    if let Some(tenant) = &link.settings.tenant
        && tenants::own(&mut mirror).await? != *tenant
    {
        return Err(Failure::Rejected(format!(
            "only the users of tenant {tenant} can read its mirrors: run this command as its admin"
        )));
    }
    let mut source = target
        .source(&link.source_cluster, &args.source_profile)
        .await?;
    let copies = Box::pin(copies_at(&mut source, &mut mirror)).await?;
    let is_wanted = |topic: &str| wanted.matches(topic) && !copies.contains(topic);
    let mut results = Vec::from_iter(
        unmirrored(&mut source, &link)
            .await?
            .into_iter()
            .filter(|it| is_wanted(it))
            .map(|it| {
                (
                    it,
                    Err(Verdict::Different(
                        "the link selects the topic, but has no mirror of it".to_owned(),
                    )),
                )
            }),
    );

    let mut clusters = Clusters {
        source,
        mirror,
        wait: args.wait,
        progress: Progress::count("verifying", 0),
    };
    for topic in link
        .mirrors
        .iter()
        .filter(|it| is_wanted(&it.topic) && !it.is_source_reversed)
    {
        results.push((
            topic.topic.clone(),
            Box::pin(clusters.compare_topic(&link, topic)).await,
        ));
    }
    clusters.progress.erase();
    if results.is_empty() && copies.iter().any(|it| wanted.matches(it)) {
        let why = "the source now mirrors these topics from this cluster: verify its link instead";
        return Err(Failure::NotFound(why.to_owned()));
    }
    if results.is_empty() {
        return Err(Failure::NotFound(format!(
            "link {} has no mirror that matches --topics",
            link.name
        )));
    }

    let rows = Vec::from_iter(results.iter().map(|(topic, result)| {
        let (verdict, detail) = match result {
            Ok((offsets, 0)) => ("equal", counted_offsets(*offsets)),
            Ok((offsets, open)) => (
                "equal",
                format!(
                    "{}; {open} more behind an open transaction",
                    counted_offsets(*offsets)
                ),
            ),
            Err(Verdict::Different(how)) => ("different", how.clone()),
            Err(Verdict::Behind(how)) => ("behind", how.clone()),
            Err(Verdict::Unreadable(why)) => ("unreadable", why.to_string()),
        };
        [topic.clone(), verdict.to_owned(), detail]
    }));
    let printed = match target.format == Format::Json {
        true => print_json(&rows.iter().map(|[topic, result, detail]| json!({"topic": topic, "result": result, "detail": detail})).collect()),
        false => print_table(["TOPIC", "RESULT", "DETAIL"], &rows),
    };
    match rows.iter().find(|it| it[1] != "equal") {
        Some([topic, verdict, detail]) => Err(Failure::Rejected(shown(&format!(
            "topic {topic} is {verdict}: {detail}"
        )))),
        None => printed,
    }
}

/// Returns the topics that the source mirrors from this cluster, as after a reversal.
async fn copies_at(source: &mut Client, ours: &mut Client) -> Result<BTreeSet<String>, Failure> {
    let cluster = ours
        .metadata(Some(&[]), false)
        .await?
        .cluster_id
        .unwrap_or_default();
    // Only Ottla has links, and the profile's user may be unable to list them.
    let links = links::describe(source)
        .await
        .unwrap_or_default()
        .into_iter();
    let mirrors = links
        .filter(|it| it.source_cluster == *cluster)
        .flat_map(|it| it.mirrors);
    let copies = mirrors.filter(|it| it.progress.state != MirrorState::Promoted);
    Ok(copies.map(|it| it.topic).collect())
}

async fn unmirrored(source: &mut Client, link: &LinkStatus) -> Result<Vec<String>, Failure> {
    let patterns = |it: &Option<Vec<String>>| {
        Patterns::new(it.as_deref().unwrap_or_default()).map_err(Failure::Rejected)
    };
    let (wanted, excluded) = (
        patterns(&link.settings.topics)?,
        patterns(&link.settings.exclude)?,
    );
    let topics = Box::pin(View::read(source, None, Whom::All)).await?.topics;
    let names = topics
        .into_iter()
        .filter(|(_, it)| !it.is_internal)
        .map(|(name, _)| name);
    Ok(names
        .filter(|name| {
            wanted.matches(name)
                && !excluded.matches(name)
                && !link.retired.contains(name)
                && link.mirror(name).is_none()
        })
        .collect())
}

impl Clusters {
    async fn metadata(&mut self, topic: &str) -> Result<[MetadataResponseTopic; 2], Verdict> {
        let deadline = Instant::now() + self.source.timeout();
        // This reports a missing topic, and waits for leaders.
        self.source.topic(topic, false).await?;
        loop {
            let mut view =
                Box::pin(View::read(&mut self.source, Some(&[topic]), Whom::All)).await?;
            let why = match view.first_dispute(topic) {
                Some((partition, why)) => format!("partition {partition}: {why}"),
                None => match view.topics.remove(topic) {
                    Some(found) if found.partitions.iter().all(|it| it.leader_id >= 0) => {
                        return Ok([found, self.mirror.topic(topic, false).await?]);
                    }
                    _ => "a partition has no leader at the source".to_owned(),
                },
            };
            if Instant::now() >= deadline {
                return Err(Verdict::Unreadable(Failure::Unavailable(why)));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns the number of compared offsets, and of those that are not stable yet.
    async fn compare_topic(
        &mut self,
        link: &LinkStatus,
        status: &MirrorStatus,
    ) -> Result<(i64, i64), Verdict> {
        // A leader that is deposed during the comparison may still answer, so its partition is repeated.
        let mut done = Compared::new();
        for _ in 0..ATTEMPTS {
            let before = self.metadata(&status.topic).await?;
            let total =
                Box::pin(self.compare_with(before.clone(), link, status, &mut done)).await?;
            let names = [status.topic.as_str()];
            let after = Box::pin(View::read(&mut self.source, Some(&names), Whom::All)).await?;
            if after.has_same_leaders(&status.topic, Some(&before[0]))
                && after.first_dispute(&status.topic).is_none()
            {
                return Ok(total);
            }
        }
        let why = "its leaders at the source keep changing".to_owned();
        Err(Verdict::Unreadable(Failure::Unavailable(why)))
    }

    async fn compare_with(
        &mut self,
        mut topics: [MetadataResponseTopic; 2],
        link: &LinkStatus,
        status: &MirrorStatus,
        done: &mut Compared,
    ) -> Result<(i64, i64), Verdict> {
        let (name, is_promoted) = (&status.topic, !status.promoted_at.is_empty());
        let (count, mirrored) = (
            topics[0].partitions.len(),
            if is_promoted {
                status.promoted_at.len()
            } else {
                topics[1].partitions.len()
            },
        );
        if count != mirrored {
            return Err(Verdict::Different(format!(
                "the source has {count} partitions, and the mirror {mirrored}"
            )));
        }
        let (theirs, ours) = (
            configs_of(&mut self.source, name).await?,
            configs_of(&mut self.mirror, name).await?,
        );
        if let Some((config, value)) = theirs
            .iter()
            .find(|(config, value)| ours.get(*config) != Some(value))
            && !is_promoted
            && link.settings.sync_configs == Some(true)
        {
            return Err(Verdict::Different(format!(
                "{config} is {value} at the source, and {} in the mirror",
                ours.get(config).map_or("missing", |it| it)
            )));
        }

        let (is_compacted, mut total) = (theirs["cleanup.policy"].contains("compact"), (0, 0));
        for (partition, index) in (0..).zip(0..count) {
            for attempt in 1.. {
                let epoch = topics[0].partitions.get(index).map(|it| it.leader_epoch);
                if let Some((offsets, open)) = done.get(&(partition, epoch)) {
                    total = (total.0 + offsets, total.1 + open);
                    break;
                }
                match self
                    .compare_partition(
                        &topics,
                        partition,
                        status.promoted_at.get(index).copied(),
                        (is_compacted, &status.progress),
                    )
                    .await
                {
                    Ok(compared) => _ = done.insert((partition, epoch), compared),
                    Err(Verdict::Unreadable(Failure::Client(it)))
                        if attempt < ATTEMPTS
                            && (it.is_transient()
                                || it.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE)) =>
                    {
                        sleep(Duration::from_secs(1)).await;
                        topics = self.metadata(name).await?;
                    }
                    Err(Verdict::Different(how)) => {
                        return Err(Verdict::Different(format!("partition {partition}: {how}")));
                    }
                    Err(other) => return Err(other),
                }
            }
        }
        Ok(total)
    }

    async fn compare_partition(
        &mut self,
        [theirs, ours]: &[MetadataResponseTopic; 2],
        partition: i32,
        promoted_at: Option<i64>,
        (is_compacted, known): (bool, &links::Progress),
    ) -> Result<(i64, i64), Verdict> {
        let Self {
            source,
            mirror,
            wait,
            progress,
        } = self;
        // The mirror follows the source, so it cannot be ahead if it is asked first.
        let our_start = offset(mirror, ours, partition, OffsetSpec::Start, false).await?;
        let our_end = offset(mirror, ours, partition, OffsetSpec::End, false).await?;
        let start = offset(source, theirs, partition, OffsetSpec::Start, false).await?;
        let end = offset(source, theirs, partition, OffsetSpec::End, false).await?;
        let stable = offset(source, theirs, partition, OffsetSpec::End, true)
            .await?
            .min(end);
        match promoted_at {
            Some(at) if at != end => {
                return Err(Verdict::Different(format!(
                    "it was promoted at offset {at}, but the source ends at {end}"
                )));
            }
            None if our_start > start => {
                return Err(Verdict::Different(format!(
                    "the source starts at offset {start}, and the mirror at {our_start}"
                )));
            }
            _ => {}
        }

        // Such a mirror cannot catch up.
        let is_final = known.state >= MirrorState::SourceDeleted;
        let deadline = Instant::now() + if is_final { Duration::ZERO } else { *wait };
        let has_hold = known.held_offsets > 0;
        let has_followed = |held: &std::ops::Range<i64>| {
            promoted_at.is_some() || ((has_hold || held.start >= start) && held.end >= end)
        };
        let (reached, held) = loop {
            let reached = offset(mirror, ours, partition, OffsetSpec::End, true).await?;
            let first = offset(mirror, ours, partition, OffsetSpec::Start, false).await?;
            let held = first..offset(mirror, ours, partition, OffsetSpec::End, false).await?;
            if (reached >= stable && has_followed(&held)) || Instant::now() >= deadline {
                break (reached, held);
            }
            sleep(RETRY_PAUSE).await;
        };
        let range = start.max(our_start)..stable.min(reached);
        let offsets = (range.end - range.start).max(0);
        progress.extend(offsets.unsigned_abs());
        let readers = [
            Reader::new(source, theirs, partition, range.clone()),
            Reader::new(mirror, ours, partition, range.clone()),
        ];
        match is_compacted {
            true => compare::latest_records(readers, range).await?,
            false => compare::batches(readers).await?,
        }
        progress.advance(offsets.unsigned_abs());

        if promoted_at.is_none() && our_end > end {
            Err(Verdict::Different(format!(
                "the source ends at offset {end}, and the mirror at {our_end}"
            )))
        } else if reached < stable {
            Err(Verdict::Behind(format!(
                "partition {partition} is equal up to offset {reached}, but the source ended at {stable}"
            )))
        } else if !has_followed(&held) {
            Err(Verdict::Behind(format!(
                "partition {partition} spans the offsets {} to {}, but the source spanned {start} to {end}",
                held.start, held.end
            )))
        } else {
            Ok((offsets, end - stable))
        }
    }
}
