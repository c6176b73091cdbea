//! Reads the offsets of the source's groups, in a number of round trips that does not grow with them.
//! A group or a coordinator that fails keeps no other from being read.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin_client::links::Patterns;
use ottla_admin_client::links::view::Whom;
use ottla_admin_client::offset_fetch::{self, Commits};
use ottla_client::{Client, Connection};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup;
use ottla_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, FindCoordinatorRequest,
    ListGroupsRequest,
};
use ottla_state::links::Link;
use ottla_state::metadata::names::OFFSETS_TOPIC;

use super::offsets::{self, LocalOffsets};
use crate::environment::{Environment, MirroredTopic};
use crate::error::{Error, Result};
use crate::groups::{GroupOffset, SourceGroup};
use crate::source::{PIPELINED, SourceTopics};

const METADATA_BYTES_MAX: usize = 4096;
const GROUPS_PER_REQUEST: usize = 200;
/// The first version of FindCoordinator that supports multiple keys (KIP-699).
const KEYS_FROM: i16 = 4;

/// How much a reading must establish.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// The offsets of the listed groups.
    Listed,
    /// Also which of the offsets that were synced are gone. They get the offset -1.
    Deletions,
    /// Also that no transaction may replace an offset. Its records may be committed already.
    Final,
}

#[derive(Default)]
pub(crate) struct SourceGroups {
    /// The selected groups that have offsets in the topics.
    pub(crate) groups: Vec<SourceGroup>,
    /// Why groups are missing.
    pub(crate) errors: Vec<Error>,
}

#[derive(Clone, Copy, Default)]
struct Located {
    /// `None` if no coordinator lists it, or several.
    coordinator: Option<i32>,
    is_share_group: bool,
    has_members: Option<bool>,
}

pub(crate) async fn read(
    environment: &Environment,
    link: &Link,
    client: &mut Client,
    topics: &[MirroredTopic],
    depth: Depth,
) -> Result<SourceGroups> {
    let (coordinators, mut errors) = coordinators(environment, client, depth).await?;
    let mut synced = LocalOffsets::new();
    if depth != Depth::Listed && errors.is_empty() {
        match offsets::local(environment, link, topics, true).await {
            Ok(found) => synced = found,
            Err(error) => errors.push(error),
        }
    }
    let mut located = list(client, coordinators.clone(), &mut errors).await;
    // A listing omits deleted groups, but also those that the link's user may not describe.
    for group in synced.keys() {
        located.entry(group.clone()).or_default();
    }
    let wanted = Patterns::new(&link.groups).map_err(Error::invalid)?;
    located.retain(|group, _| wanted.matches(group));
    errors.extend(
        find_coordinators(client, &coordinators, &mut located)
            .await
            .err(),
    );

    let counts = BTreeMap::from_iter(topics.iter().map(|it| (it.name.as_str(), it.partitions)));
    let mut fetched = fetch(client, &located, depth, &|it| counts.contains_key(it)).await;
    let mut groups = Vec::new();
    for (group, it) in located {
        let commits = fetched.remove(&group).unwrap_or_else(|| Err(offline()));
        let synced = synced.remove(&group).filter(|_| !it.is_share_group);
        match commits
            .and_then(|found| to_offsets(&group, found, synced.unwrap_or_default(), &counts))
        {
            Ok(offsets) if offsets.is_empty() => {}
            Ok(offsets) => {
                let mut group = SourceGroup::at_least(group, it.is_share_group, offsets);
                (group.offsets.is_minimum, group.has_members) = (false, it.has_members);
                groups.push(group);
            }
            Err(error) => errors.push(error),
        }
    }
    Ok(SourceGroups { groups, errors })
}

fn offline() -> Error {
    Error::unavailable(
        "a group coordinator of the source is offline, or its brokers disagree about it",
    )
}

/// Returns the brokers to ask, and why they may not have all groups. A deposed coordinator still answers
/// with its old offsets, so it is left out.
async fn coordinators(
    environment: &Environment,
    client: &mut Client,
    depth: Depth,
) -> Result<(Vec<i32>, Vec<Error>)> {
    let whom = match depth {
        Depth::Listed => Whom::Replicas,
        Depth::Deletions | Depth::Final => Whom::All,
    };
    let source = SourceTopics::read(environment, client, Some(&[OFFSETS_TOPIC]), whom).await?;
    // Not every broker has this topic, or shows it to the link's user.
    let Some(topic) = source
        .listed(OFFSETS_TOPIC)
        .filter(|it| !it.partitions.is_empty())
    else {
        return Ok((client.brokers().keys().copied().collect(), Vec::new()));
    };
    let leaders = BTreeSet::from_iter(topic.partitions.iter().map(|it| it.leader_id));
    let mut errors = Vec::new();
    if depth != Depth::Listed && topic.partitions.iter().any(|it| !client.is_served(it)) {
        errors.push(offline());
    }
    if let Some((partition, why)) = source.0.first_dispute(OFFSETS_TOPIC) {
        let why = format!("partition {partition} of topic {OFFSETS_TOPIC}: {why}");
        errors.push(Error::unavailable(why));
    }
    Ok((leaders.into_iter().filter(|it| *it >= 0).collect(), errors))
}

