//! Tests reassignments whose brokers fail during the Raft membership change.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_base::ids::BrokerId;
use ottla_broker::Tuning;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{OttlaAcceptLossRequest, OttlaDeclareBrokerLostRequest};
use ottla_replica::Replica;
use tokio::time::{Instant, sleep};

use super::clients::{ClientContext, pause};
use super::schedule::{BROKERS, Fault, Step};
use super::script::{play, until, whole};
use super::{Plan, drive};
use crate::draw;
use crate::sim_broker::FaultAt;
use crate::tuning::drawn;

/// The latency of all links, which lets the script act between two messages.
const ONE_WAY_MS: u64 = 10;
const SETTLES_WITHIN: Duration = Duration::from_secs(30);
/// The brokers before and after each move, counted from the leader. The last target loses its disk.
const MOVES: [(&[usize], &[usize]); 4] = [
    (&[0, 1, 2], &[0, 1]),
    (&[0, 1, 2], &[1]),
    (&[0, 1], &[0, 2]),
    (&[0], &[0, 1]),
];

/// Waits until no reassignment is pending, the open replicas are exactly the voters, and another
/// write is acknowledged.
async fn settle(stage: &ClientContext) {
    let began = Instant::now();
    loop {
        let open = BTreeSet::from_iter(stage.of_replicas(|it| it.group().me()));
        let voters = stage.of_replicas(|it| it.group().members().voters);
        let is_idle = stage.cluster.brokers.iter().all(|broker| {
            broker.running().is_some_and(|running| {
                let controller = &running.controller;
                controller.read(|it| it.pending_reassignments().next().is_none())
            })
        });
        if is_idle && voters.iter().all(|it| it.len() == 1 && it[0] == open) {
            break;
        }
        assert!(
            began.elapsed() < SETTLES_WITHIN,
            "availability-gap: the replicas {open:?} are stuck with the voters {voters:?}"
        );
        pause().await;
    }
    next_write(stage).await;
}

/// The producers may first wait for several connections to a dead broker to time out.
async fn next_write(stage: &ClientContext) {
    let acked = || stage.history.lock().acked.len();
    let (before, began) = (acked(), Instant::now());
    while acked() == before {
        assert!(
            began.elapsed() < SETTLES_WITHIN,
            "availability-gap: no write is acknowledged"
        );
        pause().await;
    }
}

async fn kill(stage: &ClientContext, broker: usize) {
    let broker = &stage.cluster.brokers[broker];
    broker.strike(FaultAt::Kill(0));
    until("the broker is down", || broker.running().is_none()).await;
}

/// A partition waits for a directory that may have had its only voter.
async fn give_up_directory(stage: &ClientContext, broker: usize, turn: &mut u64) {
    let broker = &stage.cluster.brokers[broker];
    until("the broker is back", || broker.running().is_some()).await;
    let (request, done) = (
        OttlaAcceptLossRequest {
            broker_ids: None,
            validate_only: false,
        },
        [ErrorCode::NONE, ErrorCode::UNSUPPORTED_VERSION],
    );
    loop {
        let response = stage.any_broker(turn).await.call(0, &request).await;
        if response.is_ok_and(|it| done.contains(&it.error_code)) {
            return;
        }
        pause().await;
    }
}

