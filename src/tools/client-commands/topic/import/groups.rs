//! Commits the translated group offsets for an imported topic.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin_client::group_offsets::{active_members, commit_with_metadata, committed};
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_client::Client;
use ottla_notation::value::shown;

use super::contents::{SelectedTopics, TopicContents};
use crate::topic::retry::retry_step;

/// Fails if a group has active members, because only its members can then commit offsets.
pub(super) async fn check(client: &mut Client, chosen: &SelectedTopics) -> Result<(), Failure> {
    let names: BTreeSet<&String> = chosen
        .values()
        .flat_map(|it| &it.groups)
        .map(|group| &group.name)
        .collect();
    for name in names {
        if let Some(members) = retry_step(client, async |client| {
            Ok(active_members(client, name).await?)
        })
        .await?
        {
            let problem = format!(
                "cannot set the offsets of an active group: stop {members}, or pass --no-groups"
            );
            return Err(Failure::Data {
                what: format!("group {}", shown(name)),
                problem,
            });
        }
    }
    Ok(())
}

/// Commits the translated offsets. If `keeps_later` is set, a group that has consumed further since
/// an earlier run keeps its offset.
pub(super) async fn commit(
    client: &mut Client,
    contents: &TopicContents,
    keeps_later: bool,
) -> Result<(), Failure> {
    for group in &contents.groups {
        retry_step(client, async |client| {
            let present = if keeps_later {
                committed(client, &group.name).await?
            } else {
                BTreeMap::new()
            };
            let mut offsets = BTreeMap::new();
            for exported in &group.offsets {
                let partition = (contents.name.clone(), exported.partition);
                let offset = contents.translate(exported.partition, exported.offset);
                match present
                    .get(&partition)
                    .filter(|present| **present >= offset)
                {
                    None => drop(offsets.insert(partition, (offset, exported.metadata.clone()))),
                    Some(present) if *present > offset => notice!(
                        "ottla: group {} has consumed further in partition {} of {}, and stays at \
                         offset {present}, not {offset}",
                        shown(&group.name),
                        exported.partition,
                        contents.name
                    ),
                    Some(_) => {}
                }
            }
            if offsets.is_empty() {
                Ok(())
            } else {
                Ok(commit_with_metadata(client, &group.name, &offsets).await?)
            }
        })
        .await?;
    }
    Ok(())
}
