//! The scripts. Each runs one seed, and returns its violations.

use std::rc::Rc;

use ottla_base::flaws::Flaw;
use ottla_protocol::messages::admin::UNDO_ACKNOWLEDGE_TYPE;
use ottla_protocol::messages::admin::delivery_outcome::{FINISHED, NOT_HELD};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::jobs::{Job, TTL_MS};
use super::scenario::{Scenario, ScriptResult, Setup, set_config, write_jobs};
use super::session::{Protocol, Receipt, Session};
use crate::cluster::schedule::{BROKERS, Fault, LEADER, Step};
use crate::queues::history::{AckType, Position};
use crate::queues::producer::Producer;
use crate::queues::worker::Member;
use crate::queues::{GroupSettings, Run, STALL_TIME_MAX, TOPIC, admin, ms};
use crate::transactions::connections::Connections;
use crate::transactions::readers::records;

const PARTITIONS: i32 = 3;
const TTL: &str = "share.record.ttl.ms";
const ORDERING: &str = "share.ordering";
const SCHEDULE: &str = "share.schedule.enable";

/// Returns a setup with a compacted topic and a graceful restart of each broker.
fn setup(seed: u64, flaw: Option<Flaw>, group: GroupSettings) -> Setup {
    let first = usize::try_from(seed % BROKERS as u64).expect("few");
    let stop = |number| {
        let fault = Fault::Stop((first + number) % BROKERS);
        Step::new(vec![(ms(0), fault)], ms(50), ms(0)).waits()
    };
    Setup {
        seed,
        flaw,
        group,
        partitions: PARTITIONS,
        topic_configs: &[
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "1000"),
        ],
        restarts: (0..BROKERS).map(stop).collect(),
    }
}

fn pick<T: Copy>(run: &Run, all: &[T]) -> T {
    all[usize::try_from(run.context.draw(all.len() as u64)).expect("few")]
}

fn draw_partition(run: &Run) -> i32 {
    i32::try_from(run.context.draw(PARTITIONS.unsigned_abs().into())).expect("few")
}

/// Changes the read rules until the run drains, and then makes the scheduled jobs ready.
async fn keep_changing_rules(run: Rc<Run>) {
    let rules = [
        (TTL, [TTL_MS, "-1"]),
        (ORDERING, ["key", "none"]),
        (SCHEDULE, ["true", "false"]),
    ];
    while !run.is_draining.get() {
        let (name, values) = pick(&run, &rules);
        set_config(&run, name, pick(&run, &values)).await;
        sleep(ms(run.context.draw(600))).await;
    }
    set_config(&run, SCHEDULE, "false").await;
}

async fn keep_producing(run: Rc<Run>) {
    let kinds = [
        Job::Healthy,
        Job::Scheduled,
        Job::Old,
        Job::Invalid,
        Job::Failing,
    ];
    let mut producer = Producer::start(&run, None, 0).await;
    while !run.is_draining.get() {
        let jobs = [Job::SameKey, pick(&run, &kinds), Job::SameKey];
        write_jobs(&run, &mut producer, draw_partition(&run), &jobs).await;
        sleep(ms(run.context.draw(400))).await;
    }
}

/// Healthy workers run jobs during a rolling restart, transfers and changes of the read rules.
pub fn maintenance(seed: u64, flaw: Option<Flaw>) -> Vec<String> {
    let group = GroupSettings {
        has_dead_letters: seed % 2 == 1,
        backoff_ms: 100,
        ..GroupSettings::PLAIN
    };
    setup(seed, flaw, group).play(async |scenario| {
        let (run, mut load) = (Rc::clone(&scenario.run), JoinSet::new());
        scenario.write_to_all(&[Job::Invalid, Job::Failing]).await;
        scenario.add_worker(Protocol::Kafka, 2, 200);
        scenario.add_worker(Protocol::Kafka, 2, 200);
        // These jobs outlast the wait for the Kafka workers, so their locks must move.
        scenario.add_worker(Protocol::Http, 2, 1_000);
        load.spawn_local(keep_producing(Rc::clone(&run)));
        load.spawn_local(keep_changing_rules(Rc::clone(&run)));

        for _ in 0..BROKERS {
            sleep(ms(500 + run.context.draw(300))).await;
            scenario.transfer(draw_partition(&run)).await;
            sleep(ms(300 + run.context.draw(300))).await;
            scenario.restart_broker().await;
        }

        run.is_draining.set(true);
        load.join_all().await;
        let last = scenario.write(draw_partition(&run), &[Job::Healthy]).await;
        scenario.finish().await?;
        scenario.check_single_executions();
        scenario.reset(last[0]).await;
        Ok(())
    })
}