/// Any 24 consecutive seeds cover every combination of move, remedy and timing.
async fn lose_disk(stage: &ClientContext, seed: u64, mut turn: u64) {
    let (from, to) = MOVES[usize::try_from(seed % 4).expect("small")];
    // A sole target takes over as leader, and would soon acknowledge records that only it has.
    let is_late = seed % 24 >= 12 && to.len() > 1;
    let delay = Duration::from_millis(draw(&mut turn, 3 * ONE_WAY_MS));

    settle(stage).await;
    until("there is a leader", || stage.serving().is_some()).await;
    let leader = stage.serving().expect("there is a leader");
    let ids = |brokers: &[usize]| -> Vec<i32> {
        let id = |nth: &usize| i32::try_from((leader + nth) % BROKERS + 1).expect("small");
        brokers.iter().map(id).collect()
    };
    let victim = (leader + to[to.len() - 1]) % BROKERS;
    let survivors = [(victim + 1) % BROKERS, (victim + 2) % BROKERS];
    let is_joint = || {
        let mut replicas = survivors.iter().filter_map(|it| stage.replica(*it));
        replicas.any(|it| it.group().members().voters.len() == 2)
    };
    stage.reassign(0, Some(ids(from)), &mut turn).await;
    settle(stage).await;

    let fail = async {
        until("the group is in joint consensus", is_joint).await;
        if is_late {
            sleep(delay).await;
        }
        kill(stage, victim).await;
    };
    tokio::join!(stage.reassign(0, Some(ids(to)), &mut turn), fail);
    sleep(Duration::from_millis(200 + draw(&mut turn, 2_000))).await;
    // After a late kill, the group may be stuck at the final membership entry instead.
    assert!(is_late || is_joint(), "the kill missed joint consensus");

    // Neither of the remedies that an operator may try must prevent the recovery.
    match seed / 4 % 3 {
        1 => stage.reassign(0, None, &mut turn).await,
        2 => {
            for broker in survivors {
                kill(stage, broker).await;
            }
        }
        _ => {}
    }
    stage.cluster.brokers[victim].wipe();
    stage.cluster.open_gate();
    if to.len() == 1 {
        give_up_directory(stage, victim, &mut turn).await;
    }
}

/// Loses the only source of a move. Any 15 consecutive seeds cover every target and remedy.
async fn lose_source(stage: &ClientContext, seed: u64, mut turn: u64) {
    let to: &[i32] = [&[2][..], &[1, 2], &[2, 3]][usize::try_from(seed % 3).expect("small")];
    stage.reassign(0, Some(vec![1]), &mut turn).await;
    settle(stage).await;

    let fail = async {
        let is_joint = |it: usize| {
            let replica = stage.replica(it);
            replica.is_some_and(|it| it.group().members().voters.len() == 2)
        };
        until("a copy is in joint consensus", || is_joint(1)).await;
        kill(stage, 0).await;
    };
    tokio::join!(stage.reassign(0, Some(to.to_vec()), &mut turn), fail);
    sleep(Duration::from_secs(1)).await;

    let remedy = seed % 5;
    if remedy < 2 {
        stage.reassign(0, None, &mut turn).await;
    }
    if remedy % 2 == 1 {
        let request = OttlaDeclareBrokerLostRequest {
            broker_id: 1,
            ..Default::default()
        };
        loop {
            let response = stage.any_broker(&mut turn).await.call(0, &request).await;
            if response.is_ok_and(|it| it.error_code == ErrorCode::NONE) {
                break;
            }
            pause().await;
        }
        // The partition must not wait for the broker's replacement.
        next_write(stage).await;
    }
    stage.cluster.brokers[0].wipe();
    stage.cluster.open_gate();
    if remedy == 2 {
        until("the source is back", || {
            stage.cluster.brokers[0].running().is_some()
        })
        .await;
        stage.reassign(0, None, &mut turn).await;
    }
    give_up_directory(stage, 0, &mut turn).await;
}

/// Kills random brokers during a random move. They restart with their data.
async fn restart(stage: &ClientContext, mut turn: u64) {
    // Each number is a nonempty set of brokers.
    let from = 1 + draw(&mut turn, 7);
    let to = 1 + (from + draw(&mut turn, 6)) % 7;
    let victims = 1 + draw(&mut turn, 7);
    let ids = |set: u64| (1..=3).filter(|id| set & (1 << (id - 1)) != 0).collect();
    let delay = Duration::from_millis(draw(&mut turn, 5 * ONE_WAY_MS));
    stage.reassign(0, Some(ids(from)), &mut turn).await;
    settle(stage).await;

    let fail = async {
        let is_joint = || {
            stage
                .of_replicas(|it| it.group().members().voters.len())
                .contains(&2)
        };
        until("the group is in joint consensus", is_joint).await;
        sleep(delay).await;
        let victims = (0..BROKERS).filter(|it| victims & (1 << it) != 0);
        futures::future::join_all(victims.map(|it| kill(stage, it))).await;
        stage.cluster.open_gate();
    };
    tokio::join!(stage.reassign(0, Some(ids(to)), &mut turn), fail);
}

