//! What brokers tell each other about data directories in Hello and Join (decision 44).

use std::collections::BTreeSet;

use ottla_base::ids::{BrokerId, Incarnation, LogId, RaftIndex, ReplicaId, Term};
use ottla_log::witness::{DirectoryVersion, Lineage};
use ottla_raft::transport::proto::{self, directory_report};
use ottla_raft::transport::wire::{put_voters, voters};
use ottla_state::metadata::Arrival;

/// How far a broker has got with its startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Its controller replica is not open, and it must not be treated as a peer yet.
    Checking,
    /// Its controller replica is open, but has had no leader.
    Open,
    /// It writes to its logs.
    Running,
}

/// The state of a broker's controller replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControllerLog {
    /// The term of its vote.
    pub term: Term,
    /// Its last entry.
    pub last: Option<LogId>,
    /// The voters according to its log. There are two sets during joint consensus.
    pub voters: Vec<BTreeSet<ReplicaId>>,
}

/// What a broker knows about its own data directory and those of its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryReport {
    /// How far it has got with its startup.
    pub phase: Phase,
    /// Its directory's history.
    pub lineage: Lineage,
    /// The last versions that it has seen of its peers' directories.
    pub seen: Vec<(BrokerId, DirectoryVersion)>,
    /// Whether it knows that its directory was reverted.
    pub is_reverted: bool,
    /// The incarnation of its controller replica.
    pub controller_incarnation: Incarnation,
    /// `None` until it has read its controller log.
    pub controller: Option<ControllerLog>,
    /// In a response: the address of another running process with the caller's broker id.
    pub duplicate: Option<String>,
    /// In a response, if the caller's directory must register again: the epoch of the registered one.
    pub replaced_by_epoch: Option<u64>,
}

/// A directory that asks to be registered again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Returning {
    /// The incarnation of its controller replica.
    pub controller_incarnation: Incarnation,
    /// The epoch that it asks for, and what it holds.
    pub arrival: Arrival,
}

impl DirectoryReport {
    pub(crate) fn to_wire(&self) -> proto::DirectoryReport {
        let phase = match self.phase {
            Phase::Checking => directory_report::Phase::Checking,
            Phase::Open => directory_report::Phase::Open,
            Phase::Running => directory_report::Phase::Running,
        };
        let seen = self.seen.iter().map(|(broker, it)| directory_report::Seen {
            broker: broker.0,
            version: it.to_bytes(),
        });
        proto::DirectoryReport {
            phase: phase.into(),
            lineage: self.lineage.to_bytes(),
            seen: seen.collect(),
            is_reverted: self.is_reverted,
            controller_incarnation: self.controller_incarnation.0,
            controller: self.controller.as_ref().map(ControllerLog::to_wire),
            duplicate: self.duplicate.clone(),
            replaced_by_epoch: self.replaced_by_epoch,
        }
    }

    pub(crate) fn from_wire(wire: proto::DirectoryReport) -> Option<Self> {
        let phase = match wire.phase() {
            directory_report::Phase::Checking => Phase::Checking,
            directory_report::Phase::Open => Phase::Open,
            directory_report::Phase::Running => Phase::Running,
            directory_report::Phase::Unspecified => return None,
        };
        let seen = wire.seen.into_iter();
        let seen = seen.map(|it| {
            Some((
                BrokerId(it.broker),
                DirectoryVersion::from_bytes(it.version)?,
            ))
        });
        Some(Self {
            phase,
            lineage: Lineage::from_bytes(wire.lineage)?,
            seen: seen.collect::<Option<_>>()?,
            is_reverted: wire.is_reverted,
            controller_incarnation: Incarnation(wire.controller_incarnation),
            controller: wire.controller.map(ControllerLog::from_wire),
            duplicate: wire.duplicate,
            replaced_by_epoch: wire.replaced_by_epoch,
        })
    }
}

impl ControllerLog {
    fn to_wire(&self) -> proto::ControllerLog {
        proto::ControllerLog {
            term: self.term.0,
            last: self.last.map(|it| proto::LogId {
                term: it.term.0,
                index: it.index.0,
            }),
            voters: put_voters(&self.voters),
        }
    }

    fn from_wire(wire: proto::ControllerLog) -> Self {
        Self {
            term: Term(wire.term),
            last: wire.last.map(|it| LogId {
                term: Term(it.term),
                index: RaftIndex(it.index),
            }),
            voters: voters(&wire.voters),
        }
    }
}

impl Returning {
    pub(crate) fn to_wire(self) -> proto::Returning {
        let (held_epoch, held_count) = self.arrival.holds.unzip();
        proto::Returning {
            controller_incarnation: self.controller_incarnation.0,
            epoch: self.arrival.epoch,
            held_epoch,
            held_count: held_count.unwrap_or(0),
        }
    }

    pub(crate) fn from_wire(wire: proto::Returning) -> Self {
        Self {
            controller_incarnation: Incarnation(wire.controller_incarnation),
            arrival: Arrival {
                epoch: wire.epoch,
                holds: wire.held_epoch.map(|epoch| (epoch, wire.held_count)),
            },
        }
    }
}