/// Renews a job's lock until the run drains, and then accepts it.
async fn run_long_job(run: Rc<Run>, receipt: Receipt) {
    while !run.is_draining.get() {
        receipt.apply(&run, AckType::Renew as i8).await;
        sleep(ms(500)).await;
    }
    receipt.apply(&run, AckType::Accept as i8).await;
}

/// Keeps probing until compaction has removed the record at `position`.
async fn await_compaction(scenario: &mut Scenario, position: Position) -> ScriptResult {
    let (mut connections, began) = (Connections::new(&scenario.run.context), Instant::now());
    while began.elapsed() < STALL_TIME_MAX {
        let data = admin::fetch(&mut connections, TOPIC, position).await;
        if records(&data).iter().all(|it| it.1.offset != position.1) {
            return Ok(());
        }
        scenario.probe("during compaction").await?;
        sleep(ms(400)).await;
    }
    Err(format!("never struck: the compaction of {position:?}"))
}

/// An idle worker gets new jobs while each partition has a long job and a backlog that is not ready.
pub fn ready_jobs(seed: u64, flaw: Option<Flaw>) -> Vec<String> {
    let group = GroupSettings {
        orders_by_key: true,
        has_dead_letters: false,
        ..GroupSettings::PLAIN
    };
    setup(seed, flaw, group).play(async |scenario| {
        let (run, mut long_jobs) = (Rc::clone(&scenario.run), JoinSet::new());
        for (partition, _) in scenario.write_to_all(&[Job::SameKey]).await {
            let receipt = scenario.receive(partition).await?;
            long_jobs.spawn_local(run_long_job(Rc::clone(&run), receipt));
        }
        scenario.add_worker(Protocol::Kafka, 100, 5);
        scenario.probe("behind a long job").await?;

        set_config(&run, SCHEDULE, "true").await;
        scenario.probe("after enabling schedules").await?;
        // The backlog takes more than one scan.
        scenario
            .write(draw_partition(&run), &[Job::Scheduled; 1_200])
            .await;
        scenario.probe("behind scheduled jobs").await?;
        for (name, value) in [(TTL, TTL_MS), (ORDERING, "none"), (ORDERING, "key")] {
            set_config(&run, name, value).await;
            scenario.probe(&format!("after {name}={value}")).await?;
        }

        scenario.transfer(draw_partition(&run)).await;
        scenario.probe("after a transfer").await?;
        scenario.restart_broker().await;
        scenario.probe("after a restart").await?;

        // The probe makes the leaders scan these jobs before compaction removes all but the last.
        let survivors = scenario.write_to_all(&[Job::SameKey; 150]).await;
        scenario.probe("behind jobs of a busy key").await?;
        for (partition, offset) in &survivors {
            await_compaction(scenario, (*partition, offset - 1)).await?;
        }
        run.is_draining.set(true);
        long_jobs.join_all().await;
        scenario
            .expect_delivery(&survivors, "after compaction")
            .await?;

        set_config(&run, SCHEDULE, "false").await;
        scenario.finish().await?;
        scenario.check_single_executions();
        Ok(())
    })
}

/// Workers crash on poison jobs while they hold healthy jobs of other partitions and brokers.
pub fn poison_jobs(seed: u64, flaw: Option<Flaw>) -> Vec<String> {
    let group = GroupSettings {
        delivery_limit: if seed % 2 == 1 { 3 } else { 2 },
        ..GroupSettings::PLAIN
    };
    let setup = Setup {
        partitions: 2 * PARTITIONS,
        topic_configs: &[],
        ..setup(seed, flaw, group)
    };
    setup.play(async |scenario| {
        let (run, mut changes) = (Rc::clone(&scenario.run), JoinSet::new());
        for partition in 0..run.context.clients.partitions {
            let mut jobs = [Job::Healthy; 4];
            jobs[pick(&run, &[0, 1, 2, 3])] = Job::Poison;
            scenario.write(partition, &jobs).await;
        }
        for _ in 0..=run.context.draw(3) {
            scenario.add_worker(Protocol::Kafka, pick(&run, &[1, 500]), 80);
        }
        changes.spawn_local(keep_changing_rules(run));
        scenario.finish().await
    })
}

/// Fetches one job as a Kafka client, for up to three lock durations. The session stays open.
async fn prefetch<'a>(
    scenario: &Scenario,
    run: &'a Run,
    member: &'a str,
    partition: i32,
) -> Option<(Session<'a>, Receipt)> {
    let began = Instant::now();
    while began.elapsed() < ms(9_000) {
        let leader = scenario.leader(partition).await;
        let mut session = Session::connect(run, member, leader.clone()).await.ok()?;
        while began.elapsed() < ms(9_000) && scenario.leader(partition).await == leader {
            let fetched = session.fetch(Protocol::Kafka, [partition].into(), 1).await;
            if let Some(receipt) = fetched.ok()?.pop() {
                return Some((session, receipt));
            }
            sleep(ms(100)).await;
        }
    }
    None
}

