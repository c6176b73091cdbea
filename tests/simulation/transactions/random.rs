//! Runs whose faults and producer actions are generated from the seed.

use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::connections::Late;
use super::context::{Context, PARTITIONS};
use super::producer::{Done, Producer, Protocol, SHORT_TIMEOUT, TIMEOUT};
use super::readers::Reader;
use super::{Plan, check};
use crate::cluster::schedule::{BROKERS, FaultKind, Step, fault_schedule};

const KINDS: [FaultKind; 8] = [
    FaultKind::Kills,
    FaultKind::Cuts,
    FaultKind::Power,
    FaultKind::All,
    FaultKind::Leaders,
    FaultKind::Flaps,
    FaultKind::AllDark,
    FaultKind::DarkAndKill,
];
/// A run continues until partition 0 has this many aborts. The state machine keeps only 16, so the
/// others must be looked up in the log.
const ABORTS_MIN: usize = 18;
/// The error codes that mean a producer was fenced or its transaction timed out.
const ENDED: [ErrorCode; 4] = [
    ErrorCode::PRODUCER_FENCED,
    ErrorCode::INVALID_PRODUCER_EPOCH,
    ErrorCode::INVALID_TXN_STATE,
    ErrorCode::TRANSACTION_ABORTABLE,
];

/// An application that runs successive producers with one transactional id.
struct Application {
    context: Context,
    producer: Producer,
    /// The partition for which the application commits the group's offset.
    consumes: i32,
    /// Delayed requests from abandoned connections and zombie producers.
    late: Vec<Late>,
}

impl Application {
    async fn run(context: Context, consumes: i32, protocol: Protocol) {
        let id = format!("application-{consumes}-{}", context.draw(16));
        let producer = Producer::start(&context, &id, protocol, TIMEOUT).await;
        let mut this = Self {
            context: context.clone(),
            producer,
            consumes,
            late: Vec::new(),
        };
        let (mut reader, mut has_ended_one) = (Reader::new(&context), false);
        while !has_ended_one
            || !context.clients.cluster.is_over()
            || context.history().aborts(0) < ABORTS_MIN
        {
            let began = Instant::now();
            let done = this.transact().await;
            has_ended_one = succeeded(
                done.inspect_err(|code| this.producer.check_refusal(*code, began.elapsed())),
            );
            if !has_ended_one && !succeeded(this.producer.next_epoch().await) {
                this.restart().await;
            }
            // Either a fetch of offsets or the next transaction races with the markers.
            if context.one_in(2) {
                reader.offsets(true).await;
                sleep(Duration::from_millis(context.draw(100))).await;
            }
            this.deliver_some().await;
        }
        futures::future::join_all(this.late).await;
    }

    async fn transact(&mut self) -> Done {
        let context = self.context.clone();
        self.producer.begin(&[0]).await?;
        for _ in 0..=context.draw(2) {
            self.deliver_some().await;
            match context.draw(8) {
                0 => self
                    .late
                    .push(self.producer.write_twice(any_partition(&context)).await?),
                _ => self.producer.write(any_partition(&context)).await?,
            }
        }
        match context.draw(12) {
            0 => self
                .late
                .push(self.producer.send_offset_twice(self.consumes).await?),
            1..=5 => self.producer.send_offset(self.consumes).await?,
            _ => {}
        }
        self.deliver_some().await;
        if self.producer.timeout == SHORT_TIMEOUT && context.one_in(4) {
            // The end races with the timeout.
            sleep(SHORT_TIMEOUT - Duration::from_millis(context.draw(100))).await;
        }
        let commits = context.one_in(2);
        match context.draw(16) {
            0 => {
                let zombie = self.restart().await;
                self.late
                    .push(Box::pin(go_on_as_zombie(context, zombie, self.consumes)));
            }
            1 => {
                // The process exits while it waits for the commit, unless the response is fast.
                let patience = Duration::from_millis(context.draw(10));
                tokio::time::timeout(patience, self.producer.end(true))
                    .await
                    .unwrap_or(Ok(()))?;
                self.restart().await;
            }
            2 | 3 => self
                .late
                .push(self.producer.give_up(any_partition(&context)).await?),
            4..=7 => self.late.push(self.producer.end_twice(commits).await?),
            _ => self.producer.end(commits).await?,
        }
        Ok(())
    }

    async fn deliver_some(&mut self) {
        let due: Vec<_> = self
            .late
            .extract_if(.., |_| self.context.one_in(3))
            .collect();
        futures::future::join_all(due).await;
    }

