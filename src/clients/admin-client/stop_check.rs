//! Decides whether every partition and the controller can still take a write without one broker.

use std::collections::{BTreeMap, BTreeSet};

use crate::AdminError;
use ottla_base::list::abbreviated;
use ottla_client::{Client, ClientError};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_quorum::{
    DescribeQuorumRequestPartition, DescribeQuorumRequestTopic,
};
use ottla_protocol::messages::{DescribeQuorumRequest, MetadataRequest};
use ottla_state::metadata::names::is_internal;

use crate::broker_probe::{avoid_degraded, report_of};
use crate::cluster_status::{describe, list_reassignments, of_metadata, partitions};
use crate::health::{Partition, Reassignment};
use crate::topics::min_insync_replicas;

/// Whether a broker can stop.
#[derive(Debug)]
pub enum Verdict {
    /// Writes continue without it.
    Admitted,
    /// It is not running.
    IsDown,
    /// The broker cannot stop now, but a retry may succeed.
    NotNow(String),
    /// The broker cannot stop until a topic or the cluster is changed.
    Never(String),
}

impl Verdict {
    fn with_causes(self, causes: impl IntoIterator<Item = String>) -> Self {
        match self {
            Self::NotNow(why) => {
                Self::NotNow(causes.into_iter().fold(why, |why, it| why + "; " + &it))
            }
            other => other,
        }
    }
}

/// Checks that the controller and every partition keep enough in-sync replicas without the broker.
/// With `allow_offline`, those that could never do without it are left out.
///
/// # Errors
/// Fails if the cluster has no such broker or no controller, or if a request fails.
pub async fn check_stop(
    client: &mut Client,
    broker: i32,
    allow_offline: bool,
) -> Result<Verdict, AdminError> {
    let degraded = Box::pin(avoid_degraded(client)).await?;
    let brokers = describe(client).await?.brokers;
    let Some(described) = brokers.iter().find(|it| it.broker_id == broker) else {
        return Err(AdminError::NotFound(format!(
            "the cluster has no broker {broker}"
        )));
    };
    // Require a controller: a broker without one may be cut off from the cluster and report stale
    // state for the others.
    let mut controller = controller(client).await?;
    controller.is_changing = controller.voters.len() < 3 && brokers.len() >= 3;
    if described.is_fenced {
        return Ok(Verdict::IsDown);
    }

    // The ISR still has a degraded leader, and the controller's quorum any degraded voter.
    let listed: BTreeSet<i32> = brokers
        .iter()
        .filter(|it| !it.is_fenced && !degraded.contains(&it.broker_id))
        .map(|it| it.broker_id)
        .collect();
    let mut quorums = Box::pin(partition_quorums(client)).await?;
    quorums.push(controller);
    let others = degraded.iter().filter(|id| **id != broker);
    let causes = others.map(|id| format!("broker {id} is degraded"));
    match evaluate_quorums(&quorums, broker, &listed, allow_offline) {
        Verdict::Admitted => {
            Box::pin(ask_neighbors(
                client,
                (broker, allow_offline),
                quorums,
                &listed,
            ))
            .await
        }
        refused => Ok(refused.with_causes(causes)),
    }
}

