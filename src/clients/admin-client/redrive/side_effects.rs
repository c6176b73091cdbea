//! Finds out how a redrive affects the other users of its target topics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::AdminError;
use ottla_client::Client;
use tokio::time::Instant;

use super::Plan;
use super::lock::GROUP_PREFIX;
use super::plan::Target;
use crate::group_offsets::committed;
use crate::groups::all_groups;
use crate::impact::{self, Impact};
use crate::queues::describe_queue;

/// Each group costs a request, and a cluster can have thousands.
const READER_SEARCH_TIME: Duration = Duration::from_secs(3);

/// What a user should know before a redrive starts.
#[derive(Clone, Debug, Default)]
pub struct SideEffects {
    /// Whether a target is known to be compacted, so that copies replace newer values.
    pub replaces_values: bool,
    /// One message for each effect. Group names are not escaped.
    pub warnings: Vec<String>,
}

impl Plan {
    /// Estimates how many letters a redrive would send.
    pub async fn impact(&self, client: &mut Client) -> Impact {
        let progress_group = format!("{GROUP_PREFIX}{}", self.group);
        impact::of_redrive(client, &self.dead_letters.name, &progress_group).await
    }

    /// Describes the side effects, as far as the client is authorized to see them.
    pub async fn side_effects(&self, client: &mut Client) -> SideEffects {
        let mut effects = SideEffects::default();
        let mut readers = BTreeMap::new();
        if !self.find_readers(client, &mut readers).await {
            let warning = "not all groups could be checked, so others may also receive the copies";
            effects.warnings.push(warning.to_owned());
        }

        for target in self.written_targets() {
            let name = &target.topic.name;
            effects.replaces_values |= target.is_compacted == Some(true);
            let compaction = match target.is_compacted {
                Some(false) => None,
                Some(true) => Some("is compacted"),
                None => Some("may be compacted (checking needs DescribeConfigs)"),
            };
            effects.warnings.extend(compaction.map(|state| {
                format!(
                    "topic {name} {state}: compaction keeps a copy, not the newer value of its key"
                )
            }));
            effects.warnings.extend(readers.remove(name).map(|groups| {
                let groups = Vec::from_iter(groups).join(", ");
                format!("other groups read topic {name}, and will receive the copies: {groups}")
            }));
        }
        effects
    }

    fn written_targets(&self) -> impl Iterator<Item = &Target> {
        let (targets, destination) = (self.targets.values(), self.destination.as_ref());
        targets.filter(move |it| destination.is_none_or(|name| *name == it.topic.name))
    }

    /// Collects, by topic, the groups that would receive copies. Returns whether it checked all.
    async fn find_readers(
        &self,
        client: &mut Client,
        readers: &mut BTreeMap<String, BTreeSet<String>>,
    ) -> bool {
        let deadline = Instant::now() + READER_SEARCH_TIME;
        let reaches_share_groups = self.written_targets().any(|it| !it.is_read_by_group);
        let Ok(groups) = all_groups(client).await else {
            return false;
        };
        let mut is_complete = true;
        for group in groups {
            let (name, is_share) = (&*group.group_id, &*group.protocol_type == "share");
            if name.starts_with(GROUP_PREFIX) || (is_share && !reaches_share_groups) {
                continue;
            }
            if Instant::now() >= deadline {
                return false;
            }
            let topics = topics_of(client, name, is_share).await;
            is_complete &= topics.is_ok();
            for topic in topics.unwrap_or_default() {
                readers.entry(topic).or_default().insert(name.to_owned());
            }
        }
        is_complete
    }
}

async fn topics_of(
    client: &mut Client,
    group: &str,
    is_share: bool,
) -> Result<Vec<String>, AdminError> {
    if is_share {
        let partitions = describe_queue(client, group).await?.partitions;
        return Ok(partitions.iter().map(|it| it.topic.to_string()).collect());
    }
    let offsets = committed(client, group).await?;
    Ok(offsets.into_keys().map(|(topic, _)| topic).collect())
}
