//! Copies the offsets of the source's groups.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin_client::group_offsets::commits_stable_in;
use ottla_admin_client::groups::available_groups;
use ottla_admin_client::links::Patterns;
use ottla_base::ids::PartitionId;
use ottla_client::{Client, ClientError};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::DescribeShareGroupOffsetsRequest;
use ottla_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup;
use ottla_server::configs::{COORDINATOR_PARTITIONS, COORDINATOR_TOPIC_CONFIGS};
use ottla_state::links::Link;
use ottla_state::metadata::names::OFFSETS_TOPIC;

use super::topics;
use crate::environment::{Environment, MirroredTopic};
use crate::error::{Error, Result, refuse_any};
use crate::groups::{GroupOffset, GroupOffsets, coordinator_of, unavailable};
use crate::peers::{self, PeerRequest};

/// These bound the size of a coordinator's batch and of a call.
const OFFSETS_PER_COMMIT: usize = 500;
const COMMITS_PER_CALL: usize = 16;
const METADATA_BYTES_MAX: usize = 4096;

/// A group at the source.
pub(crate) struct SourceGroup {
    pub(crate) offsets: GroupOffsets,
    /// `None` if the source does not list the states of groups.
    pub(crate) has_members: Option<bool>,
}

impl SourceGroup {
    pub(super) fn at_least(group: String, is_share_group: bool, offsets: Vec<GroupOffset>) -> Self {
        Self {
            offsets: GroupOffsets {
                group,
                is_share_group,
                is_minimum: true,
                committed_before: None,
                offsets,
            },
            has_members: None,
        }
    }
}

/// Returns the selected groups that have offsets in `topics`.
pub(crate) async fn read(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    topics: &[MirroredTopic],
    is_final: bool,
) -> Result<Vec<SourceGroup>> {
    let coordinators = client.metadata(Some(&[OFFSETS_TOPIC]), false).await?.topics;
    if is_final
        && coordinators
            .iter()
            .flat_map(|it| &it.partitions)
            .any(|it| it.leader_id < 0)
    {
        return Err(Error::unavailable(
            "a group coordinator of the source is offline",
        ));
    }
    let wanted = Patterns::new(&link.groups).map_err(Error::invalid)?;
    // A listing omits deleted groups, but also those whose coordinator is offline.
    let mut synced = if is_final {
        local(environment, link, topics, true).await?
    } else {
        BTreeMap::new()
    };
    let mut listed = BTreeMap::from_iter(synced.keys().map(|it| (it.clone(), (false, None))));
    for group in available_groups(client).await? {
        let has_members = (!group.group_state.is_empty())
            .then(|| !["Empty", "Dead"].contains(&&*group.group_state));
        listed.insert(
            group.group_id.to_string(),
            (group.group_type.eq_ignore_ascii_case("share"), has_members),
        );
    }
    listed.retain(|group, _| wanted.matches(group));

    // A transaction's offsets may be pending although its records are committed.
    client.set_reads_committed(is_final);
    let (counts, mut groups) = (
        BTreeMap::from_iter(topics.iter().map(|it| (it.name.as_str(), it.partitions))),
        Vec::new(),
    );
    for (group, (is_share_group, has_members)) in listed {
        let mut offsets = match offsets_of(client, &group, is_share_group, &|it| {
            counts.contains_key(it)
        })
        .await
        {
            Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Vec::new(),
            Err(error) if error.code() == Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => {
                return Err(Error::refused(format!(
                    "the source denies access to group {group}: allow the link's user to Describe it, or narrow --groups"
                )));
            }
            offsets => offsets?,
        };
        let mut deleted = synced
            .remove(&group)
            .filter(|_| !is_share_group)
            .unwrap_or_default();
        offsets
            .iter()
            .for_each(|it| _ = deleted.remove(&(it.topic.clone(), it.partition)));
        offsets.extend(deleted.into_keys().map(|(topic, partition)| GroupOffset {
            topic,
            partition,
            offset: -1,
            metadata: String::new(),
        }));
        offsets.retain(|it| {
            usize::try_from(it.partition)
                .is_ok_and(|index| counts.get(&*it.topic).is_some_and(|count| index < *count))
        });
        if offsets
            .iter()
            .any(|it| it.metadata.len() + group.len() > 2 * METADATA_BYTES_MAX)
        {
            return Err(Error::refused(format!(
                "the name or the offset metadata of group {group} is too large: narrow --groups"
            )));
        }
        if !offsets.is_empty() {
            groups.push(SourceGroup {
                offsets: GroupOffsets {
                    group,
                    is_share_group,
                    is_minimum: false,
                    committed_before: None,
                    offsets,
                },
                has_members,
            });
        }
    }
    Ok(groups)
}

/// Offsets by group, topic and partition.
type LocalOffsets = BTreeMap<String, BTreeMap<(String, i32), i64>>;

/// Returns the offsets that this cluster's groups have in `topics`.
pub(super) async fn local(
    environment: &Environment,
    link: &Link,
    topics: &[MirroredTopic],
    only_synced: bool,
) -> Result<LocalOffsets> {
    let mut groups = LocalOffsets::new();
    for id in environment.read(|it| it.coordinators(OFFSETS_TOPIC)) {
        groups.extend(local_at(environment, link, id, topics, only_synced).await?);
    }
    Ok(groups)
}