async fn list(
    client: &mut Client,
    coordinators: Vec<i32>,
    errors: &mut Vec<Error>,
) -> BTreeMap<String, Located> {
    let request = |_, _: &Connection| vec![ListGroupsRequest::default()];
    let mut all = BTreeMap::new();
    for (broker, responses) in client.call_brokers(coordinators, PIPELINED, &request).await {
        let responses = responses.unwrap_or_else(|error| {
            errors.push(error.into());
            Vec::new()
        });
        for response in responses {
            if response.error_code.is_error() {
                let why = format!(
                    "broker {broker} of the source lists no groups: {}",
                    response.error_code
                );
                errors.push(Error::unavailable(why));
            }
            for group in response.groups {
                let (name, state) = (group.group_id.to_string(), &*group.group_state);
                let located = Located {
                    coordinator: (!all.contains_key(&name)).then_some(broker),
                    is_share_group: group.group_type.eq_ignore_ascii_case("share"),
                    has_members: (!state.is_empty() && !all.contains_key(&name))
                        .then(|| !["Empty", "Dead"].contains(&state)),
                };
                all.insert(name, located);
            }
        }
    }
    all
}

/// Asks for the coordinators that the listings have not shown. A deposed one still names itself, so all of
/// `brokers` must agree.
async fn find_coordinators(
    client: &mut Client,
    brokers: &[i32],
    groups: &mut BTreeMap<String, Located>,
) -> Result<()> {
    let unknown = groups.iter().filter(|(_, it)| it.coordinator.is_none());
    let unknown = Vec::from_iter(unknown.map(|(name, _)| name.clone()));
    if unknown.is_empty() {
        return Ok(());
    }
    let requests = |_, connection: &Connection| {
        let batch = |names: &[String]| FindCoordinatorRequest {
            coordinator_keys: names.iter().map(|it| it.as_str().into()).collect(),
            ..Default::default()
        };
        let single = |name: &String| FindCoordinatorRequest {
            key: name.as_str().into(),
            ..Default::default()
        };
        match connection.version(ApiKey::FindCoordinator) {
            Ok(KEYS_FROM..) => unknown.chunks(GROUPS_PER_REQUEST).map(batch).collect(),
            _ => unknown.iter().map(single).collect(),
        }
    };
    let mut named = BTreeMap::<String, BTreeSet<Option<i32>>>::new();
    for (_, responses) in (client.call_brokers(brokers.to_vec(), PIPELINED, &requests)).await {
        let (responses, mut found) = (responses?, Vec::new());
        for (response, name) in responses.iter().zip(&unknown) {
            match &response.coordinators[..] {
                [] => found.push((name.as_str(), response.error_code, response.node_id)),
                all => found.extend(all.iter().map(|it| (&*it.key, it.error_code, it.node_id))),
            }
        }
        for (name, code, node) in found {
            let coordinator = match code {
                // Any broker's answer to OffsetFetch then names the missing permission.
                ErrorCode::GROUP_AUTHORIZATION_FAILED => brokers.first().copied(),
                _ => (!code.is_error()).then_some(node),
            };
            (named.entry(name.to_owned()).or_default()).insert(coordinator);
        }
    }
    for (name, mut all) in named.into_iter().filter(|(_, it)| it.len() == 1) {
        if let Some(group) = groups.get_mut(&name) {
            group.coordinator = all.pop_first().flatten();
        }
    }
    Ok(())
}

async fn fetch(
    client: &mut Client,
    groups: &BTreeMap<String, Located>,
    depth: Depth,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
) -> BTreeMap<String, Result<Commits>> {
    let [mut plain, mut shared] = [(); 2].map(|()| BTreeMap::<i32, Vec<&str>>::new());
    for (name, it) in groups {
        let kind = if it.is_share_group {
            &mut shared
        } else {
            &mut plain
        };
        if let Some(coordinator) = it.coordinator {
            kind.entry(coordinator).or_default().push(name);
        }
    }

    let mut all = BTreeMap::new();
    let mut add = |names: &[&str], outcomes: Result<Vec<Result<Commits, ErrorCode>>>| {
        for (index, name) in names.iter().enumerate() {
            let outcome = outcomes.as_ref().map_err(Error::clone);
            let outcome =
                outcome.and_then(|it| it[index].clone().or_else(|code| judge(name, code)));
            all.insert((*name).to_owned(), outcome);
        }
    };
    let requests = |broker, connection: &Connection| {
        let version = connection.version(ApiKey::OffsetFetch).unwrap_or(0);
        offset_fetch::requests(version, &plain[&broker], depth == Depth::Final)
    };
    let brokers = plain.keys().copied().collect();
    for (broker, responses) in client.call_brokers(brokers, PIPELINED, &requests).await {
        let outcomes = responses.map(|it| offset_fetch::outcomes(&plain[&broker], &it, is_wanted));
        add(&plain[&broker], outcomes.map_err(Error::from));
    }
    let requests = |broker, _: &Connection| {
        let group = |name: &&str| DescribeShareGroupOffsetsRequestGroup {
            group_id: (*name).into(),
            topics: None,
        };
        let chunks = shared[&broker].chunks(GROUPS_PER_REQUEST);
        let request = |names: &[&str]| DescribeShareGroupOffsetsRequest {
            groups: names.iter().map(group).collect(),
        };
        chunks.map(request).collect()
    };
    let brokers = shared.keys().copied().collect();
    for (broker, responses) in client.call_brokers(brokers, PIPELINED, &requests).await {
        let outcomes = responses.map(|it| start_offsets(&shared[&broker], &it));
        add(&shared[&broker], outcomes.map_err(Error::from));
    }
    all
}

