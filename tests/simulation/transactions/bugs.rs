//! Planted transaction bugs that the checks must catch from client observations alone.
//!
//! Each bug has a script that triggers it, so it is caught on every seed. Without the bug, the same
//! script must pass with no rejected requests.

use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_protocol::error_code::ErrorCode;

use super::connections::Target;
use super::context::{Context, GROUP_COORDINATOR};
use super::producer::{Done, Producer, Protocol, SHORT_TIMEOUT, TIMEOUT};
use super::readers::{Reader, settle};
use super::{Plan, Script, check, run};
use crate::cluster::schedule::{BROKERS, Fault, LinkFault, Step, between};
use crate::cluster::sim_cluster::host;

/// Broker roles: `COORDINATOR` is the transaction coordinator, markers to `FAR` are delayed, and
/// markers to `NEAR` arrive normally.
const COORDINATOR: usize = 0;
const FAR: usize = GROUP_COORDINATOR;
const NEAR: usize = 2;
const BOTH: &[Protocol] = &[Protocol::V1, Protocol::V2];

/// Wraps `script` with a producer whose coordinator is [`COORDINATOR`]. The seed selects the
/// protocol.
fn with_producer<S>(seed: u64, protocols: &[Protocol], script: S) -> impl Script + use<S>
where
    S: AsyncFn(&Context, Producer) -> Done + Copy + Send + 'static,
{
    let protocol = protocols[usize::try_from(seed).expect("fits") % protocols.len()];
    async move |context: &Context| {
        let id = context.key_on(COORDINATOR, Target::Transaction).await;
        if let Err(code) = script(
            context,
            Producer::start(context, &id, protocol, TIMEOUT).await,
        )
        .await
        {
            context
                .history()
                .violations
                .push(format!("the script was told {code}"));
        }
    }
}

/// Runs a script without a bug, and then with each of `bugs`. Each bug must cause the violation
/// that it is paired with.
fn caught<S>(bugs: &[(Flaw, &str)], protocols: &[Protocol], schedule: &[Step], script: S)
where
    S: AsyncFn(&Context, Producer) -> Done + Copy + Send + 'static,
{
    for seed in crate::seeds(1) {
        let (plan, script) = (
            Plan::new(seed, schedule.to_vec()),
            with_producer(seed, protocols, script),
        );
        check(&plan, script);
        for (flaw, id) in bugs {
            let violations = run(
                &Plan {
                    flaw: Some(*flaw),
                    ..plan.clone()
                },
                script,
            )
            .violations;
            match violations
                .iter()
                .find(|violation| violation.starts_with(id))
            {
                Some(found) => println!("{flaw:?}: caught on seed {seed}: {found}"),
                None => panic!("{flaw:?} is not caught as {id} on seed {seed}: {violations:#?}"),
            }
        }
    }
}

/// Returns a step that the script starts. As soon as its faults have triggered, the step reverts
/// them and all earlier faults.
fn step(faults: impl IntoIterator<Item = Fault>) -> Step {
    Step::new(
        faults
            .into_iter()
            .map(|fault| (Duration::ZERO, fault))
            .collect(),
        Duration::ZERO,
        Duration::ZERO,
    )
    .waits()
}

fn hold_markers(how: LinkFault) -> Step {
    step([Fault::Close(COORDINATOR, FAR, how)]).goes_on()
}

fn cut_coordinator_off() -> Step {
    let faults = [FAR, NEAR]
        .map(|other| between(COORDINATOR, other, LinkFault::Lost))
        .concat();
    Step {
        faults,
        ..step([]).goes_on()
    }
}

