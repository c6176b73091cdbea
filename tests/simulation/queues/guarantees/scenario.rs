//! Runs a script against one share group, and provides the steps that scripts have in common.

use std::rc::Rc;
use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_config::Config;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::AlterShareGroupOffsetsRequest;
use ottla_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::jobs::Job;
use super::session::{Protocol, Receipt, Session};
use super::workers::{Executions, Worker};
use crate::cluster::clients::pause;
use crate::cluster::schedule::Step;
use crate::cluster::sim_cluster::SimCluster;
use crate::queues::accounting::{self, Totals};
use crate::queues::history::Position;
use crate::queues::producer::Producer;
use crate::queues::worker::Member;
use crate::queues::{
    GroupSettings, RUN_TIME_MAX, Run, STALL_TIME_MAX, TOPIC, admin, allow_short_timeouts, ms,
};
use crate::sim_broker::{BrokerAction, SimBroker};
use crate::transactions::connections::{Connections, Target};
use crate::transactions::context::Context;

/// Longer than [`READY_WITHIN`], so that waiting for a lock to expire counts as a stall.
const LOCK_MS: &str = "3000";
const READY_WITHIN: Duration = Duration::from_secs(2);

/// The error is a violation after which a script cannot continue.
pub type ScriptResult<T = ()> = Result<T, String>;

pub struct Setup {
    pub seed: u64,
    pub flaw: Option<Flaw>,
    pub group: GroupSettings,
    pub partitions: i32,
    pub topic_configs: &'static [(&'static str, &'static str)],
    /// The steps that [`Scenario::restart_broker`] begins.
    pub restarts: Vec<Step>,
}

fn configure_broker(config: &mut Config) {
    allow_short_timeouts(config);
    // Longer than any Kafka worker holds a job.
    config.queues.drain_timeout_ms = 1_500;
    config.compaction.memory_bytes = 64 << 10;
}

impl Setup {
    /// Runs a script, and returns the violations.
    pub fn play(
        &self,
        script: impl AsyncFnOnce(&mut Scenario) -> ScriptResult + Send + 'static,
    ) -> Vec<String> {
        crate::deterministic_thread::run(self.seed, || {
            crate::cluster::listen();
            crate::panics::watch();
            let cluster = self.cluster();
            let mut context = Context::new(&cluster, self.seed, self.topic_configs);
            (context.clients.topic, context.clients.partitions) = (TOPIC, self.partitions);
            let run = Run::new(context, &[self.group]);

            let start = Scenario::start(Rc::clone(&run));
            let clients = async move {
                let mut scenario = start.await;
                if let Err(violation) = script(&mut scenario).await {
                    scenario.run.queues[0].report(violation);
                }
            };
            let (ended, struck) =
                cluster.simulate(self.seed, &self.restarts, RUN_TIME_MAX, clients);
            println!("seed {}: {:?}", self.seed, ended.took);

            let mut violations = crate::panics::seen();
            violations.append(&mut run.queues[0].history.borrow_mut().violations);
            violations.extend(cluster.brokers.iter().flat_map(SimBroker::start_errors));
            violations.extend(
                struck
                    .missed
                    .iter()
                    .map(|it| format!("never struck: {it:?}")),
            );
            if ended.stuck {
                violations.push(format!(
                    "availability-gap: the run did not end in time; the last retry: {}",
                    run.context.history().waits_for
                ));
            }
            violations
        })
    }

    fn cluster(&self) -> SimCluster {
        let cluster = SimCluster::new(self.seed, configure_broker, None);
        let mut tuning = crate::tuning::drawn(self.seed);
        tuning.rest_after += ms(400);
        tuning.compaction_round = ms(200);
        cluster.tune(tuning);
        if let Some(flaw) = self.flaw {
            cluster.brokers.iter().for_each(|broker| broker.flaw(flaw));
        }
        cluster
    }
}

pub async fn set_config(run: &Run, name: &str, value: &str) {
    admin::alter_group(run, &run.queues[0], vec![admin::config(name, value)]).await;
}