/// Like [`local`], but for the groups of one coordinator.
pub(super) async fn local_at(
    environment: &Environment,
    link: &Link,
    coordinator: PartitionId,
    topics: &[MirroredTopic],
    only_synced: bool,
) -> Result<LocalOffsets> {
    let (broker, _) = environment
        .context
        .node
        .leader(coordinator)
        .ok_or_else(|| Error::unavailable("a group coordinator of this cluster is offline"))?;
    let request = PeerRequest::ListOffsets {
        partition: coordinator.partition.0,
        only_synced,
    };
    let all: Vec<(String, String, i32, i64)> =
        peers::call(environment, broker, &link.name, request).await?;

    let names = BTreeSet::from_iter(topics.iter().map(|it| &it.name));
    let mut groups = LocalOffsets::new();
    for (group, topic, partition, offset) in all.into_iter().filter(|it| names.contains(&it.1)) {
        groups
            .entry(group)
            .or_default()
            .insert((topic, partition), offset);
    }
    Ok(groups)
}

async fn offsets_of(
    client: &mut Client,
    group: &str,
    is_share_group: bool,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Vec<GroupOffset>, ClientError> {
    if !is_share_group {
        let all = commits_stable_in(client, group, is_wanted)
            .await?
            .into_iter();
        return Ok(all
            .map(|((topic, partition), (offset, metadata))| GroupOffset {
                topic,
                partition,
                offset,
                metadata,
            })
            .collect());
    }
    let groups = vec![DescribeShareGroupOffsetsRequestGroup {
        group_id: group.into(),
        topics: None,
    }];
    let (coordinator, what, mut offsets) = (
        client.coordinator(group).await?,
        format!("describing share group {group}"),
        Vec::new(),
    );
    for group in client
        .call_broker(coordinator, &DescribeShareGroupOffsetsRequest { groups })
        .await?
        .groups
    {
        ClientError::check(&what, group.error_code, group.error_message.as_deref())?;
        for topic in group.topics {
            for it in topic.partitions {
                ClientError::check(&what, it.error_code, it.error_message.as_deref())?;
                offsets.push(GroupOffset {
                    topic: topic.topic_name.to_string(),
                    partition: it.partition_index,
                    offset: it.start_offset,
                    metadata: String::new(),
                });
            }
        }
    }
    offsets.retain(|it| it.offset >= 0);
    Ok(offsets)
}

/// The groups and topics that do not get the source's offsets, because the group is in use here.
#[derive(Default)]
pub(crate) struct Skipped(BTreeSet<(String, String)>);

impl Skipped {
    fn describe((group, topic): &(String, String)) -> String {
        format!(
            "group {group} has members or commits in this cluster, so it does not get the source's offsets in topic {topic}"
        )
    }

    pub(super) fn contains(&self, group: &str, topic: &str) -> bool {
        self.0.contains(&(group.to_owned(), topic.to_owned()))
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        self.0.iter().map(Self::describe).collect()
    }

    /// Such a group may skip records, so a promotion needs the operator's consent.
    pub(crate) fn blockers(&self, topics: &[MirroredTopic]) -> Vec<String> {
        let strict = topics.iter().filter(|it| !it.mirror.keeps_local_offsets);
        let strict = BTreeSet::from_iter(strict.map(|it| &it.name));
        let remedy = "; stop its members and delete its offsets in that topic here, or pass --keep-local-offsets";
        self.0
            .iter()
            .filter(|it| strict.contains(&it.1))
            .map(|it| Self::describe(it) + remedy)
            .collect()
    }
}

/// Commits the offsets in this cluster.
pub(crate) async fn commit(
    environment: &Environment,
    link: &Link,
    groups: &[SourceGroup],
    dry_run: bool,
) -> Result<Skipped> {
    let (context, mut all) = (&environment.context, Skipped::default());
    if !groups.is_empty() && context.controller.topic_id(OFFSETS_TOPIC).is_none() {
        if dry_run {
            return Ok(all);
        }
        let configs =
            COORDINATOR_TOPIC_CONFIGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let topic = topics::new_topic(
            environment,
            OFFSETS_TOPIC,
            COORDINATOR_PARTITIONS,
            configs.into(),
        );
        refuse_any(topics::create(environment, link, vec![(topic, None)]).await?)?;
        let all = environment.read(|it| it.coordinators(OFFSETS_TOPIC));
        context
            .controller
            .wait_served(crate::environment::SOURCE_TIMEOUT, || {
                all.iter().all(|it| context.leader(*it).is_some())
            })
            .await;
    }

    let mut brokers = BTreeMap::<_, Vec<_>>::new();
    for all in groups.iter().map(|it| &it.offsets) {
        let GroupOffsets { group, offsets, .. } = all;
        let (broker, _) = context
            .node
            .leader(coordinator_of(environment, group)?)
            .ok_or_else(|| unavailable(group))?;
        let parts = offsets.chunks(OFFSETS_PER_COMMIT).map(|it| GroupOffsets {
            group: group.clone(),
            offsets: it.to_vec(),
            ..*all
        });
        brokers.entry(broker).or_default().extend(parts);
    }
    for (broker, commits) in brokers {
        for commits in commits.chunks(COMMITS_PER_CALL) {
            let skipped: Vec<Vec<String>> = peers::call(
                environment,
                broker,
                &link.name,
                PeerRequest::Offsets {
                    groups: commits.to_vec(),
                    dry_run,
                },
            )
            .await?;
            for (GroupOffsets { group, .. }, topics) in commits.iter().zip(skipped) {
                all.0
                    .extend(topics.into_iter().map(|it| (group.clone(), it)));
            }
        }
    }
    Ok(all)
}