/// A broker that has just crashed, has one poor link, or could not open an idle partition, is still
/// listed as in sync by the others.
async fn ask_neighbors(
    client: &mut Client,
    (broker, allow_offline): (i32, bool),
    mut quorums: Vec<Quorum>,
    listed: &BTreeSet<i32>,
) -> Result<Verdict, AdminError> {
    let (mut poor_links, mut causes) = (BTreeSet::new(), Vec::new());
    let (mut up, mut offline) = (BTreeSet::new(), BTreeSet::new());
    let affected = quorums.iter().filter(|it| it.voters.contains(&broker));
    let neighbors: BTreeSet<i32> = affected.flat_map(|it| it.voters.iter().copied()).collect();
    let asked = listed.intersection(&neighbors).copied();
    for id in asked.filter(|id| *id != broker) {
        let responses = async {
            Ok::<_, ClientError>((report_of(client, id).await?, offline_on(client, id).await?))
        };
        let (report, names) = match responses.await {
            Err(error) if error.is_retriable() => continue,
            responses => responses?,
        };
        // Otherwise the outage of a token issuer would spread with each restart.
        if report.lacks_token_keys && !report_of(client, broker).await?.lacks_token_keys {
            return Ok(Verdict::NotNow(format!(
                "broker {id} has not fetched oauth.jwks yet"
            )));
        }
        offline.extend(names.into_iter().map(|name| (name, id)));
        poor_links.extend(
            report
                .poor_links
                .iter()
                .map(|peer| (id.min(*peer), id.max(*peer))),
        );
        let is_unwritable = report.unwritable_brokers.contains(&id);
        if report.brokers_with_stalled_disk.contains(&id)
            || (is_unwritable && report.brokers_with_poor_links.contains(&id))
        {
            causes.push(format!("broker {id} is degraded"));
        } else if is_unwritable {
            causes.push(format!("disk full on broker {id}"));
        } else {
            up.insert(id);
        }
    }
    poor_links.retain(|(one, other)| up.contains(one) && up.contains(other));
    causes.extend(
        poor_links
            .iter()
            .map(|(a, b)| format!("poor link between brokers {a} and {b}")),
    );
    for Quorum { name, in_sync, .. } in &mut quorums {
        in_sync.retain(|id| !offline.contains(&(name.clone(), *id)));
        // Only one end of a poor link counts.
        for (one, other) in &poor_links {
            if in_sync.contains(one) {
                in_sync.retain(|id| id != other);
            }
        }
    }
    Ok(evaluate_quorums(&quorums, broker, &up, allow_offline).with_causes(causes))
}