pub async fn write_jobs(
    run: &Run,
    producer: &mut Producer,
    partition: i32,
    jobs: &[Job],
) -> Vec<Position> {
    let records = jobs
        .iter()
        .zip(0..)
        .map(|(job, offset)| job.record(&run.context, offset));
    producer.write(partition, records.collect()).await
}

pub struct Scenario {
    pub run: Rc<Run>,
    pub executions: Rc<Executions>,
    producer: Producer,
    /// The member ID of the gateway through which the script itself receives jobs.
    gateway: String,
    /// The clients that run until [`Scenario::finish`].
    clients: JoinSet<()>,
}

impl Scenario {
    async fn start(run: Rc<Run>) -> Self {
        admin::set_up(&run).await;
        set_config(&run, "share.record.lock.duration.ms", LOCK_MS).await;
        set_config(&run, "share.assignment.mode", "all").await;
        if run.queues[0].settings.has_dead_letters {
            admin::create_dead_letter_topic(&run).await;
        }

        let member = Member::join(&run, &run.queues[0]).await;
        let (gateway, mut clients) = (member.id.clone(), JoinSet::new());
        clients.spawn_local(async move { member.keep_heartbeating().await });
        clients.spawn_local(accounting::watch(Rc::clone(&run)));
        run.context.clients.cluster.begin();
        Self {
            producer: Producer::start(&run, None, 0).await,
            run,
            executions: Rc::default(),
            gateway,
            clients,
        }
    }

    pub fn add_worker(&mut self, protocol: Protocol, max_records: i32, work_ms: u64) {
        let worker = Worker {
            run: Rc::clone(&self.run),
            executions: Rc::clone(&self.executions),
            protocol,
            max_records,
            work_ms,
        };
        self.clients.spawn_local(worker.run());
    }

    /// Writes one batch to a partition.
    pub async fn write(&mut self, partition: i32, jobs: &[Job]) -> Vec<Position> {
        write_jobs(&self.run, &mut self.producer, partition, jobs).await
    }

    /// Writes one batch to every partition, and returns the position of each batch's last job.
    pub async fn write_to_all(&mut self, jobs: &[Job]) -> Vec<Position> {
        let mut positions = Vec::new();
        for partition in 0..self.run.context.clients.partitions {
            positions.extend(self.write(partition, jobs).await.pop());
        }
        positions
    }

    pub async fn leader(&self, partition: i32) -> String {
        Connections::new(&self.run.context)
            .find(&Target::Leader(TOPIC, partition))
            .await
    }

    /// Receives one job as an HTTP worker, and closes the gateway's connection.
    pub async fn receive(&self, partition: i32) -> ScriptResult<Receipt> {
        let began = Instant::now();
        while began.elapsed() < STALL_TIME_MAX {
            let leader = self.leader(partition).await;
            if let Ok(mut session) = Session::connect(&self.run, &self.gateway, leader).await
                && let Ok(mut receipts) = session.fetch(Protocol::Http, [partition].into(), 1).await
                && let Some(receipt) = receipts.pop()
            {
                self.executions.add(&receipt);
                return Ok(receipt);
            }
            pause().await;
        }
        Err(format!(
            "queue-stuck: partition {partition} delivers nothing"
        ))
    }

    /// Checks that a worker gets each of these jobs in time.
    pub async fn expect_delivery(&self, positions: &[Position], when: &str) -> ScriptResult {
        let began = Instant::now();
        while let Some(position) = positions.iter().find(|it| !self.executions.has_run(it)) {
            if began.elapsed() > READY_WITHIN {
                let state = accounting::describe_all(&self.run, &self.run.queues[0]).await;
                return Err(format!("ready-job-stalled: {position:?} {when}: {state:?}"));
            }
            pause().await;
        }
        Ok(())
    }

    /// Checks that every partition delivers a new job in time.
    pub async fn probe(&mut self, when: &str) -> ScriptResult {
        let positions = self.write_to_all(&[Job::Healthy]).await;
        self.expect_delivery(&positions, when).await
    }