/// Commits while the first step delays the marker for [`FAR`]. Once the marker for [`NEAR`] has
/// arrived, the second step injects a coordinator fault. Returns the partition on [`FAR`].
async fn commit_by_half(context: &Context, producer: &mut Producer) -> Result<i32, ErrorCode> {
    let (near, far) = (
        context.partition_on(NEAR).await,
        context.partition_on(FAR).await,
    );
    // The first markers open the connections between the brokers.
    producer.begin(&[near, far]).await?;
    producer.end(true).await?;
    producer.begin(&[near, far]).await?;
    context.next_step().await;
    producer.end(true).await?;
    let mut reader = Reader::new(context);
    while !reader.is_stable(near).await {}
    context.next_step().await;
    Ok(far)
}

#[test]
fn acknowledging_a_commit_before_it_is_stored_is_caught() {
    own_process!(seeded);
    let schedule = [cut_coordinator_off(), step([])];
    caught(
        &[(Flaw::EndBeforePrepare, "lost-txn")],
        BOTH,
        &schedule,
        async |context, mut producer| {
            // The coordinator lookup may pick the isolated broker several times in a row, and time
            // out each time. The transaction must not expire meanwhile.
            producer.timeout = 5 * TIMEOUT;
            producer.next_epoch().await?;
            producer.begin(&[0, 1, 2]).await?;
            context.next_step().await;
            producer.end(true).await?;
            // The next coordinator aborts the transaction if it is still open.
            Producer::start(context, &producer.id, producer.protocol, TIMEOUT).await;
            Ok(())
        },
    );
}

#[test]
fn markers_lost_in_a_coordinator_failover_are_caught() {
    own_process!(seeded);
    let schedule = [
        hold_markers(LinkFault::Lost),
        step([Fault::Kill(vec![COORDINATOR])]),
    ];
    caught(
        &[(Flaw::MarkersForgotten, "torn-txn")],
        BOTH,
        &schedule,
        async |context, mut producer| {
            let far = commit_by_half(context, &mut producer).await?;
            producer.begin(&[far]).await?;
            producer.end(false).await
        },
    );
}

#[test]
fn an_old_coordinators_marker_that_ends_the_next_transaction_is_caught() {
    own_process!(seeded);
    let schedule = [
        hold_markers(LinkFault::Stalled),
        cut_coordinator_off(),
        step([]),
    ];
    let bugs = [(Flaw::MarkerWithoutNumber, "precommitted-read")];
    caught(
        &bugs,
        &[Protocol::V1],
        &schedule,
        async |context, mut producer| {
            // Lookups at the isolated broker could outlast the connection that holds the marker.
            producer.connections.bootstrap = Some(host(NEAR));
            let far = commit_by_half(context, &mut producer).await?;
            producer.begin(&[far]).await?;
            context.next_step().await;
            producer.write(far).await?;
            Reader::new(context).read(far).await;
            producer.end(false).await
        },
    );
}

#[test]
fn exposing_records_or_offsets_before_the_transaction_commits_is_caught() {
    own_process!(seeded);
    let bugs = [
        (Flaw::StableOffsetEarly, "precommitted-read"),
        (Flaw::OffsetsBeforeCommit, "tx-offset-atomicity"),
    ];
    caught(&bugs, BOTH, &[], async |context, mut producer| {
        producer.begin(&[0]).await?;
        producer.send_offset(0).await?;
        Reader::new(context).read(0).await;
        producer.end(false).await
    });
}

#[test]
fn returning_a_stale_offset_as_stable_is_caught() {
    own_process!(seeded);
    let schedule = [hold_markers(LinkFault::Stalled), step([])];
    caught(
        &[(Flaw::UnstableOffsetsFetched, "tx-offset-atomicity")],
        BOTH,
        &schedule,
        async |context, mut producer| {
            producer.begin(&[0]).await?;
            producer.send_offset(0).await?;
            context.next_step().await;
            producer.end(true).await?;
            Reader::new(context).offsets(true).await;
            Ok(())
        },
    );
}

