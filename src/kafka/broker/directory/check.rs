//! Compares a starting broker's data directory with what its peers know, before the broker opens the
//! controller or sends a heartbeat.
//!
//! Brokers that do not respond are not waited for, unless another one has shown that something is
//! wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use futures::future::join_all;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, Incarnation, LogId, PartitionId, ReplicaId, Term};
use ottla_base::list::abbreviated;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::Lane;
use ottla_raft::log_store::{raise_stored_term, stored_term};
use ottla_rpc::directory_report::{ControllerLog, DirectoryReport, Phase, Returning};
use ottla_rpc::{JoinOutcome, Peer, calls};
use ottla_state::metadata::Endpoints;

use super::exchange::{Directories, NO_INCARNATION, fork_message, most_current};
use super::floor::controller_floor;
use crate::env::Env;
use crate::error::BrokerError;
use crate::identity::{DataDir, IdentityError};
use crate::registration::{InterBrokerPort, SEED_POLL_INTERVAL};
use crate::retry::WaitLogger;
use crate::unsafe_recover::read_controller;

/// The check of one directory.
pub(crate) struct DirectoryCheck<'a> {
    env: &'a Env,
    port: &'a InterBrokerPort,
    directories: &'a Directories,
    endpoints: &'a Endpoints,
    /// The brokers that are known besides the seeds.
    known: BTreeMap<BrokerId, String>,
}

/// The report of each broker that responded, and its address.
type Reports = BTreeMap<BrokerId, (String, DirectoryReport)>;

impl<'a> DirectoryCheck<'a> {
    pub(crate) fn new(
        env: &'a Env,
        port: &'a InterBrokerPort,
        directories: &'a Directories,
        endpoints: &'a Endpoints,
        known: &[Peer],
    ) -> Self {
        Self {
            env,
            port,
            directories,
            endpoints,
            known: known.iter().cloned().collect(),
        }
    }

    /// Waits until the controller replica may be opened. Returns the peers that a registration has
    /// made known.
    pub(crate) async fn run(mut self, home: &mut DataDir) -> Result<Vec<Peer>, BrokerError> {
        let (mut waiting, mut is_suspect) = (WaitLogger::default(), false);
        loop {
            let reports = self.ask_peers(is_suspect).await;
            is_suspect = true;
            let replaced = most_current(reports.values().map(|(address, it)| (address, it)))
                .find_map(|(address, it)| Some((address, it.replaced_by_epoch?)));
            let why = if let Some(why) = self.conflict(&reports) {
                why
            } else if let Some((address, epoch)) = replaced {
                match self.register_again(home, address, epoch).await? {
                    Ok(peers) => return Ok(peers),
                    Err(why) => why,
                }
            } else if self.directories.witness.is_reverted() {
                match self.recover_controller(home, &reports).await? {
                    Ok(()) => return Ok(Vec::new()),
                    Err(why) => why,
                }
            } else {
                return Ok(Vec::new());
            };
            waiting.log_reason(&why);
            tokio::time::sleep(SEED_POLL_INTERVAL).await;
        }
    }

    /// Asks the seeds, and with `asks_all` every known broker.
    async fn ask_peers(&mut self, asks_all: bool) -> Reports {
        let (me, own) = (self.port.handler.me(), self.directories.report(None));
        let mut addresses: BTreeSet<String> = me.seeds.iter().cloned().collect();
        if asks_all || self.known.len() <= ottla_controller::pacing::SMALL_CLUSTER_MAX {
            addresses.extend(self.known.values().cloned());
        }
        // A copy of a machine has its configuration too, and finds the original at its own address.
        addresses.insert(me.address.clone());
        let network = &self.env.network;
        let hellos = (addresses.iter())
            .map(|it| calls::compare_directories(network, it, (&me, Some(&own)), self.port.timing));
        let hellos = join_all(hellos).await;

        let mut reports = Reports::new();
        for (address, hello) in addresses.into_iter().zip(hellos) {
            if let Ok((hello, Some(mut report))) = hello
                && hello.me.cluster_id == me.cluster_id
            {
                if hello.me.broker == me.broker {
                    if report.phase == Phase::Checking {
                        continue;
                    }
                    report.duplicate = Some(address.clone());
                }
                self.directories.compare(hello.me.broker, &report);
                self.known.extend(hello.peers);
                reports.insert(hello.me.broker, (address, report));
            }
        }
        reports
    }

    /// Returns why this directory must not join the running brokers at all, if so.
    fn conflict(&self, reports: &Reports) -> Option<String> {
        let me = self.directories.me;
        let duplicate = reports.values().find_map(|(_, it)| it.duplicate.as_ref());
        if let Some(address) = duplicate.filter(|_| !self.env.flaws.has(Flaw::DuplicateIdAdmitted))
        {
            return Some(format!(
                "broker {me} is already running at {address:?}: stop one of the two, or give this \
                 broker another broker.id and an empty data directory"
            ));
        }
        let forked = self.directories.state.lock().forked.clone();
        (!forked.is_empty()).then(|| fork_message(&format!("broker {}", abbreviated(&forked, 5))))
    }