/// Cancels a reduction to broker 1 after that has lost its disk. It may have been the only voter.
async fn cancel_reduction(stage: ClientContext, mut turn: u64) {
    stage.create_topic(&mut turn).await;
    whole(&stage).await;
    stage.cluster.begin();
    let fail = async {
        let is_joint = |it: &Replica| it.group().members().voters.len() == 2;
        let all_are_joint = || stage.of_replicas(is_joint) == [true; BROKERS];
        until("the group is in joint consensus", all_are_joint).await;
        kill(&stage, 0).await;
    };
    tokio::join!(stage.reassign(0, Some(vec![1]), &mut turn), fail);
    let victim = &stage.cluster.brokers[0];
    victim.wipe();
    stage.cluster.open_gate();
    let waits = || {
        let running = victim.running();
        running.is_some_and(|it| it.controller.read(|it| it.missing_count(BrokerId(1))) == 1)
    };
    until("the replica waits for its directory", waits).await;

    stage.reassign(0, None, &mut turn).await;
    sleep(SETTLES_WITHIN).await;
    assert!(waits(), "only-copy-replaced: canceling gave up the replica");
    give_up_directory(&stage, 0, &mut turn).await;
    whole(&stage).await;
    stage.cluster.open_gate();
}

#[derive(Clone, Copy)]
enum Failure {
    TargetDisk,
    SourceDisk,
    Restart,
}

async fn under_load(stage: ClientContext, seed: u64, what: Failure, mut turn: u64) -> Vec<String> {
    stage.create_topic(&mut turn).await;
    // The controller needs all its voters before a disk is lost.
    whole(&stage).await;
    let plan = Plan::new(seed, Vec::new());
    let script = async {
        match what {
            Failure::TargetDisk => lose_disk(&stage, seed, turn).await,
            Failure::SourceDisk => lose_source(&stage, seed, turn).await,
            Failure::Restart => restart(&stage, turn).await,
        }
        settle(&stage).await;
        // The final comparison expects a replica on every broker.
        stage.reassign(0, Some(vec![1, 2, 3]), &mut turn).await;
        stage.cluster.open_gate();
    };
    tokio::join!(Box::pin(drive(&stage, &plan)), Box::pin(script));
    stage.history.lock().violations()
}

#[test]
fn a_reassignment_recovers_without_data_loss_after_a_needed_voter_loses_its_disk() {
    own_process!(seeded);
    run(Failure::TargetDisk, crate::seeds(4));
}

/// With these seeds, the survivors have the final membership entry when the move is canceled.
#[test]
fn a_canceled_move_recovers_after_its_new_voter_loses_its_disk() {
    own_process!();
    run(Failure::TargetDisk, [42, 50_010]);
}

#[test]
fn a_move_from_one_replica_recovers_from_a_copy_after_the_source_loses_its_disk() {
    own_process!(seeded);
    run(Failure::SourceDisk, crate::seeds(4));
}

#[test]
fn a_reassignment_completes_after_restarts_during_the_membership_change() {
    own_process!(seeded);
    run(Failure::Restart, crate::seeds(4));
}

#[test]
fn a_canceled_reduction_waits_for_the_directory_of_its_only_target() {
    own_process!(seeded);
    for seed in crate::seeds(2) {
        play(seed, Tuning::default(), &steps(), cancel_reduction);
    }
}

fn steps() -> [Step; 3] {
    let step = |faults| Step::new(faults, Duration::ZERO, Duration::ZERO);
    [
        step(vec![(Duration::ZERO, Fault::SetLatency(ONE_WAY_MS))]),
        // Starts the brokers that the script has killed.
        step(Vec::new()).waits(),
        // Ends the load.
        step(Vec::new()).waits(),
    ]
}

fn run(what: Failure, seeds: impl IntoIterator<Item = u64>) {
    for seed in seeds {
        let script = move |stage: ClientContext, turn: u64| under_load(stage, seed, what, turn);
        let violations = play(seed, drawn(seed), &steps(), script);
        assert!(violations.is_empty(), "seed {seed}: {violations:#?}");
    }
}
