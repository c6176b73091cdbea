//! Prepares a source to take its clients back.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_admin_client::group_offsets::{active_members, commit_with_metadata, commits};
use ottla_admin_client::groups::all_groups;
use ottla_admin_client::links::topics::fence_of;
use ottla_admin_client::links::{LinkStatus, MirrorStatus, Outcome, Patterns};
use ottla_admin_client::rules;
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_client::{Client, ClientError, OffsetSpec};
use ottla_notation::value::shown;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::DeleteAclsRequest;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::record::Record;

use crate::link::common::pattern;
use crate::link::reader::{Reader, Verdict};

/// How far back from the mirrored end the last record is looked for.
const COMPARED_OFFSETS: i64 = 100;

#[derive(Debug, clap::Args)]
pub(in crate::link) struct RollbackOptions {
    /// Advance these groups at the source even after a failover or --keep-local-offsets. A group that started at the end here skips records. May be repeated.
    #[arg(long, value_name = "REGEX", value_parser = pattern)]
    advance_groups: Vec<String>,
    /// Confirm that no application keeps a position beyond a failover's gap, as a Flink checkpoint may.
    #[arg(long)]
    discard_gap: bool,
}

impl RollbackOptions {
    /// A position beyond a gap is out of range at the source, where it is reset to the end.
    pub(super) fn check_gaps(&self, link: &LinkStatus, outcome: &mut Outcome) {
        let mirrors = outcome.topics.iter().filter_map(|it| link.mirror(it));
        for mirror in mirrors {
            if !self.discard_gap
                && mirror
                    .failover
                    .iter()
                    .any(|it| it.gap_end > it.mirrored_end || !it.aborted.is_empty())
            {
                let ends = Vec::from_iter((0..).map_while(|it| mirror.complete_until(it)));
                outcome.blockers.push(format!(
                    "topic {}: an application that has stored its own positions since the failover would skip records; lower them to at most {ends:?}, by partition, or to the source's end if that is lower, and pass --discard-gap, or use `ottla link reverse` in an Ottla source",
                    mirror.topic
                ));
            }
        }
    }
}

async fn last_record(
    client: &mut Client,
    topic: &MetadataResponseTopic,
    partition: i32,
    offsets: Range<i64>,
) -> Result<Option<Record>, Verdict> {
    let (mut reader, mut last) = (Reader::new(client, topic, partition, offsets), None);
    while let Some(record) = reader.next_record().await? {
        last = Some(record);
    }
    Ok(last)
}

/// Returns each partition's offsets at the source that mean the same here.
async fn shared_offsets(
    client: &mut Client,
    source: &mut Client,
    mirror: &MirrorStatus,
) -> Result<Vec<Range<i64>>, Verdict> {
    let ours = client.topic(&mirror.topic, false).await?;
    let theirs = source.topic(&mirror.topic, false).await?;
    let partitions =
        Vec::from_iter((0..).take(mirror.promoted_at.len().min(theirs.partitions.len())));
    source.set_reads_committed(true);
    let our_starts = client
        .list_offsets(&ours, &partitions, OffsetSpec::Start)
        .await?;
    let starts = source
        .list_offsets(&theirs, &partitions, OffsetSpec::Start)
        .await?;
    let ends = source
        .list_offsets(&theirs, &partitions, OffsetSpec::End)
        .await?;

    let mut ranges = Vec::new();
    for (index, partition) in partitions.into_iter().enumerate() {
        let mirrored = mirror.complete_until(index).unwrap_or(0);
        let (start, end) = (
            starts[&partition].offset,
            ends[&partition].offset.min(mirrored),
        );
        // A source that has lost its last records gives their offsets to new ones.
        let tail = start
            .max(our_starts[&partition].offset)
            .max(end - COMPARED_OFFSETS)..end;
        if last_record(client, &ours, partition, tail.clone()).await?
            != last_record(source, &theirs, partition, tail).await?
        {
            return Err(Verdict::Different(format!(
                "partition {partition} has other records there before offset {end}"
            )));
        }
        ranges.push(start..end);
    }
    Ok(ranges)
}