    /// Asks the broker at `address` to register this directory in place of one with `epoch`.
    async fn register_again(
        &self,
        home: &mut DataDir,
        address: &str,
        epoch: u64,
    ) -> Result<Result<Vec<Peer>, String>, BrokerError> {
        let arrival = self.directories.plan_arrival(epoch).await;
        let returning = Returning {
            controller_incarnation: Incarnation(home.identity.controller_incarnation),
            arrival: arrival.map_err(journal_error)?,
        };
        let (me, cluster) = (self.port.handler.me(), &home.identity.cluster_id);
        let network = &self.env.network;
        let joined = calls::join_as(
            network,
            (address, cluster),
            &me,
            self.endpoints,
            Some(returning),
        );
        let (controller, peers) = match joined.await {
            Ok(JoinOutcome::In {
                controller, peers, ..
            }) => (controller, peers),
            Ok(JoinOutcome::Refused(why)) => return Err(BrokerError::Cluster(why)),
            Ok(JoinOutcome::Unavailable(why)) => return Ok(Err(why)),
            Err(error) => return Ok(Err(format!("{address}: {error}"))),
        };
        // The report was outdated.
        if controller == returning.controller_incarnation {
            return Ok(Err(format!("{address} is behind the controller")));
        }

        self.set_controller_incarnation(home, controller).await?;
        // A new incarnation has forgotten nothing.
        (self.directories.witness).set_controller_floor(Term::default(), LogId::default());
        tracing::warn!("this data directory had been replaced by another, and is registered again");
        Ok(Ok(peers))
    }

    async fn set_controller_incarnation(
        &self,
        home: &mut DataDir,
        incarnation: Incarnation,
    ) -> Result<(), BrokerError> {
        let disk = Arc::clone(&self.env.disk);
        let stored = move || crate::identity::set_controller_incarnation(&disk, incarnation);
        on_disk(&self.env.disk, Lane::Flush, stored).await??;
        home.identity.controller_incarnation = incarnation.0;
        self.directories.state.lock().controller_incarnation = incarnation;
        Ok(())
    }

    /// Lets the controller replica of a reverted directory vote, if `reports` are enough for that.
    async fn recover_controller(
        &mut self,
        home: &mut DataDir,
        reports: &Reports,
    ) -> Result<Result<(), String>, BrokerError> {
        let directories = self.directories;
        if directories.witness.has_news() {
            directories.witness.store().await.map_err(journal_error)?;
        }
        if directories.state.lock().closed_log.is_none() {
            tracing::error!(
                "this data directory was reverted to an older copy: another broker has seen it at a later point"
            );
            let log = self.read_closed_log().await?;
            directories.state.lock().closed_log = Some(log);
        }

        let mut reports: BTreeMap<_, _> =
            (reports.iter().map(|(id, it)| (*id, it.1.clone()))).collect();
        let own = directories.report(None);
        let me = ReplicaId {
            broker: directories.me,
            incarnation: own.controller_incarnation,
        };
        let own_log = own.controller.clone().unwrap_or_default();
        reports.insert(me.broker, own);
        let (term, floor) = match controller_floor(&reports, &self.known.keys().copied().collect())
        {
            Ok(found) => found,
            Err(why) => return Ok(Err(why)),
        };
        // A sole voter asks for no votes, so the floor would not keep it from leading.
        let is_alone = own_log.voters.iter().flatten().all(|it| *it == me);
        if is_alone && own_log.last < Some(floor) && me.incarnation != NO_INCARNATION {
            self.set_controller_incarnation(home, NO_INCARNATION)
                .await?;
            return Ok(Err(
                "the controller replica of this reverted directory must be replaced".to_owned(),
            ));
        }
        let raised = raise_stored_term(&directories.journal, PartitionId::CONTROLLER, me, term);
        raised.await.map_err(journal_error)?;
        directories.witness.set_controller_floor(term, floor);
        Ok(Ok(()))
    }

    /// Reads the controller log, and learns the addresses in it.
    async fn read_closed_log(&mut self) -> Result<ControllerLog, BrokerError> {
        let (disk, journal) = (Arc::clone(&self.env.disk), &self.directories.journal);
        let group = journal.group(PartitionId::CONTROLLER);
        let read = on_disk(&self.env.disk, Lane::Read, move || {
            read_controller(&*disk, &group)
        });
        let stored = (read.await?).map_err(|error| BrokerError::Controller(error.to_string()))?;
        for (id, broker) in stored.metadata.brokers() {
            if let Some(endpoints) = &broker.endpoints {
                self.known
                    .entry(id)
                    .or_insert_with(|| endpoints.cluster.clone());
            }
        }
        let term = stored_term(journal, PartitionId::CONTROLLER).map_err(journal_error)?;
        Ok(ControllerLog {
            term: term.unwrap_or_default(),
            last: stored.last,
            voters: stored.voters,
        })
    }
}

fn journal_error(source: io::Error) -> BrokerError {
    let doing = "record the state of the data directory in the journal";
    IdentityError::Io { doing, source }.into()
}