fn judge(group: &str, code: ErrorCode) -> Result<Commits> {
    let failed = format!("the source returns {code} for the offsets of group {group}");
    match code {
        ErrorCode::GROUP_ID_NOT_FOUND => Ok(Commits::new()),
        ErrorCode::GROUP_AUTHORIZATION_FAILED => Err(Error::refused(format!(
            "the source denies access to group {group}: allow the link's user to Describe it, or narrow --groups"
        ))),
        _ if code.is_retriable() => Err(Error::unavailable(failed)),
        _ => Err(Error::refused(format!("{failed}; see its log"))),
    }
}

fn start_offsets(
    groups: &[&str],
    responses: &[DescribeShareGroupOffsetsResponse],
) -> Vec<Result<Commits, ErrorCode>> {
    let answered = responses.iter().flat_map(|it| &it.groups);
    let answered = BTreeMap::from_iter(answered.map(|it| (&*it.group_id, it)));
    let check = |code: ErrorCode| if code.is_error() { Err(code) } else { Ok(()) };
    let outcome = |name: &&str| {
        let group = answered.get(name).ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
        check(group.error_code)?;
        let mut starts = Commits::new();
        for topic in &group.topics {
            for it in &topic.partitions {
                check(it.error_code)?;
                let partition = (topic.topic_name.to_string(), it.partition_index);
                starts.insert(partition, (it.start_offset, String::new()));
            }
        }
        starts.retain(|_, (offset, _)| *offset >= 0);
        Ok(starts)
    };
    groups.iter().map(outcome).collect()
}

/// Returns a group's offsets in the mirrored partitions, and -1 for each `synced` one that is gone.
fn to_offsets(
    group: &str,
    mut commits: Commits,
    synced: BTreeMap<(String, i32), i64>,
    counts: &BTreeMap<&str, usize>,
) -> Result<Vec<GroupOffset>> {
    for partition in synced.into_keys() {
        commits.entry(partition).or_insert((-1, String::new()));
    }
    commits.retain(|(topic, partition), _| {
        let count = counts.get(topic.as_str()).copied().unwrap_or(0);
        usize::try_from(*partition).is_ok_and(|it| it < count)
    });
    if (commits.values()).any(|(_, metadata)| metadata.len() + group.len() > 2 * METADATA_BYTES_MAX)
    {
        return Err(Error::refused(format!(
            "the name or the offset metadata of group {group} is too large: narrow --groups"
        )));
    }
    let offsets = commits
        .into_iter()
        .map(|((topic, partition), (offset, metadata))| GroupOffset {
            topic,
            partition,
            offset,
            metadata,
        });
    Ok(offsets.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mirrored_partitions_are_synced_and_missing_ones_are_deleted() {
        let key = |topic: &str, partition| (topic.to_owned(), partition);
        let commits =
            [key("a", 0), key("a", 2), key("other", 0)].map(|it| (it, (7, String::new())));
        let synced = [key("a", 0), key("a", 1)].map(|it| (it, 3));
        let offsets = to_offsets("g", commits.into(), synced.into(), &[("a", 2)].into()).unwrap();
        let offsets = Vec::from_iter(offsets.iter().map(|it| (it.partition, it.offset)));
        assert_eq!(offsets, [(0, 7), (1, -1)]);
    }

    #[test]
    fn only_an_unknown_group_counts_as_having_no_offsets() {
        let outcome = |code| judge("g", code).map_err(|it| it.is_transient());
        assert_eq!(outcome(ErrorCode::GROUP_ID_NOT_FOUND), Ok(Commits::new()));
        assert_eq!(outcome(ErrorCode::NOT_COORDINATOR), Err(true));
        assert_eq!(outcome(ErrorCode::UNSTABLE_OFFSET_COMMIT), Err(true));
        assert_eq!(outcome(ErrorCode::GROUP_AUTHORIZATION_FAILED), Err(false));
    }
}