/// Advances the source's groups to what they have read here. Returns warnings.
pub(super) async fn copy_offsets(
    client: &mut Client,
    source: &mut Client,
    link: &LinkStatus,
    topics: &[String],
    options: &RollbackOptions,
) -> Result<Vec<String>, Failure> {
    let (mut limits, mut warnings) = (BTreeMap::new(), Vec::new());
    // In an incomplete topic, a group may have passed records that only the source has.
    let mirrors = topics.iter().filter_map(|it| link.mirror(it));
    for mirror in mirrors.filter(|it| !it.is_incomplete && !it.promoted_at.is_empty()) {
        match Box::pin(shared_offsets(client, source, mirror)).await {
            Ok(ranges) => limits.extend((0..).map(|it| (mirror.topic.clone(), it)).zip(ranges)),
            Err(Verdict::Unreadable(failure)) => return Err(failure),
            Err(Verdict::Different(how) | Verdict::Behind(how)) => warnings.push(format!(
                "the source's groups keep their offsets in topic {}: {how}",
                mirror.topic
            )),
        }
    }

    source.set_reads_committed(false);
    let wanted = Patterns::new(link.settings.groups.as_deref().unwrap_or_default())
        .map_err(Failure::Rejected)?;
    let confirmed = Patterns::new(&options.advance_groups).map_err(Failure::Usage)?;
    // In other topics, a group may have started here after records that it has never read.
    let has_exact_offsets = |topic: &str| {
        link.mirror(topic)
            .is_some_and(|it| it.failover.is_empty() && !it.keeps_local_offsets)
    };
    for listed in all_groups(client).await? {
        let group = &*listed.group_id;
        if link.settings.sync_offsets != Some(true)
            || !wanted.matches(group)
            || listed.group_type.eq_ignore_ascii_case("share")
        {
            continue;
        }
        let mut ours = commits(client, group).await?;
        ours.retain(|partition, _| limits.contains_key(partition));
        if ours.is_empty() {
            continue;
        }
        let theirs = match commits(source, group).await {
            Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => BTreeMap::new(),
            found => found?,
        };
        ours.retain(|partition, (offset, _)| {
            let Range { start, end } = limits[partition];
            *offset = end.min(*offset).max(start);
            theirs.get(partition).is_none_or(|it| it.0 < *offset)
        });
        let ahead = ours.len();
        if !confirmed.matches(group) {
            ours.retain(|it, _| has_exact_offsets(&it.0) || !theirs.contains_key(it));
        }
        if ours.len() < ahead {
            warnings.push(format!(
                "group {group} keeps its offsets at the source, and reads again what it has read here"
            ));
        }
        if ours.is_empty() {
            continue;
        }
        match active_members(source, group).await? {
            Some(_) => warnings.push(format!(
                "group {group} has members at the source, so it keeps its offsets there and may read records twice"
            )),
            None => {
                commit_with_metadata(source, group, &ours).await?;
                for (partition, (new, _)) in &ours {
                    let old = theirs
                        .get(partition)
                        .map_or_else(|| "none".to_owned(), |it| it.0.to_string());
                    notice!(
                        "ottla: moved group {} in partition {} of topic {} at the source from {old} to {new}",
                        shown(group),
                        partition.1,
                        shown(&partition.0)
                    );
                }
            }
        }
    }
    Ok(warnings)
}

pub(super) async fn remove_fences(
    source: &mut Client,
    topics: &[String],
) -> Result<(), ClientError> {
    let acls = match rules::fetch(source).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => return Ok(()),
        acls => acls?,
    };
    let fences = acls
        .iter()
        .filter(|it| **it == fence_of(&it.name) && topics.contains(&it.name));
    let filters = Vec::from_iter(fences.map(rules::exact_filter));
    if filters.is_empty() {
        return Ok(());
    }
    for result in source
        .call_any(&DeleteAclsRequest { filters })
        .await?
        .filter_results
    {
        let what = "removing the source's fence";
        ClientError::check(what, result.error_code, result.error_message.as_deref())?;
        for it in result.matching_acls {
            ClientError::check(what, it.error_code, it.error_message.as_deref())?;
        }
    }
    Ok(())
}