#[test]
fn a_commit_by_a_zombie_producer_is_caught() {
    own_process!(seeded);
    caught(
        &[(Flaw::EpochNotFenced, "zombie-producer-not-fenced")],
        BOTH,
        &[],
        async |context, mut zombie| {
            zombie.begin(&[0]).await?;
            let mut successor =
                Producer::start(context, &zombie.id, zombie.protocol, TIMEOUT).await;
            successor.begin(&[1]).await?;
            if let Err(code) = zombie.end(true).await {
                assert_eq!(code, ErrorCode::PRODUCER_FENCED);
            }
            successor.end(false).await
        },
    );
}

#[test]
fn a_marker_written_to_a_recreated_topic_is_caught() {
    own_process!(seeded);
    caught(
        &[(Flaw::MarkerByName, "stray-marker")],
        BOTH,
        &[],
        async |context, mut producer| {
            producer.begin(&[0]).await?;
            producer.write_to_recreated().await?;
            context.recreate().await;
            producer.end(true).await?;
            // The epoch bump waits until all pending markers are written.
            producer.next_epoch().await
        },
    );
}

#[test]
fn losing_track_of_aborted_transactions_on_restart_is_caught() {
    own_process!(seeded);
    let schedule = [step((0..BROKERS).map(Fault::Stop))];
    caught(
        &[(Flaw::AbortsLostInCheckpoint, "aborted-read")],
        BOTH,
        &schedule,
        async |context, mut producer| {
            for commits in [true, false, true] {
                producer.begin(&[0]).await?;
                producer.end(commits).await?;
            }
            context.next_step().await;
            Ok(())
        },
    );
}

/// The first attempt at a commit arrives during the next transaction, which is to be aborted.
async fn commit_late(_: &Context, mut producer: Producer) -> Done {
    producer.begin(&[0]).await?;
    let late = producer.end_twice(true).await?;
    producer.begin(&[0]).await?;
    late.await;
    producer.end(false).await
}

#[test]
fn a_delayed_v1_end_txn_that_ends_the_next_transaction_is_caught() {
    own_process!(seeded);
    caught(
        &[(Flaw::LateEndTaken, "aborted-read")],
        &[Protocol::V1],
        &[],
        commit_late,
    );
}

#[test]
fn a_delayed_v2_end_txn_that_ends_the_next_transaction_is_caught() {
    own_process!(seeded);
    caught(
        &[(Flaw::RetryEndsNext, "aborted-read")],
        &[Protocol::V2],
        &[],
        commit_late,
    );
}

#[test]
fn accepting_a_batch_after_its_transaction_marker_is_caught() {
    own_process!(seeded);
    caught(
        &[(Flaw::NotVerified, "cross-txn-contamination")],
        &[Protocol::V1],
        &[],
        async |context, mut producer| {
            producer.begin(&[0]).await?;
            let late = producer.give_up(0).await?;
            settle(context).await;
            late.await;
            producer.begin(&[0]).await?;
            producer.end(true).await
        },
    );
}

#[test]
fn a_transaction_that_never_times_out_is_caught() {
    own_process!(seeded);
    caught(
        &[(Flaw::NoTransactionTimeout, "lso-stuck")],
        BOTH,
        &[],
        async |_, mut producer| {
            producer.timeout = SHORT_TIMEOUT;
            producer.next_epoch().await?;
            producer.begin(&[0]).await?;
            producer.send_offset(0).await
        },
    );
}

/// Plants no bug: with only the topic's page-cache durability, the records would be lost.
#[test]
fn a_transaction_committed_to_a_page_cache_topic_survives_power_loss_on_all_brokers() {
    own_process!(seeded);
    for seed in crate::seeds(1) {
        let plan = Plan::new(seed, vec![step((0..BROKERS).map(Fault::PowerCycle))]);
        let script = with_producer(seed, BOTH, async |context, mut producer| {
            for commits in [true, false, true] {
                producer.begin(&[0, 1, 2]).await?;
                producer.send_offset(0).await?;
                producer.end(commits).await?;
            }
            context.next_step().await;
            Ok(())
        });
        check(
            &Plan {
                configs: &[("ottla.durability", "page-cache")],
                ..plan
            },
            script,
        );
    }
}
