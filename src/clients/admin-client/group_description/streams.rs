//! Describes a streams group (KIP-1071) in the format of the other groups.

use std::collections::{BTreeMap, BTreeSet};

use crate::AdminError;
use ottla_client::Client;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::streams_group_heartbeat::TaskIds;
use ottla_protocol::messages::{StreamsGroupDescribeRequest, streams_group_describe as describe};

use super::{Assignment, Group, Kind, Member, check, missing_from_response};

/// What a member of a streams group has besides partitions. Tasks are named as in Kafka Streams,
/// such as `0_3`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsMember {
    /// The id of the process in which this stream thread runs.
    pub process: String,
    /// The address for interactive queries.
    pub endpoint: Option<String>,
    /// The active tasks.
    pub active: Vec<String>,
    /// The standby tasks.
    pub standby: Vec<String>,
    /// The tasks whose state is being restored so that they can move here.
    pub warmup: Vec<String>,
}

impl StreamsMember {
    /// Iterates over the roles in which the member has tasks, each with a list of them.
    pub fn roles(&self) -> impl Iterator<Item = (&'static str, String)> {
        let roles = [
            ("active", &self.active),
            ("standby", &self.standby),
            ("warm-up", &self.warmup),
        ];
        roles
            .into_iter()
            .filter(|(_, tasks)| !tasks.is_empty())
            .map(|(role, tasks)| (role, tasks.join(", ")))
    }
}

/// The topics that each subtopology reads, with their partition counts.
type Inputs<'a> = BTreeMap<&'a str, Vec<(&'a str, i32)>>;

/// Returns `None` if there is no streams group with this name.
pub(super) async fn describe(
    client: &mut Client,
    name: &str,
    mut coordinator: i32,
) -> Result<Option<Group>, AdminError> {
    if client
        .broker(coordinator)
        .await?
        .version(ApiKey::StreamsGroupDescribe)
        .is_err()
    {
        return Ok(None);
    }
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![name.into()],
        ..Default::default()
    };
    let asked = client.call_coordinator(name, &mut coordinator, &request, |it| {
        Some(it.groups.first()?.error_code)
    });
    let group = asked
        .await?
        .groups
        .into_iter()
        .next()
        .ok_or_else(|| missing_from_response(name))?;
    if matches!(
        group.error_code,
        ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNSUPPORTED_VERSION
    ) {
        return Ok(None);
    }
    check(name, group.error_code, group.error_message.as_deref())?;

    let subtopologies = || {
        group
            .topology
            .iter()
            .flat_map(|it| it.subtopologies.iter().flatten())
    };
    let changelogs = subtopologies()
        .flat_map(|it| &it.state_changelog_topics)
        .map(|it| it.name.as_str());
    let names: BTreeSet<&str> = subtopologies()
        .flat_map(topics_read_by)
        .chain(changelogs)
        .collect();
    let topics = client
        .metadata(Some(&Vec::from_iter(names)), false)
        .await?
        .topics;
    let sizes: BTreeMap<&str, i32> = topics
        .iter()
        .filter_map(|it| Some((it.name.as_deref()?, it.partitions.len().try_into().ok()?)))
        .collect();
    let inputs = subtopologies().map(|it| {
        let sized = topics_read_by(it).filter_map(|topic| Some((topic, *sizes.get(topic)?)));
        (it.subtopology_id.as_str(), sized.collect())
    });
    let inputs: Inputs<'_> = inputs.collect();
    Ok(Some(Group {
        kind: Kind::Streams,
        state: group.group_state.to_string(),
        coordinator,
        protocol_type: Kind::Streams.name().to_owned(),
        protocol: group
            .assignor_name
            .as_deref()
            .unwrap_or_default()
            .to_owned(),
        epochs: Some((group.group_epoch, group.assignment_epoch)),
        missing_topics: topics
            .iter()
            .filter(|it| it.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            .filter_map(|it| Some(it.name.as_ref()?.to_string()))
            .collect(),
        members: group.members.iter().map(|it| member(it, &inputs)).collect(),
    }))
}

fn topics_read_by(subtopology: &describe::Subtopology) -> impl Iterator<Item = &str> {
    let repartitioned = subtopology
        .repartition_source_topics
        .iter()
        .map(|it| &it.name);
    subtopology
        .source_topics
        .iter()
        .chain(repartitioned)
        .map(|it| it.as_str())
}

fn member(member: &describe::Member, inputs: &Inputs<'_>) -> Member {
    let names = |tasks: &[TaskIds]| {
        let each = tasks.iter().flat_map(|it| {
            it.partitions
                .iter()
                .map(|at| format!("{}_{at}", it.subtopology_id))
        });
        each.collect()
    };
    Member {
        id: member.member_id.to_string(),
        instance: member.instance_id.as_ref().map(ToString::to_string),
        client: member.client_id.to_string(),
        host: member.client_host.to_string(),
        kind: Some(Kind::Streams),
        epoch: Some(member.member_epoch),
        share: partitions(&member.assignment.active_tasks, inputs),
        target: partitions(&member.target_assignment.active_tasks, inputs),
        streams: Some(StreamsMember {
            process: member.process_id.to_string(),
            endpoint: member
                .user_endpoint
                .as_ref()
                .map(|it| format!("{}:{}", it.host, it.port)),
            active: names(&member.assignment.active_tasks),
            standby: names(&member.assignment.standby_tasks),
            warmup: names(&member.assignment.warmup_tasks),
        }),
    }
}

/// A task reads its partition of each input topic that has so many.
fn partitions(tasks: &[TaskIds], inputs: &Inputs<'_>) -> Assignment {
    let topics = tasks.iter().flat_map(|tasks| {
        inputs
            .get(&*tasks.subtopology_id)
            .into_iter()
            .flatten()
            .map(|(topic, size)| {
                let partitions: Vec<i32> = tasks
                    .partitions
                    .iter()
                    .copied()
                    .filter(|it| it < size)
                    .collect();
                ((*topic).to_owned(), partitions)
            })
    });
    Assignment::sorted(topics.filter(|(_, partitions)| !partitions.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_reads_only_the_partitions_that_its_topics_have() {
        let inputs = Inputs::from([("0", vec![("wide", 4), ("narrow", 2), ("single", 1)])]);
        let tasks = [TaskIds {
            subtopology_id: "0".into(),
            partitions: vec![3, 1],
        }];
        let expected = vec![
            ("narrow".to_owned(), vec![1]),
            ("wide".to_owned(), vec![1, 3]),
        ];
        assert_eq!(
            partitions(&tasks, &inputs),
            Assignment::Partitions(expected)
        );
    }
}
