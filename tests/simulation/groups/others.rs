//! Clients that are not group members. Some only commit, and others only observe.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_describe::DescribedGroup;
use ottla_protocol::messages::{ConsumerGroupDescribeRequest, DescribeGroupsRequest};

use super::coordinator_client::{CoordinatorClient, REST};
use super::events::{LogicalTime, Shown};
use super::group_set::{GroupProtocols, GroupSet};
use super::member::{Identity, commit, offsets};
use super::{GroupContext, MEMBERLESS, OBSERVED_EVERY, Rng, TOPIC, partitions, streams};

const VERSION_DESCRIBE: i16 = 4;
const VERSION_DESCRIBE_CONSUMERS: i16 = 1;
/// How often a group of the consumer protocol is described.
const WATCHED_EVERY: Duration = Duration::from_millis(100);

/// Commits increasing offsets for random partitions to a group without members.
pub async fn commit_alone(stage: GroupContext, name: String, seed: u64) {
    let mut rng = Rng(seed);
    let mut line = CoordinatorClient::new(&stage, &name, MEMBERLESS);
    let no_member = Identity::no_member();
    let mut next: BTreeMap<i32, i64> = BTreeMap::new();
    loop {
        tokio::time::sleep(rng.between(5, 60) * stage.slowdown).await;
        let partition =
            i32::try_from(rng.below(TOPIC.partitions.unsigned_abs().into())).expect("few");
        for partition in [partition, (partition + 1) % TOPIC.partitions] {
            *next.entry(partition).or_default() += 1;
        }
        if let Ok(code) = commit(&stage, &mut line, MEMBERLESS, &no_member, &next).await {
            match code {
                ErrorCode::NONE | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => {}
                ErrorCode::COORDINATOR_NOT_AVAILABLE | ErrorCode::NOT_COORDINATOR => line.hang_up(),
                code => stage.log.lock().wrong(format!("{name} was told {code:?}")),
            }
        }
    }
}

/// Polls the committed offsets of a group forever.
pub async fn observe(stage: GroupContext, group: &'static str) {
    let mut line = CoordinatorClient::new(&stage, "observer", group);
    loop {
        // A request that was lost is repeated.
        let _ = offsets(&stage, &mut line, group, &partitions()).await;
        tokio::time::sleep(OBSERVED_EVERY * stage.slowdown).await;
    }
}

/// The description of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    pub state: String,
    /// The group's epoch, in the consumer protocol.
    pub epoch: Option<i32>,
    /// The sorted member ids.
    pub members: Vec<String>,
    /// Each member's epoch and partitions, in the consumer protocol.
    pub shares: BTreeMap<String, (i32, BTreeSet<i32>)>,
}

/// Describes a group of any protocol.
pub async fn describe(stage: &GroupContext, group: &'static str) -> Described {
    let mut line = CoordinatorClient::new(stage, "observer", group);
    loop {
        if !GroupSet::is_classic(group)
            && let Some(described) = describe_epochs(stage, &mut line, group).await
        {
            return described;
        }
        let request = DescribeGroupsRequest {
            groups: vec![group.into()],
            ..Default::default()
        };
        if let Ok(response) = line.call(VERSION_DESCRIBE, request).await
            && let Some(found) = response
                .groups
                .into_iter()
                .find(|group| !group.error_code.is_error())
        {
            let mut members: Vec<String> = found
                .members
                .iter()
                .map(|member| member.member_id.to_string())
                .collect();
            members.sort_unstable();
            let state = found.group_state.to_string();
            return Described {
                state,
                epoch: None,
                members,
                shares: BTreeMap::new(),
            };
        }
        // The coordinator may have changed.
        line.hang_up();
        tokio::time::sleep(REST).await;
    }
}

/// Describes a group whose members have epochs, and records them.
async fn describe_epochs(
    stage: &GroupContext,
    line: &mut CoordinatorClient,
    group: &'static str,
) -> Option<Described> {
    let sent = stage.log.now();
    let (state, epoch, shares) = if GroupSet::is_streams(group) {
        let found = streams::describe(line, group).await?;
        let shares = found.members.iter().map(|it| {
            let share = (it.member_epoch, streams::partitions_of(it));
            (it.member_id.to_string(), share)
        });
        (found.group_state, found.group_epoch, shares.collect())
    } else {
        let found = describe_consumers(line, group).await?;
        let shares = found.members.iter().map(|it| {
            let topics = it.assignment.topic_partitions.iter();
            let partitions = topics.flat_map(|topic| topic.partitions.iter().copied());
            (
                it.member_id.to_string(),
                (it.member_epoch, partitions.collect()),
            )
        });
        (found.group_state, found.group_epoch, shares.collect())
    };
    let described = Described {
        state: state.to_string(),
        epoch: Some(epoch),
        members: BTreeMap::keys(&shares).cloned().collect(),
        shares,
    };
    note_epochs(stage, group, &described, sent);
    Some(described)
}

/// Returns `None` if there is no reply, or the group is not of the consumer protocol.
async fn describe_consumers(
    line: &mut CoordinatorClient,
    group: &'static str,
) -> Option<DescribedGroup> {
    let request = ConsumerGroupDescribeRequest {
        group_ids: vec![group.into()],
        ..Default::default()
    };
    let response = line.call(VERSION_DESCRIBE_CONSUMERS, request).await.ok()?;
    let found = response.groups.into_iter().next()?;
    if matches!(
        found.error_code,
        ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE
    ) {
        line.hang_up();
    }
    (!found.error_code.is_error()).then_some(found)
}

fn note_epochs(stage: &GroupContext, group: &'static str, found: &Described, sent: LogicalTime) {
    let mut events = stage.log.lock();
    let told = events.now();
    let members = found
        .shares
        .iter()
        .map(|(member, (epoch, _))| (Some(member.clone()), *epoch));
    // The epochs of a group that migrates are interrupted by classic generations.
    let migrates = GroupSet::speaks(group) == Some(GroupProtocols::Both);
    let of_group = found.epoch.filter(|_| !migrates).map(|it| (None, it));
    for (member, epoch) in members.chain(of_group) {
        events.shown.push(Shown {
            group,
            member,
            epoch,
            sent,
            told,
        });
    }
}

/// Polls the description of a consumer protocol or streams group forever.
pub async fn watch(stage: GroupContext, group: &'static str) {
    let mut line = CoordinatorClient::new(&stage, "watcher", group);
    loop {
        let _ = describe_epochs(&stage, &mut line, group).await;
        tokio::time::sleep(WATCHED_EVERY).await;
    }
}

/// Commits as a non-member to a group that has members, and returns the error code.
pub async fn intrude(stage: &GroupContext, group: &'static str) -> ErrorCode {
    let mut line = CoordinatorClient::new(stage, "intruder", group);
    let no_member = Identity::no_member();
    let everything = partitions()
        .into_iter()
        .map(|partition| (partition, i64::from(i32::MAX)))
        .collect();
    loop {
        match commit(stage, &mut line, group, &no_member, &everything).await {
            Ok(ErrorCode::COORDINATOR_NOT_AVAILABLE | ErrorCode::NOT_COORDINATOR) | Err(_) => {
                line.hang_up()
            }
            Ok(code) => return code,
        }
        tokio::time::sleep(REST).await;
    }
}
