//! What an operator does and sees, through the code of the `ottla` commands.

use std::sync::Arc;
use std::time::Duration;

use ottla_admin_client::cluster_status::fetch_detailed_health;
use ottla_admin_client::stop_check::{Verdict, check_stop};
use ottla_client::{Client, ClientError, Credentials, RemoteCluster};
use ottla_protocol::messages::OttlaAcceptLossRequest;
use ottla_protocol::wire::Request;
use tokio::time::{Instant, sleep};

use crate::cluster::clients::ClientContext;
use crate::cluster::degraded::setup::{EVENTUALLY, Setup, pick, report};
use crate::cluster::degraded::workload::{Operation, Workload};
use crate::cluster::sim_cluster::host;
use crate::draw;
use crate::sim_broker::{PORT, SimBroker};
use crate::switch::CLIENT_HOST;

/// Every fault shows in the status after this long.
pub const DETECTION_TIME: Duration = Duration::from_secs(10);
/// A write to a healthy cluster succeeds within this time.
pub const WRITE_TIME_MAX: Duration = Duration::from_secs(10);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub fn broker_id(broker: usize) -> i32 {
    i32::try_from(broker + 1).expect("few brokers")
}

/// Waits until each partition of the topic has acknowledged a write.
pub async fn write(topic: &ClientContext, limit: Duration) -> Result<(), String> {
    let mut workload = Workload::default();
    for partition in 0..topic.partitions {
        workload.add(topic, Operation::Produce(partition), 0);
    }
    workload.await_success(limit).await
}

impl Setup {
    pub fn machine(&self, broker: usize) -> SimBroker {
        self.fleet.cluster.brokers[broker].clone()
    }

    pub async fn wait_up_to(&mut self, ms: u64) {
        sleep(Duration::from_millis(draw(&mut self.turn, ms))).await;
    }

    /// Ends a broker's process in one of the three ways.
    pub async fn take_down(&mut self, broker: usize) {
        match draw(&mut self.turn, 3) {
            0 if self.fleet.running(broker).is_some() => self.fleet.stop(&[broker]).await,
            1 => self.fleet.cut_power(broker),
            _ => self.fleet.kill(broker),
        }
        sleep(Duration::from_millis(50)).await;
        self.fleet.switch.plug_in(broker);
        report(&format!("{} is down", host(broker)));
    }

    /// Connects to any running broker.
    async fn command(&mut self) -> Result<Client, ClientError> {
        let mut running = Vec::from_iter(self.fleet.cluster.members());
        running.retain(|it| self.fleet.running(*it).is_some());
        running.extend(running.is_empty().then_some(0));
        let bootstrap = [format!("{}:{PORT}", host(pick(&mut self.turn, &running)))];
        let remote = RemoteCluster {
            network: Arc::new(self.fleet.switch.port(CLIENT_HOST)),
            cluster_id: None,
        };
        Client::connect_remote(&bootstrap, remote, Credentials::default(), COMMAND_TIMEOUT).await
    }

    pub async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        self.command().await?.call_any(request).await
    }

    /// Returns the problems that `ottla cluster status` names, or why it fails.
    pub async fn problems(&mut self) -> Vec<String> {
        let health = async { Box::pin(fetch_detailed_health(&mut self.command().await?, 0)).await };
        (health.await).map_or_else(|error| vec![error.to_string()], |it| it.problems())
    }

    /// Waits until the status names a problem that contains `text`, or without one until it is healthy.
    pub async fn await_status(&mut self, text: Option<&str>) -> Result<(), String> {
        let deadline = Instant::now() + EVENTUALLY;
        loop {
            let problems = self.problems().await;
            if text.map_or(problems.is_empty(), |text| {
                problems.iter().any(|it| it.contains(text))
            }) {
                return Ok(());
            }
            if Instant::now() > deadline {
                let id = if problems.is_empty() {
                    "false-healthy"
                } else {
                    "availability-gap"
                };
                return Err(format!(
                    "{id}: the status has {problems:?}, and not {text:?}"
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs `ottla cluster accept-loss --apply`, and returns the number of partitions.
    pub async fn accept_loss(&mut self) -> usize {
        let request = OttlaAcceptLossRequest {
            broker_ids: None,
            validate_only: false,
        };
        let accepted = self
            .call(&request)
            .await
            .map_or(0, |it| it.partitions.len());
        report(&format!("the loss of {accepted} partitions is accepted"));
        accepted
    }

    /// Checks the promises of the status and of `can-stop`, and stops `broker` if that is approved.
    pub async fn check_promises(&mut self, broker: usize) -> Result<(), String> {
        let problems = self.problems().await;
        report(&format!("the status has {problems:?}"));
        if problems.is_empty() {
            let written = write(&self.data, WRITE_TIME_MAX).await;
            written.map_err(|why| format!("false-healthy: the status is healthy, but {why}"))?;
        }

        let Ok(mut client) = self.command().await else {
            return Ok(());
        };
        let verdict = Box::pin(check_stop(&mut client, broker_id(broker), false)).await;
        report(&format!("can {} stop? {verdict:?}", host(broker)));
        if matches!(verdict, Ok(Verdict::Admitted)) {
            self.fleet.kill(broker);
            sleep(POLL_INTERVAL).await;
            let written = write(&self.data, WRITE_TIME_MAX).await;
            written
                .map_err(|why| format!("false-healthy: {} could stop, but {why}", host(broker)))?;
        }
        Ok(())
    }
}