    /// Moves all leaderships away from the broker that leads this partition.
    pub async fn transfer(&self, partition: i32) {
        let leader = self.leader(partition).await;
        let mut brokers = self.run.context.clients.cluster.brokers.iter();
        let broker = brokers
            .find(|it| it.name() == leader)
            .expect("a known host");
        let before = broker.deeds_done();
        broker.order(BrokerAction::DrainAndTransfer);
        while broker.deeds_done() == before {
            pause().await;
        }
    }

    /// Runs the next of [`Setup::restarts`], and waits until the broker is back.
    pub async fn restart_broker(&self) {
        self.run.context.next_step().await;
        admin::await_brokers(&self.run).await;
    }

    /// Waits until every job is finished, stops the clients, and checks the outcomes.
    pub async fn finish(&mut self) -> ScriptResult {
        let (run, queue) = (&self.run, &self.run.queues[0]);
        let (mut totals, mut last_progress) = (Totals::new(), Instant::now());
        loop {
            let partitions = accounting::describe_all(run, queue).await;
            let before = std::mem::replace(&mut totals, accounting::totals(&partitions));
            if partitions.iter().all(|it| it.lag == 0) {
                break;
            } else if totals != before {
                last_progress = Instant::now();
            } else if last_progress.elapsed() > STALL_TIME_MAX {
                return Err(format!("queue-stuck: {partitions:?}"));
            }
            sleep(ms(200)).await;
        }

        self.clients.shutdown().await;
        if queue.settings.has_dead_letters {
            admin::read_dead_letters(run).await;
        }
        println!("{totals:?}");
        let expected = self.expected_totals();
        if totals != expected {
            queue.report(format!(
                "queue-miscounted: {totals:?} instead of {expected:?}"
            ));
        }
        Ok(())
    }

    /// Derives each job's outcome from what the workers did, and checks the dead letters against it.
    fn expected_totals(&self) -> Totals {
        let (queue, mut totals) = (&self.run.queues[0], Totals::new());
        for (position, written) in self.run.written.borrow().iter() {
            let (job, has_run) = (Job::of(&written.record), self.executions.has_run(position));
            let has_letter = queue.history.borrow().dead_letters.contains_key(position);
            match job.outcome(has_run, queue.settings.has_dead_letters) {
                Some(outcome) if has_letter == (outcome == "dead_lettered") => {
                    *totals.entry(outcome.to_owned()).or_default() += 1;
                }
                _ if has_letter => {
                    queue.report(format!("healthy-dead-letter: {job:?} at {position:?}"))
                }
                _ => queue.report(format!("record-dropped: {job:?} at {position:?}")),
            }
        }
        totals
    }

    /// Checks that only the jobs that workers release were delivered again.
    pub fn check_single_executions(&self) {
        for executions in self.executions.0.borrow().values() {
            if executions.len() > 1 && executions[0].1.job != Job::Failing {
                self.run.queues[0].report(format!("job-ran-twice: {executions:?}"));
            }
        }
    }

    /// Resets one partition once the members' sessions have expired, and checks the new counts.
    pub async fn reset(&self, (partition_index, start_offset): Position) {
        let queue = &self.run.queues[0];
        let request = AlterShareGroupOffsetsRequest {
            group_id: queue.name.as_str().into(),
            topics: vec![AlterShareGroupOffsetsRequestTopic {
                topic_name: TOPIC.into(),
                partitions: vec![AlterShareGroupOffsetsRequestPartition {
                    partition_index,
                    start_offset,
                }],
            }],
        };
        let mut connections = Connections::new(&self.run.context);
        let coordinator = Target::Group(queue.name.clone());
        while let Err(code) = connections
            .call(&coordinator, 0, &request, |it| match it.error_code {
                ErrorCode::NONE => it.responses[0].partitions[0].error_code,
                code => code,
            })
            .await
        {
            assert_eq!(code, ErrorCode::NON_EMPTY_GROUP, "queue-error");
            sleep(ms(500)).await;
        }

        queue
            .history
            .borrow_mut()
            .reset_offsets
            .insert(partition_index, start_offset);
        accounting::describe_all(&self.run, queue).await;
    }
}