/// Returns the names of the partitions whose local replicas `broker` reports as offline.
async fn offline_on(client: &mut Client, broker: i32) -> Result<Vec<String>, ClientError> {
    let request = MetadataRequest {
        topics: None,
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let all = client
        .call_broker(broker, &request)
        .await?
        .topics
        .into_iter()
        .flat_map(of_metadata);
    Ok(all
        .filter(|it| it.offline.contains(&broker))
        .map(|it| name_of(&it))
        .collect())
}

/// `replicas` comes from a separate request, so it may be older or newer than the reassignment.
fn old_and_new_voters(replicas: &[i32], adding: &[i32], removing: &[i32]) -> [Vec<i32>; 2] {
    let staying = replicas
        .iter()
        .filter(|it| !adding.contains(it) && !removing.contains(it));
    // A broker whose disk was wiped is in both lists: it remains a voter but is not in sync.
    [removing, adding].map(|more| staying.clone().chain(more).copied().collect())
}

fn name_of(partition: &Partition) -> String {
    format!("partition {}-{}", partition.topic, partition.partition)
}

/// A set of voters, of which a majority must be in sync.
#[derive(Clone)]
struct Quorum {
    name: String,
    voters: Vec<i32>,
    in_sync: Vec<i32>,
    /// `min.insync.replicas`, or 1 if it does not apply.
    min_in_sync: usize,
    /// Whether other voters are about to replace these.
    is_changing: bool,
}

fn evaluate_quorums(
    quorums: &[Quorum],
    broker: i32,
    up: &BTreeSet<i32>,
    allow_offline: bool,
) -> Verdict {
    let affected = quorums
        .iter()
        .filter(|quorum| quorum.voters.contains(&broker));
    let (small, others): (Vec<_>, Vec<_>) = affected.partition(|quorum| quorum.voters.len() < 3);
    let list = |all: &[&Quorum]| abbreviated(all.iter().map(|it| &it.name), 1);
    let refuse = |all: &[&Quorum], why: &str| {
        let lasting = Vec::from_iter(all.iter().copied().filter(|it| !it.is_changing));
        match lasting.is_empty() {
            true => Verdict::NotNow(format!(
                "{} cannot do without it until new replicas have caught up",
                list(all)
            )),
            false => Verdict::Never(format!("{} {why}, or pass --allow-offline", list(&lasting))),
        }
    };
    if !small.is_empty() && !allow_offline {
        return refuse(
            &small,
            "would go offline, with fewer than three replicas: add replicas",
        );
    }

    let (need_all, mut below_minimum): (Vec<&Quorum>, Vec<&Quorum>) = others
        .iter()
        .copied()
        .partition(|quorum| quorum.min_in_sync >= quorum.voters.len());
    if !need_all.is_empty() && !allow_offline {
        let why = "would reject acks=all writes, because min.insync.replicas requires every replica: lower it";
        return refuse(&need_all, why);
    }

    let remaining = |quorum: &Quorum| {
        let stays = |voter: &&i32| {
            **voter != broker && up.contains(voter) && quorum.in_sync.contains(voter)
        };
        quorum.voters.iter().filter(stays).count()
    };
    let mut below_majority: Vec<&Quorum> = others;
    below_majority.retain(|&quorum| 2 * remaining(quorum) <= quorum.voters.len());
    below_minimum.retain(|&quorum| remaining(quorum) < quorum.min_in_sync);
    match (&below_majority[..], &below_minimum[..]) {
        ([], []) => Verdict::Admitted,
        ([], at_risk) => Verdict::NotNow(format!(
            "{} would fall below min.insync.replicas",
            list(at_risk)
        )),
        (at_risk, _) => Verdict::NotNow(format!(
            "{} would lose the majority of in-sync replicas",
            list(at_risk)
        )),
    }
}

async fn controller(client: &mut Client) -> Result<Quorum, ClientError> {
    let partitions = vec![DescribeQuorumRequestPartition { partition_index: 0 }];
    let topics = vec![DescribeQuorumRequestTopic {
        topic_name: "__cluster_metadata".into(),
        partitions,
    }];
    let response = client.call_any(&DescribeQuorumRequest { topics }).await?;
    if response.error_code == ErrorCode::BROKER_NOT_AVAILABLE {
        return Err(ClientError::NoLeader {
            topic: "__cluster_metadata".to_owned(),
            partition: 0,
        });
    }
    ClientError::check(
        "DescribeQuorum",
        response.error_code,
        response.error_message.as_deref(),
    )?;

    let mut quorum = Quorum {
        name: "the controller".to_owned(),
        voters: Vec::new(),
        in_sync: Vec::new(),
        min_in_sync: 1,
        is_changing: false,
    };
    for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
        ClientError::check(
            "DescribeQuorum",
            partition.error_code,
            partition.error_message.as_deref(),
        )?;
        for voter in &partition.current_voters {
            quorum.voters.push(voter.replica_id);
            quorum.in_sync.extend(
                (voter.log_end_offset >= partition.high_watermark).then_some(voter.replica_id),
            );
        }
    }
    Ok(quorum)
}