/// A worker hangs on one broker's job, while its client fetches from another one.
pub fn hung_worker(seed: u64, flaw: Option<Flaw>) -> Vec<String> {
    let group = GroupSettings {
        delivery_limit: 2,
        ..GroupSettings::PLAIN
    };
    setup(seed, flaw, group).play(async move |scenario| {
        let (run, mut heartbeats) = (Rc::clone(&scenario.run), JoinSet::new());
        let mut join = async || {
            let member = Member::join(&run, &run.queues[0]).await;
            let id = member.id.clone();
            heartbeats.spawn_local(async move { member.keep_heartbeating().await });
            id
        };
        let (hung, slow) = (join().await, join().await);
        scenario.write_to_all(&[Job::Healthy]).await;
        let _held = prefetch(scenario, &run, &hung, 0)
            .await
            .ok_or("queue-stuck: no first job")?;
        if seed % 2 == 1 {
            let expired = scenario.receive(0).await?;
            expired.apply(&run, AckType::Accept as i8).await;
            scenario.transfer(0).await;
            // The leadership may return to the preferred replica.
            sleep(ms(15_000)).await;
        }

        // The other worker fails once, and is then too busy to fetch.
        let (mut session, mut receipt) = prefetch(scenario, &run, &slow, 1)
            .await
            .ok_or("queue-stuck: no second job")?;
        receipt.job = Job::Failing;
        session
            .acknowledge(&[receipt])
            .await
            .map_err(|_| "queue-error: the release was lost")?;
        if let Some((_, receipt)) = prefetch(scenario, &run, &hung, 1).await {
            return Err(format!(
                "healthy-dead-letter: a hung worker got {receipt:?}"
            ));
        }
        scenario.add_worker(Protocol::Kafka, 1, 5);
        scenario.finish().await
    })
}

/// How a delivery ends without finishing its job.
#[derive(Clone, Copy, Debug)]
enum DeliveryEnd {
    LeaderCrash,
    Acknowledgement(i8),
    Expiry,
    ExpiryAfterTransfer,
}

/// Checks that a stale receipt has this outcome with every acknowledge type.
async fn expect_stale(
    run: &Run,
    receipt: &Receipt,
    expected: i8,
    end: DeliveryEnd,
) -> ScriptResult {
    for kind in AckType::Accept as i8..=UNDO_ACKNOWLEDGE_TYPE {
        let (outcome, _) = receipt.send(run, kind).await;
        if outcome != expected {
            return Err(format!(
                "stale-receipt: after {end:?}, type {kind} for {receipt:?} had outcome {outcome} \
                 instead of {expected}"
            ));
        }
    }
    Ok(())
}

/// An HTTP worker uses its receipt after the same gateway has given the job to another worker.
pub fn receipts(seed: u64, flaw: Option<Flaw>) -> Vec<String> {
    // The role of leader must not go to a dead-letter topic's leader.
    let group = GroupSettings {
        has_dead_letters: false,
        orders_by_key: seed % 2 == 1,
        ..GroupSettings::PLAIN
    };
    let kill = vec![(ms(0), Fault::Kill(vec![LEADER]))];
    let setup = Setup {
        restarts: vec![
            Step::new(kill, ms(50 + seed % 3 * 600), ms(0))
                .casts()
                .waits(),
        ],
        ..setup(seed, flaw, group)
    };
    setup.play(async |scenario| {
        let run = Rc::clone(&scenario.run);
        for end in [
            DeliveryEnd::LeaderCrash,
            DeliveryEnd::Acknowledgement(AckType::Release as i8),
            DeliveryEnd::Acknowledgement(UNDO_ACKNOWLEDGE_TYPE),
            DeliveryEnd::Expiry,
            DeliveryEnd::ExpiryAfterTransfer,
        ] {
            scenario.write(0, &[Job::Healthy]).await;
            let stale = scenario.receive(0).await?;
            match end {
                DeliveryEnd::LeaderCrash => scenario.restart_broker().await,
                DeliveryEnd::Acknowledgement(kind) => stale.apply(&run, kind).await,
                DeliveryEnd::Expiry => {}
                DeliveryEnd::ExpiryAfterTransfer => scenario.transfer(0).await,
            }

            let current = scenario.receive(0).await?;
            if run.context.one_in(3) {
                scenario.transfer(0).await;
            }
            expect_stale(&run, &stale, NOT_HELD, end).await?;
            current.apply(&run, AckType::Accept as i8).await;
            expect_stale(&run, &stale, FINISHED, end).await?;
            expect_stale(&run, &current, FINISHED, end).await?;
        }
        scenario.finish().await
    })
}