    /// Starts a new producer and returns the previous one.
    async fn restart(&mut self) -> Producer {
        let context = &self.context;
        let protocol = if context.one_in(3) {
            any_protocol(context)
        } else {
            self.producer.protocol
        };
        let timeout = if context.one_in(3) {
            SHORT_TIMEOUT
        } else {
            TIMEOUT
        };
        let next = Producer::start(context, &self.producer.id, protocol, timeout).await;
        std::mem::replace(&mut self.producer, next)
    }
}

/// Returns whether the requests succeeded. Panics on any error that does not mean the transaction
/// has ended.
fn succeeded(done: Done) -> bool {
    done.inspect_err(|code| {
        assert!(
            ENDED.contains(code),
            "producer-forgotten: a producer was told {code}"
        )
    })
    .is_ok()
}

fn any_partition(context: &Context) -> i32 {
    context
        .draw(PARTITIONS.unsigned_abs().into())
        .try_into()
        .expect("small")
}

fn any_protocol(context: &Context) -> Protocol {
    if context.one_in(2) {
        Protocol::V1
    } else {
        Protocol::V2
    }
}

/// Attempts every producer operation as a zombie, and continues after fencing errors.
async fn go_on_as_zombie(context: Context, mut zombie: Producer, consumes: i32) {
    succeeded(zombie.write(any_partition(&context)).await);
    succeeded(zombie.send_offset(consumes).await);
    succeeded(zombie.end(!context.one_in(3)).await);
    succeeded(zombie.next_epoch().await);
}

/// Opens a transaction and never ends it.
async fn abandon(context: Context) {
    sleep(Duration::from_millis(context.draw(3_000))).await;
    let mut producer =
        Producer::start(&context, "leaves", any_protocol(&context), SHORT_TIMEOUT).await;
    succeeded(producer.begin(&[0, any_partition(&context)]).await);
}

/// Ends a transaction after one of its topics was deleted and re-created.
async fn outlive_a_topic(context: Context) {
    sleep(Duration::from_millis(context.draw(2_000))).await;
    let mut producer = Producer::start(&context, "outlives", any_protocol(&context), TIMEOUT).await;
    let has_written =
        succeeded(producer.begin(&[1, 2]).await) && succeeded(producer.write_to_recreated().await);
    context.recreate().await;
    succeeded(producer.end(has_written).await);
}

async fn all_producers(context: &Context) {
    let mut producers = JoinSet::new();
    for (consumes, protocol) in (0..).zip([Protocol::V1, Protocol::V2, any_protocol(context)]) {
        producers.spawn_local(Application::run(context.clone(), consumes, protocol));
    }
    producers.spawn_local(abandon(context.clone()));
    producers.spawn_local(outlive_a_topic(context.clone()));
    producers.join_all().await;
}

/// Returns a plan with two fault steps, each just long enough for a failover. Together, the seeds
/// cover every pair of fault kinds.
fn plan(seed: u64) -> Plan {
    let kinds = KINDS.len() as u64;
    let steps = (0..)
        .zip([seed, seed + 1 + seed / kinds])
        .flat_map(|(nth, kind)| {
            fault_schedule(
                2 * seed + nth,
                KINDS[usize::try_from(kind % kinds).expect("small")],
                1,
            )
        });
    let shorten = |step: Step| Step {
        lasts: step.lasts.min(Duration::from_secs(2)),
        rest: step.rest / 4,
        ..step
    };
    Plan::new(seed, steps.map(shorten).collect())
}

#[test]
fn transactions_stay_atomic_under_faults() {
    own_process!(seeded);
    for seed in crate::seeds(3) {
        let outcome = check(&plan(seed), all_producers);
        let coverage = outcome.coverage;
        println!(
            "seed {seed}: {:?}, {coverage:?}, {:?}",
            outcome.took, outcome.activity
        );
        outcome.activity.check_wal(seed);
        outcome.activity.check_rests(seed, BROKERS);
        assert!(
            coverage.committed > 0 && coverage.late > 0,
            "seed {seed}: too little was seen"
        );
    }
}

#[test]
fn a_run_with_transactions_is_deterministic_for_the_same_seed() {
    own_process!();
    let (one, two) = (
        check(&plan(4), all_producers),
        check(&plan(4), all_producers),
    );
    assert_eq!(one.hash, two.hash);
}