/// Returns the quorums of all partitions. A partition that is being reassigned has two, because
/// both the old and the new replica set need a majority.
async fn partition_quorums(client: &mut Client) -> Result<Vec<Quorum>, ClientError> {
    let all = partitions(client).await?;
    let moves = list_reassignments(client).await?;
    let moves: BTreeMap<_, &Reassignment> = moves
        .iter()
        .map(|it| ((it.topic.as_str(), it.partition), it))
        .collect();

    // The coordinators' writes to internal topics need only a majority.
    let mut topics = Vec::from_iter(all.iter().map(|it| it.topic.as_str()));
    topics.dedup();
    topics.retain(|name| !is_internal(name));
    let minimums = min_insync_replicas(client, &topics).await?;

    let mut quorums = Vec::new();
    for partition in &all {
        let name = name_of(partition);
        // The in-sync replicas of a leaderless partition are not known.
        let is_in_sync = |it: &&i32| partition.leader >= 0 && !partition.offline.contains(it);
        let in_sync = partition
            .in_sync
            .iter()
            .filter(is_in_sync)
            .copied()
            .collect();
        let quorum = Quorum {
            name,
            voters: partition.replicas.clone(),
            in_sync,
            min_in_sync: minimums.get(&partition.topic).copied().unwrap_or(1),
            is_changing: false,
        };
        let Some(Reassignment {
            adding, removing, ..
        }) = moves.get(&(partition.topic.as_str(), partition.partition))
        else {
            quorums.push(quorum);
            continue;
        };
        let [old, new] = old_and_new_voters(&quorum.voters, adding, removing);
        for (voters, is_changing) in [(old, true), (new, false)] {
            quorums.push(Quorum {
                voters,
                is_changing,
                ..quorum.clone()
            });
        }
    }
    Ok(quorums)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(voters: &[i32], in_sync: &[i32], up: &[i32], allow_offline: bool) -> &'static str {
        let quorum = Quorum {
            name: "p".to_owned(),
            voters: voters.to_vec(),
            in_sync: in_sync.to_vec(),
            min_in_sync: 1,
            is_changing: false,
        };
        verdict_of(quorum, up, allow_offline)
    }

    fn verdict_of(quorum: Quorum, up: &[i32], allow_offline: bool) -> &'static str {
        match evaluate_quorums(&[quorum], 1, &up.iter().copied().collect(), allow_offline) {
            Verdict::Admitted | Verdict::IsDown => "yes",
            Verdict::NotNow(_) => "wait",
            Verdict::Never(_) => "never",
        }
    }

    #[test]
    fn min_insync_replicas_must_stay_in_sync_without_the_broker() {
        for (replicas, min_in_sync, in_sync, expected) in [
            (3, 2, 1..=3, ["yes", "yes"]),
            (3, 3, 1..=3, ["never", "yes"]),
            (3, 4, 1..=3, ["never", "yes"]),
            (3, 3, 1..=2, ["never", "wait"]),
            (5, 4, 1..=5, ["yes", "yes"]),
            (5, 4, 1..=4, ["wait", "wait"]),
            (5, 4, 2..=5, ["yes", "yes"]),
        ] {
            let quorum = Quorum {
                name: "p".to_owned(),
                voters: (1..=replicas).collect(),
                in_sync: in_sync.collect(),
                min_in_sync,
                is_changing: false,
            };
            let found = [false, true].map(|it| verdict_of(quorum.clone(), &quorum.voters, it));
            assert_eq!(found, expected, "{min_in_sync} of {:?}", quorum.in_sync);
        }
    }

    #[test]
    fn a_majority_must_stay_up_and_in_sync_without_the_broker() {
        let all = [1, 2, 3, 4, 5];
        assert_eq!(verdict(&[1, 2, 3], &[2, 3], &all, false), "yes");
        assert_eq!(verdict(&[1, 2, 3], &[1, 2], &all, true), "wait");
        assert_eq!(verdict(&[1, 2, 3], &all, &[1, 2], true), "wait");
        assert_eq!(verdict(&[1, 2, 3, 4], &[1, 2, 3], &all, true), "wait");
        assert_eq!(verdict(&all, &[1, 2, 3, 4], &all, false), "yes");
        assert_eq!(
            verdict(&[2, 3, 4], &[], &all, false),
            "yes",
            "the broker has no replica"
        );
        assert_eq!(
            [false, true].map(|allow| verdict(&[1, 2], &all, &all, allow)),
            ["never", "yes"]
        );
    }

    #[test]
    fn too_few_voters_are_worth_waiting_for_while_more_are_added() {
        for (voters, min_in_sync) in [(vec![1], 1), (vec![1, 2, 3], 3)] {
            let quorum = Quorum {
                name: "p".to_owned(),
                in_sync: voters.clone(),
                voters,
                min_in_sync,
                is_changing: true,
            };
            assert_eq!(verdict_of(quorum, &[1, 2, 3], false), "wait");
        }
    }

    #[test]
    fn a_reassignment_has_the_same_voters_whenever_the_metadata_was_read() {
        for replicas in [&[1, 2, 3][..], &[1, 2, 4, 3], &[1, 2, 4]] {
            let voters = old_and_new_voters(replicas, &[4], &[3]);
            assert_eq!(voters, [[1, 2, 3], [1, 2, 4]], "{replicas:?}");
        }
        assert_eq!(old_and_new_voters(&[1, 2, 3], &[3], &[3]), [[1, 2, 3]; 2]);
    }
}
