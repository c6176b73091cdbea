//! Tests one Raft group across several brokers: replication, elections, and adding replicas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::VoteRequest;
use ottla_base::ids::{
    BrokerId, Incarnation, Offset, PartitionId, RaftIndex, ReplicaId, Term, TopicId,
};
use ottla_protocol::batch::BATCH_BYTES_MAX;
use ottla_state::partition::Command as PartitionCommand;

use crate::cluster_kit::{Cluster, ID, batch_of, replica};
use crate::entries::{entry, new_entry};
use crate::group::ProposeError;
use crate::transport::client::GroupNetwork;
use crate::transport::{Peers, VoteKind, VotePolicy};
use crate::types::{Command, RaftMembership, RaftVote};

async fn produce(cluster: &Cluster, broker: i32, term: Term, records: std::ops::Range<i64>) {
    for offset in records {
        let proposed = cluster
            .propose(broker, term, &format!("record {offset}"))
            .await
            .unwrap();
        assert_eq!(proposed.applied.base_offset, Offset(offset));
    }
}

async fn all_have(cluster: &Cluster, brokers: &[i32], offset: i64) {
    let has = |cluster: &Cluster, broker: i32| {
        cluster
            .applied_state(broker)
            .is_some_and(|seen| seen.next_offset == Offset(offset))
    };
    let have = |cluster: &Cluster| brokers.iter().all(|broker| has(cluster, *broker));
    cluster
        .until(&format!("{brokers:?} have {offset} records"), have)
        .await;
}

#[tokio::test(start_paused = true)]
async fn followers_replicate_acknowledged_entries_byte_for_byte() {
    let cluster = Cluster::start(3, 3).await;
    let term = cluster.elect(2).await;
    produce(&cluster, 2, term, 0..50).await;
    all_have(&cluster, &[1, 2, 3], 50).await;
    let entries = cluster.entries(2);
    assert_eq!(cluster.entries(1), entries);
    assert_eq!(cluster.entries(3), entries);
    assert_eq!(cluster.group(1).leader(), Some(replica(2)));
    assert_eq!(
        cluster.propose(1, term, "from a follower").await,
        Err(ProposeError::NotLeader)
    );
}

#[tokio::test(start_paused = true)]
async fn a_restarted_follower_catches_up_on_the_entries_it_missed() {
    let mut cluster = Cluster::start(3, 3).await;
    let term = cluster.elect(1).await;
    produce(&cluster, 1, term, 0..10).await;
    cluster.kill(3).await;
    produce(&cluster, 1, term, 10..300).await;
    cluster.boot(3).await;
    cluster.group(1).heartbeat().await;
    all_have(&cluster, &[1, 2, 3], 300).await;
    assert_eq!(cluster.entries(3), cluster.entries(1));
}

#[tokio::test(start_paused = true)]
async fn a_batch_of_the_maximum_size_is_replicated_to_every_broker() {
    let cluster = Cluster::start(3, 3).await;
    let term = cluster.elect(1).await;
    let largest = usize::try_from(BATCH_BYTES_MAX).unwrap();
    let around = batch_of("").len();
    // The record length and value length are varints, which need extra bytes for a large value.
    let text = "x".repeat(largest - around - 6);
    assert_eq!(batch_of(&text).len(), largest);
    cluster.propose(1, term, &text).await.unwrap();
    all_have(&cluster, &[1, 2, 3], 1).await;
}

/// The time allowed for a replica to catch up once it is reachable again: a few heartbeats plus
/// opening a session.
const CATCH_UP_MAX: Duration = Duration::from_millis(400);

