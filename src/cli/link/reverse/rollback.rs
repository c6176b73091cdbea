//! Prepares a source to take its clients back.

use std::collections::BTreeMap;

use ottla_admin::group_offsets::{active_members, commit_with_metadata, commits};
use ottla_admin::groups::all_groups;
use ottla_admin::links::topics::fence_of;
use ottla_admin::links::{LinkStatus, Patterns};
use ottla_admin::rules;
use ottla_client::{Client, ClientError, OffsetSpec};
use ottla_command::connect::Failure;
use ottla_command::notice;
use ottla_command::value::shown;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::DeleteAclsRequest;

/// Advances the source's groups to what they have read here. Returns warnings.
pub(super) async fn copy_offsets(
    client: &mut Client,
    source: &mut Client,
    link: &LinkStatus,
    topics: &[String],
) -> Result<Vec<String>, Failure> {
    let (mut limits, mut warnings) = (BTreeMap::new(), Vec::new());
    for mirror in topics
        .iter()
        .filter_map(|it| link.mirror(it))
        .filter(|it| !it.failover.is_empty())
    {
        let ends = Vec::from_iter((0..).map_while(|it| mirror.complete_until(it)));
        warnings.push(format!(
            "a consumer that has stored its own positions in topic {} must lower them to at most {ends:?}, by partition, or it skips records",
            mirror.topic
        ));
    }
    // In an incomplete topic, a group may have passed records that only the source has.
    for mirror in topics
        .iter()
        .filter_map(|it| link.mirror(it))
        .filter(|it| !it.is_incomplete && !it.promoted_at.is_empty())
    {
        let (topic, partitions) = (
            source.topic(&mirror.topic, false).await?,
            Vec::from_iter((0..).take(mirror.promoted_at.len())),
        );
        let starts = source
            .list_offsets(&topic, &partitions, OffsetSpec::Start)
            .await?;
        let ends = source
            .list_offsets(&topic, &partitions, OffsetSpec::End)
            .await?;
        for (index, partition) in partitions.into_iter().enumerate() {
            let end = mirror
                .complete_until(index)
                .unwrap_or(0)
                .min(ends[&partition].offset);
            limits.insert(
                (mirror.topic.clone(), partition),
                (starts[&partition].offset, end),
            );
        }
    }

    let wanted = Patterns::new(link.settings.groups.as_deref().unwrap_or_default())
        .map_err(Failure::Rejected)?;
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
            let (start, end) = limits[partition];
            *offset = end.min(*offset).max(start);
            theirs.get(partition).is_none_or(|it| it.0 < *offset)
        });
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
