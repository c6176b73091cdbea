//! Workers that fetch from all brokers at once, and fail only if a job makes them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use futures::future::{join_all, select_all};
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::jobs::Job;
use super::session::{Protocol, Receipt, Session};
use crate::client::Lost;
use crate::cluster::clients::pause;
use crate::cluster::schedule::BROKERS;
use crate::cluster::sim_cluster::host;
use crate::queues::history::Position;
use crate::queues::worker::Member;
use crate::queues::{Run, ms, now};

/// The deliveries of each job that reached an application, with their times.
#[derive(Default)]
pub struct Executions(pub RefCell<BTreeMap<Position, Vec<(i64, Receipt)>>>);

impl Executions {
    pub fn add(&self, receipt: &Receipt) {
        let mut all = self.0.borrow_mut();
        all.entry(receipt.position)
            .or_default()
            .push((now(), receipt.clone()));
    }

    pub fn has_run(&self, position: &Position) -> bool {
        self.0.borrow().contains_key(position)
    }
}

/// A Kafka share consumer, or a gateway that has one HTTP worker for each broker.
pub struct Worker {
    pub run: Rc<Run>,
    pub executions: Rc<Executions>,
    pub protocol: Protocol,
    pub max_records: i32,
    /// The longest time that the jobs of one response take.
    pub work_ms: u64,
}

impl Worker {
    /// Runs forever. A crash closes all connections, and a new member takes over.
    pub async fn run(self) {
        loop {
            let member = Member::join(&self.run, &self.run.queues[0]).await;
            let thread = Mutex::new(());
            let sessions = (0..BROKERS).map(|broker| {
                let (worker, id, thread) = (&self, &member.id, &thread);
                Box::pin(async move {
                    while worker.consume(id, broker, thread).await.is_err() {
                        pause().await;
                    }
                })
            });
            tokio::select! {
                biased;
                _ = select_all(sessions) => {}
                () = member.keep_heartbeating() => {}
            }
        }
    }

    /// Runs the jobs of one broker until one of them crashes the worker.
    async fn consume(&self, member: &str, broker: usize, thread: &Mutex<()>) -> Result<(), Lost> {
        let run = &*self.run;
        let mut session = Session::connect(run, member, host(broker)).await?;
        loop {
            let partitions = session.led_partitions().await?;
            let receipts = session
                .fetch(self.protocol, partitions, self.max_records)
                .await?;
            if receipts.is_empty() {
                pause().await;
                continue;
            }

            // A consumer buffers the responses of other brokers while its application is busy.
            let busy = match self.protocol {
                Protocol::Kafka => Some(thread.lock().await),
                Protocol::Http => None,
            };
            receipts.iter().for_each(|it| self.executions.add(it));
            sleep(ms(run.context.draw(self.work_ms))).await;
            if receipts.iter().any(|it| it.job == Job::Poison) {
                return Ok(());
            }
            drop(busy);

            match self.protocol {
                Protocol::Kafka => session.acknowledge(&receipts).await?,
                Protocol::Http => {
                    join_all(
                        receipts
                            .iter()
                            .map(|it| it.apply(run, it.job.ack_type() as i8)),
                    )
                    .await;
                }
            }
        }
    }
}