/// Returns the longest time that broker 3 needs to catch up after an outage. The outages vary in
/// length, so that they end at different points between heartbeats and between the leader's
/// retries.
async fn longest_wait(
    cluster: &mut Cluster,
    goes: impl AsyncFn(&mut Cluster),
    comes: impl AsyncFn(&mut Cluster),
) -> Duration {
    let term = cluster.elect(1).await;
    // The wait ends when both followers have applied the records, so neither may delay that.
    for follower in [2, 3] {
        cluster.group(follower).set_prompt_commits(true);
    }
    let (mut next, mut longest) = (0, Duration::ZERO);
    for away in [
        50, 300, 730, 1_310, 2_000, 2_470, 3_090, 4_640, 5_210, 6_850,
    ] {
        goes(cluster).await;
        produce(cluster, 1, term, next..next + 3).await;
        next += 3;
        tokio::time::sleep(Duration::from_millis(away)).await;
        comes(cluster).await;
        let began = tokio::time::Instant::now();
        all_have(cluster, &[1, 2, 3], next).await;
        longest = longest.max(began.elapsed());
        assert_eq!(cluster.leader(), Some((1, term)));
    }
    longest
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_is_opened_late_catches_up_promptly() {
    let mut cluster = Cluster::start(3, 3).await;
    let waited = longest_wait(
        &mut cluster,
        async |it| it.unregister_replica(3),
        async |it| it.open(3),
    )
    .await;
    assert!(waited < CATCH_UP_MAX, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_restarted_broker_catches_up_promptly() {
    let mut cluster = Cluster::start(3, 3).await;
    let waited = longest_wait(
        &mut cluster,
        async |it| it.kill(3).await,
        async |it| it.boot(3).await,
    )
    .await;
    assert!(waited < CATCH_UP_MAX, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_broker_catches_up_promptly_after_a_network_partition_heals() {
    let mut cluster = Cluster::start(3, 3).await;
    let waited = longest_wait(&mut cluster, async |it| it.cut(1, 3), async |it| it.heal()).await;
    assert!(waited < CATCH_UP_MAX, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn reconnects_to_an_offline_broker_are_limited_to_about_one_per_heartbeat() {
    let mut cluster = Cluster::start(3, 3).await;
    let term = cluster.elect(1).await;
    produce(&cluster, 1, term, 0..1).await;
    cluster.kill(3).await;
    for (tenth, next) in (1..=100u32).zip(1..) {
        produce(&cluster, 1, term, next..next + 1).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        // Expect one connection attempt per heartbeat, plus the group's own retries, which back
        // off.
        let tried = cluster.refused(1, 3);
        assert!(
            tried <= tenth + tenth / 10 + 6,
            "{tried} attempts in {tenth} tenths of a second"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn acknowledged_records_survive_repeated_leader_failovers() {
    let mut cluster = Cluster::start(3, 3).await;
    let mut next = 0;
    let mut last_term = Term(0);
    for round in 0..6 {
        let leader = 1 + round % 3;
        let term = cluster.elect(leader).await;
        assert!(term >= last_term, "the term must not decrease");
        produce(&cluster, leader, term, next..next + 20).await;
        next += 20;
        cluster.kill(leader).await;
        let successor = 1 + (round + 1) % 3;
        let term = cluster.elect(successor).await;
        produce(&cluster, successor, term, next..next + 5).await;
        (next, last_term) = (next + 5, term);
        cluster.boot(leader).await;
        cluster.group(successor).heartbeat().await;
        all_have(&cluster, &[1, 2, 3], next).await;
    }
    assert_eq!(cluster.entries(1), cluster.entries(2));
    assert_eq!(cluster.entries(3), cluster.entries(2));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_finds_the_end_of_a_followers_log_without_reading_old_entries() {
    const RECORDS: i64 = 1000;
    const RECORD_BYTES: u64 = 8 << 10;
    let record = "x".repeat(RECORD_BYTES.try_into().unwrap());
    for lag in [0, 1, 10] {
        let mut cluster = Cluster::start(3, 3).await;
        let term = cluster.elect(1).await;
        for offset in 0..RECORDS {
            if offset == RECORDS - lag {
                all_have(&cluster, &[3], offset).await;
                cluster.kill(3).await;
            }
            cluster.propose(1, term, &record).await.unwrap();
        }
        all_have(&cluster, &[2], RECORDS).await;

        let disk = cluster.nodes[&2].disk.clone();
        let before = disk.counters().bytes_read;
        let entries_read = || (disk.counters().bytes_read - before) / RECORD_BYTES;
        cluster.kill(1).await;
        if lag > 0 {
            cluster.boot(3).await;
        }
        let term = cluster.elect(2).await;
        produce(&cluster, 2, term, RECORDS..RECORDS + 1).await;
        assert!(lag > 0 || entries_read() == 0, "{}", entries_read());
        cluster.boot(1).await;
        cluster.group(2).heartbeat().await;
        all_have(&cluster, &[1, 2, 3], RECORDS + 1).await;

        // Each follower that lags costs one read of up to 1 MiB.
        let read = entries_read();
        assert!(read < 300, "read {read} entries for a lag of {lag}");
        assert_eq!(cluster.entries(1), cluster.entries(2));
        assert_eq!(cluster.entries(3), cluster.entries(2));
    }
}

#[tokio::test(start_paused = true)]
async fn an_isolated_leader_acknowledges_nothing_and_rejoins_as_a_follower() {
    let cluster = Cluster::start(3, 3).await;
    let old = cluster.elect(1).await;
    produce(&cluster, 1, old, 0..5).await;
    cluster.cut(1, 2);
    cluster.cut(1, 3);
    let lost = cluster.propose(1, old, "lost");
    let new = async {
        let term = cluster.elect(3).await;
        produce(&cluster, 3, term, 5..15).await;
        cluster.heal();
        cluster.group(3).heartbeat().await;
        term
    };
    let (lost, new) = tokio::join!(lost, new);
    assert!(
        matches!(lost, Err(ProposeError::Unknown | ProposeError::NotLeader)),
        "{lost:?}"
    );
    assert!(new > old);
    all_have(&cluster, &[1, 2, 3], 15).await;
    assert_eq!(cluster.entries(1), cluster.entries(3));
}

#[tokio::test(start_paused = true)]
async fn a_leadership_transfer_makes_the_target_replica_the_leader() {
    let cluster = Cluster::start(3, 3).await;
    let old = cluster.elect(1).await;
    produce(&cluster, 1, old, 0..5).await;
    cluster.node(1).withdraw(ID);
    cluster.group(1).transfer(replica(3)).await;
    cluster
        .until("broker 3 leads", |cluster| {
            cluster.group(3).term().is_some()
        })
        .await;
    let term = cluster.elect(3).await;
    produce(&cluster, 3, term, 5..10).await;
    all_have(&cluster, &[1, 2, 3], 10).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_withdrew_its_claim_does_not_claim_the_same_term_again() {
    let cluster = Cluster::start(3, 3).await;
    let term = cluster.elect(1).await;
    let claims = |cluster: &Cluster| cluster.node(1).leader(ID) == Some((BrokerId(1), term));
    cluster.until("broker 1 claims the group", claims).await;
    cluster.node(1).withdraw(ID);
    // If the followers were unreachable, the first entry of the term may be applied only after the
    // claim is withdrawn.
    cluster.node(1).began_term(ID, term);
    assert!(
        !claims(&cluster),
        "the claim would block elections if the transfer target died"
    );
}

#[tokio::test(start_paused = true)]
async fn a_replica_added_after_a_purge_catches_up_from_a_snapshot_and_the_log() {
    let mut cluster = Cluster::start(4, 3).await;
    let term = cluster.elect(1).await;
    produce(&cluster, 1, term, 0..400).await;
    let (tell, outcome) = tokio::sync::oneshot::channel();
    let start = Command::Machine(PartitionCommand::LogStart(Offset(300)).encode());
    let done = move |result| {
        let _ = tell.send(result);
    };
    cluster.group(1).propose(term, start, done).await;
    outcome.await.unwrap().unwrap();
    cluster.group(1).checkpoint().await;
    cluster.group(1).purge().await;
    let purged = |cluster: &Cluster| cluster.group(1).log().state().purged.is_some();
    cluster.until("the leader has purged", purged).await;
    cluster.group(1).add_learner(replica(4)).await.unwrap();
    all_have(&cluster, &[4], 400).await;
    let start = cluster.log_start(4);
    assert_eq!(start, Offset(300));
    assert!(
        cluster.group(4).log().state().purged.is_some(),
        "the new replica's log should start after the snapshot"
    );
    let voters = BTreeSet::from([replica(2), replica(3), replica(4)]);
    let at = cluster.group(1).members().at;
    cluster.group(1).change_voters(voters, at).await.unwrap();
    cluster.kill(1).await;
    let term = cluster.elect(4).await;
    produce(&cluster, 4, term, 400..420).await;
    // The installed snapshot survives a restart.
    cluster.kill(4).await;
    cluster.boot(4).await;
    let term = cluster.elect(2).await;
    produce(&cluster, 2, term, 420..430).await;
    all_have(&cluster, &[2, 3, 4], 430).await;
}

#[tokio::test(start_paused = true)]
async fn a_replication_wait_ends_on_enough_replicas_loss_of_leadership_or_shutdown() {
    let cluster = Cluster::start(4, 3).await;
    let (term, group) = (cluster.elect(1).await, cluster.group(1));
    cluster.unregister_replica(3);
    let index = cluster.propose(1, term, "a record").await.unwrap().id.index;
    assert!(
        group.is_held_by(2, index).await,
        "a committed entry should be on two replicas"
    );
    let mut by_all = std::pin::pin!(group.is_held_by(3, index));
    let waited = tokio::time::timeout(Duration::from_secs(5), &mut by_all).await;
    assert!(
        waited.is_err(),
        "the wait should not finish while broker 3 is unreachable"
    );
    cluster.open(3);
    assert!(by_all.await);

    let grows = async {
        group.add_learner(replica(4)).await.unwrap();
        group
            .change_voters((1..=4).map(replica).collect(), group.members().at)
            .await
            .unwrap();
    };
    assert_eq!(
        tokio::join!(group.is_held_by(4, index), grows),
        (true, ()),
        "the wait should count the new voter"
    );

    let never = RaftIndex(u64::MAX);
    let (held, _) = tokio::join!(group.is_held_by(2, never), cluster.elect(2));
    assert!(!held, "the wait should fail when leadership is lost");
    let group = cluster.group(2);
    assert_eq!(
        tokio::join!(group.is_held_by(2, never), group.stop()),
        (false, ()),
        "the wait should fail when the group stops"
    );
}

#[tokio::test(start_paused = true)]
async fn a_restarted_leader_campaigns_if_only_it_has_the_entry_that_removes_it() {
    let mut cluster = Cluster::start(2, 1).await;
    let term = cluster.elect(1).await;
    cluster.group(1).add_learner(replica(2)).await.unwrap();
    produce(&cluster, 1, term, 0..3).await;
    all_have(&cluster, &[2], 3).await;

    // Both logs get the joint membership, and only the leader's gets the final one.
    let joint = [1, 2].map(|it| BTreeSet::from([replica(it)]));
    for (broker, voters) in [(1, &joint[..]), (2, &joint[..]), (1, &joint[1..])] {
        let log = cluster.group(broker).log();
        let mut id = log.state().last.unwrap();
        id.index = id.index.next();
        let membership = RaftMembership::new_with_defaults(voters.to_vec(), [replica(1)]);
        let entry = entry(id, openraft::EntryPayload::Membership(membership));
        log.append(&[new_entry(entry, Offset(3)).unwrap()]).unwrap();
    }
    cluster.cut(1, 2);
    for broker in [1, 2] {
        cluster.kill(broker).await;
        cluster.boot(broker).await;
    }
    cluster.heal();
    let is_done = |it: &Cluster| it.group(2).members().voters == joint[1..];
    cluster.until("the change completes", is_done).await;
}

#[tokio::test(start_paused = true)]
async fn a_partial_copy_that_lacks_its_own_addition_can_be_recovered() {
    let mut cluster = Cluster::start(2, 1).await;
    let term = cluster.elect(1).await;
    produce(&cluster, 1, term, 0..3).await;
    cluster.kill(1).await;
    cluster.kill(2).await;

    let copy = cluster.nodes[&1].disk.clone();
    let survivor = cluster.nodes.get_mut(&2).unwrap();
    (survivor.disk, survivor.me.incarnation.0) = (copy, 9);
    cluster.founders = [survivor.me].into();
    cluster.boot(2).await;
    let term = cluster.elect(2).await;
    produce(&cluster, 2, term, 3..6).await;
    all_have(&cluster, &[2], 6).await;
}

/// Allows every vote.
#[derive(Debug)]
struct AllowAllVotes;

impl VotePolicy for AllowAllVotes {
    fn votes(&self, _: PartitionId, _: ReplicaId) -> bool {
        true
    }

    fn may_stand(&self, _: PartitionId, _: Term, _: VoteKind) -> bool {
        true
    }

    fn may_vote(
        &self,
        _: PartitionId,
        _: ReplicaId,
        _: Term,
        _: VoteKind,
    ) -> Result<(), &'static str> {
        Ok(())
    }

    fn did_not_vote(&self, _: PartitionId, _: ReplicaId, _: Term) {}
}

/// Requests a vote from a replica on behalf of broker 3, and returns the response or error as text.
async fn request_vote(peers: Arc<Peers>, group: PartitionId, to: ReplicaId) -> String {
    let mut network = GroupNetwork::new(peers, Arc::new(AllowAllVotes), group)
        .new_client(to, &())
        .await;
    let leader = openraft::impls::leader_id_std::LeaderId {
        term: 9,
        voted_for: replica(3),
    };
    let request = VoteRequest::new(
        RaftVote {
            leader_id: leader,
            committed: false,
        },
        None,
    );
    match network
        .vote(request, RPCOption::new(Duration::from_secs(1)))
        .await
    {
        Ok(answer) => format!("granted: {}", answer.vote_granted),
        Err(error) => error.to_string(),
    }
}

#[tokio::test(start_paused = true)]
async fn vote_requests_for_the_wrong_cluster_partition_or_incarnation_are_rejected() {
    let cluster = Cluster::start(3, 3).await;
    let term = cluster.elect(1).await;
    let told = request_vote(cluster.peers(3, "another"), ID, replica(1)).await;
    assert!(
        told.contains("this broker belongs to cluster kit, not \"another\""),
        "{told}"
    );
    let other = PartitionId {
        topic: TopicId([1; 16]),
        ..ID
    };
    let told = request_vote(cluster.peers(3, "kit"), other, replica(1)).await;
    assert!(told.contains("is not open on this broker"), "{told}");
    let later = ReplicaId {
        incarnation: Incarnation(77),
        ..replica(1)
    };
    let told = request_vote(cluster.peers(3, "kit"), ID, later).await;
    assert!(
        told.contains("is not open on this broker"),
        "a different incarnation should be rejected: {told}"
    );
    produce(&cluster, 1, term, 0..3).await;
}

/// Lets time pass without writes.
async fn idle_for(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

async fn failover_time(began: tokio::time::Instant, cluster: &Cluster, not: i32) -> Duration {
    cluster
        .until("a new leader is elected", |cluster| {
            cluster.leader().is_some_and(|(leader, _)| leader != not)
        })
        .await;
    began.elapsed()
}

/// The maximum failover time, which covers failure detection, expiry of the vote promise, jitter
/// and one election.
const FAILOVER_MAX: Duration = Duration::from_millis(1_200);

#[tokio::test(start_paused = true)]
async fn an_idle_group_keeps_its_leader_and_accepts_the_next_write_without_delay() {
    let cluster = Cluster::start(3, 3).await;
    let (leader, term) = cluster.elected().await;
    produce(&cluster, leader, term, 0..1).await;
    let mut next = 1;
    for idle in [1, 5, 20, 40] {
        idle_for(idle).await;
        assert_eq!(cluster.leader(), Some((leader, term)));
        let began = tokio::time::Instant::now();
        produce(&cluster, leader, term, next..next + 1).await;
        assert!(
            began.elapsed() < Duration::from_millis(50),
            "{:?} after {idle} s",
            began.elapsed()
        );
        next += 1;
    }
    let follower = 1 + leader % 3;
    all_have(&cluster, &[follower], next).await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_group_elects_a_new_leader_when_its_leader_dies() {
    let mut cluster = Cluster::start(3, 3).await;
    let (leader, term) = cluster.elected().await;
    produce(&cluster, leader, term, 0..3).await;
    idle_for(10).await;
    let began = tokio::time::Instant::now();
    cluster.kill(leader).await;
    let gap = failover_time(began, &cluster, leader).await;
    assert!(gap < FAILOVER_MAX, "{gap:?}");
    let (new, term) = cluster.leader().unwrap();
    assert_eq!(cluster.group(6 - leader - new).leader(), Some(replica(new)));
    produce(&cluster, new, term, 3..6).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_restarts_before_failure_detection_does_not_serve_in_its_old_term() {
    let mut cluster = Cluster::start(3, 3).await;
    let (leader, old) = cluster.elected().await;
    produce(&cluster, leader, old, 0..3).await;
    idle_for(3).await;
    let began = tokio::time::Instant::now();
    cluster.kill(leader).await;
    cluster.boot(leader).await;
    assert!(began.elapsed() < Duration::from_millis(100));
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(
            cluster.serving().iter().all(|(_, term)| *term > old),
            "a broker is serving in the term from before the restart"
        );
    }
    cluster
        .until("a leader is elected in a new term", |cluster| {
            cluster.leader().is_some_and(|(_, term)| term > old)
        })
        .await;
    assert!(began.elapsed() < FAILOVER_MAX * 2, "{:?}", began.elapsed());
    let (new, term) = cluster.leader().unwrap();
    produce(&cluster, new, term, 3..6).await;
    all_have(&cluster, &[1, 2, 3], 6).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_raft_core_stops_is_replaced_although_its_broker_is_alive() {
    let cluster = Cluster::start(3, 3).await;
    let (leader, term) = cluster.elected().await;
    produce(&cluster, leader, term, 0..3).await;
    idle_for(3).await;
    let began = tokio::time::Instant::now();
    cluster.group(leader).stop().await;
    let gap = failover_time(began, &cluster, leader).await;
    assert!(gap < FAILOVER_MAX, "{gap:?}");
    let (new, term) = cluster.leader().unwrap();
    produce(&cluster, new, term, 3..6).await;
}

#[tokio::test(start_paused = true)]
async fn a_network_partition_between_the_leader_and_one_follower_does_not_change_the_leader() {
    let cluster = Cluster::start(3, 3).await;
    let (leader, term) = cluster.elected().await;
    produce(&cluster, leader, term, 0..3).await;
    let other = 1 + leader % 3;
    cluster.cut(leader, other);
    for written in 3..13 {
        idle_for(2).await;
        assert_eq!(cluster.leader(), Some((leader, term)));
        produce(&cluster, leader, term, written..written + 1).await;
    }
    cluster.heal();
    cluster.group(leader).heartbeat().await;
    all_have(&cluster, &[1, 2, 3], 13).await;
    assert_eq!(cluster.leader(), Some((leader, term)));
}

#[tokio::test(start_paused = true)]
async fn two_brokers_never_serve_reads_at_the_same_time() {
    let mut cluster = Cluster::start(3, 3).await;
    let mut next = 0;
    for round in 0..12 {
        let (leader, term) = cluster.elected().await;
        produce(&cluster, leader, term, next..next + 2).await;
        next += 2;
        match round % 3 {
            0 => (1..=3)
                .filter(|other| *other != leader)
                .for_each(|other| cluster.cut(leader, other)),
            1 => cluster.kill(leader).await,
            _ => cluster.cut(leader, 1 + leader % 3),
        }
        for _ in 0..300 {
            tokio::time::sleep(Duration::from_millis(10)).await;
            let serving = cluster.serving();
            assert!(serving.len() <= 1, "round {round}: {serving:?}");
        }
        cluster.heal();
        if round % 3 == 1 {
            cluster.boot(leader).await;
        }
        idle_for(1).await;
    }
    let (leader, _) = cluster.elected().await;
    cluster.group(leader).heartbeat().await;
    all_have(&cluster, &[1, 2, 3], next).await;
}

#[tokio::test(start_paused = true)]
async fn an_only_voter_acknowledges_nothing_while_the_former_leader_has_a_lease() {
    let cluster = Cluster::start(2, 1).await;
    let before = cluster.elect(1).await;
    let leader = cluster.group(1);
    leader.add_learner(replica(2)).await.unwrap();
    let (voters, at) = (BTreeSet::from([replica(2)]), leader.members().at);
    leader.change_voters(voters, at).await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.serving(), [(1, before)]);

    cluster.cut(1, 2);
    cluster.group(2).elect().await;
    let leads = |it: &Cluster| it.group(2).term().is_some();
    cluster.until("the only voter leads", leads).await;
    let term = cluster.group(2).term().unwrap();
    cluster.propose(2, term, "a record").await.unwrap();
    assert!(!cluster.node(1).has_lease(ID), "its reads would be stale");
}

#[tokio::test(start_paused = true)]
async fn a_truncated_membership_from_before_a_restart_does_not_decide_the_lease() {
    let mut cluster = Cluster::start(3, 3).await;
    let term = cluster.elect(1).await;
    produce(&cluster, 1, term, 0..1).await;
    cluster.cut(1, 2);
    cluster.cut(1, 3);
    let (leader, before) = (cluster.group(1), cluster.entries(1).len());
    let change = leader.change_voters([replica(1), replica(2)].into(), leader.members().at);
    tokio::select! {
        biased;
        changed = change => panic!("committed without a majority: {changed:?}"),
        () = cluster.until("it is appended", |it| it.entries(1).len() > before) => {}
    }
    // Otherwise the first membership would be applied again after the restart.
    cluster.sync_journal(1).await;
    cluster.kill(1).await;
    cluster.boot(1).await;
    assert_eq!(cluster.group(1).voters().len(), 2, "joint consensus");

    cluster.elected().await;
    cluster.heal();
    let term = cluster.elect(1).await;
    cluster.cut(1, 2);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.serving(), [(1, term)], "1 and 3 are a majority");
}
