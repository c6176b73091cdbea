//! The openraft type configuration, and the storage encoding of votes and memberships.

use std::collections::BTreeSet;
use std::{fmt, io};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::impls::leader_id_std;
use openraft::vote::RaftLeaderId;
use ottla_base::ids::{BrokerId, Incarnation, LogId, Offset, RaftIndex, ReplicaId, Term};
use ottla_log::entry::EntrySummary;

/// The application payload of a Raft entry, as proposed by a leader or passed to the applier after
/// commit.
#[derive(Clone, Debug)]
pub enum Command {
    /// One whole v2 record batch. The log overwrites its base offset and leader epoch.
    Records(Bytes),
    /// One whole batch with the offset and epoch that the leader assigned. The replica stops if it
    /// would assign a different offset or epoch.
    Replicated(Bytes),
    /// A state machine command, stored as an entry without records.
    Machine(Bytes),
    /// A command that is only valid at the given index and base offset. If it would land elsewhere,
    /// a blank entry is stored instead. That happens when an entry that the command depends on was
    /// rejected, or when another entry was appended first.
    Conditional(RaftIndex, Offset, ConditionalPayload),
    /// An entry read back from the log to be applied. Contains the batch header but not the
    /// records.
    Stored(Box<EntrySummary>),
}

/// The payload of a [`Command::Conditional`].
#[derive(Clone, Debug)]
pub enum ConditionalPayload {
    /// A record batch, as in [`Command::Records`].
    Records(Bytes),
    /// A state machine command, as in [`Command::Machine`].
    Machine(Bytes),
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Records(batch) | Self::Replicated(batch) => {
                write!(f, "records({} bytes)", batch.len())
            }
            Self::Machine(body) => write!(f, "command({} bytes)", body.len()),
            Self::Conditional(index, ..) => write!(f, "at({index})"),
            Self::Stored(summary) => write!(f, "stored({})", summary.id),
        }
    }
}

/// The result of applying a proposal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The offset of the entry's first record, or of the next record if the entry has no records.
    pub base_offset: Offset,
    /// Whether the entry is blank. A [`Command::Conditional`] that did not land at its expected
    /// position is stored as a blank entry.
    pub is_blank: bool,
}

/// A responder that calls a closure with a proposal's outcome. The closure runs on the task that
/// applied the entry, which avoids waking another task.
pub struct Callback<T>(Box<dyn FnOnce(T) + Send>);

impl<T> Callback<T> {
    /// Creates a responder that calls `done`.
    pub fn new(done: impl FnOnce(T) + Send + 'static) -> Self {
        Self(Box::new(done))
    }
}

impl<T: 'static> openraft::raft::responder::Responder<TypeConfig, T> for Callback<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}

/// The async runtime for openraft: tokio, with the group's seed as the only source of randomness so
/// that simulations are reproducible.
pub type Runtime = openraft_rt::deterministic_rng::DeterministicRng<crate::runtime::OrderedRuntime>;

/// Ottla's openraft type configuration. `leader_id_std` allows only one leader per term, so the
/// term can serve as the Kafka leader epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

impl openraft::RaftTypeConfig for TypeConfig {
    type D = Command;
    type R = Applied;
    type NodeId = ReplicaId;
    type Node = ();
    type Term = u64;
    type LeaderId = leader_id_std::LeaderId<u64, ReplicaId>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Payload = openraft::EntryPayload<Command, ReplicaId, ()>;
    type Entry = openraft::impls::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = Callback<T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// openraft's log id under this configuration.
pub type RaftLogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// openraft's vote under this configuration.
pub type RaftVote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// openraft's entry under this configuration.
pub type RaftEntry = openraft::type_config::alias::EntryOf<TypeConfig>;
/// openraft's membership under this configuration.
pub type RaftMembership = openraft::Membership<ReplicaId, ()>;
/// openraft's AppendEntries under this configuration.
pub type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
/// A membership with the log id that set it.
pub type RaftStoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;

/// Converts an openraft log id to a [`LogId`].
#[must_use]
pub fn log_id(id: &RaftLogId) -> LogId {
    LogId {
        term: Term(**id.committed_leader_id()),
        index: RaftIndex(id.index()),
    }
}

/// Converts a [`LogId`] to an openraft log id.
#[must_use]
pub fn raft_log_id(id: LogId) -> RaftLogId {
    RaftLogId::new_term_index(id.term.0, id.index.0)
}

const VOTE_FORMAT: u8 = 1;
const MEMBERSHIP_FORMAT: u8 = 1;
/// An upper bound on a group's member count. A stored membership with a higher count is corrupt.
const MEMBERS_MAX: usize = 4096;

/// Encodes a vote for storage.
#[must_use]
pub fn encode_vote(vote: &RaftVote) -> Bytes {
    let mut out = BytesMut::with_capacity(22);
    out.put_u8(VOTE_FORMAT);
    out.put_u64(vote.leader_id.term);
    put_replica(&mut out, &vote.leader_id.voted_for);
    out.put_u8(u8::from(vote.committed));
    out.freeze()
}

/// Decodes a vote written by [`encode_vote`].
///
/// # Errors
/// Returns `InvalidData` if the bytes are not a valid vote. The replica has then lost its vote and
/// must not open its group.
pub fn decode_vote(mut bytes: &[u8]) -> io::Result<RaftVote> {
    if bytes.len() != 22 || bytes.get_u8() != VOTE_FORMAT {
        return Err(corrupt_error("vote"));
    }
    let term = bytes.get_u64();
    let voted_for = get_replica(&mut bytes);
    let leader_id = leader_id_std::LeaderId { term, voted_for };
    Ok(RaftVote {
        leader_id,
        committed: bytes.get_u8() == 1,
    })
}

/// Encodes a membership for storage: the voter sets, followed by all nodes.
#[must_use]
pub fn encode_membership(membership: &RaftMembership) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(MEMBERSHIP_FORMAT);
    let count = |n: usize| u16::try_from(n).expect("a group has few members");
    out.put_u16(count(membership.get_joint_config().len()));
    for set in membership.get_joint_config() {
        out.put_u16(count(set.len()));
        set.iter()
            .for_each(|replica| put_replica(&mut out, replica));
    }
    out.put_u16(count(membership.nodes().count()));
    membership
        .nodes()
        .for_each(|(replica, ())| put_replica(&mut out, replica));
    out.freeze()
}

/// Decodes a membership written by [`encode_membership`].
///
/// # Errors
/// Returns `InvalidData` if the bytes are not a valid membership.
pub fn decode_membership(mut bytes: &[u8]) -> io::Result<RaftMembership> {
    if bytes.is_empty() || bytes.get_u8() != MEMBERSHIP_FORMAT {
        return Err(corrupt_error("membership"));
    }
    let sets = get_count(&mut bytes)?;
    let mut configs = Vec::new();
    for _ in 0..sets {
        configs.push(get_replicas(&mut bytes)?);
    }
    let nodes = get_replicas(&mut bytes)?;
    if !bytes.is_empty() {
        return Err(corrupt_error("membership"));
    }
    if configs.is_empty() && nodes.is_empty() {
        return Ok(RaftMembership::default());
    }
    let nodes: std::collections::BTreeMap<ReplicaId, ()> =
        nodes.into_iter().map(|replica| (replica, ())).collect();
    RaftMembership::new(configs, nodes).map_err(|_| corrupt_error("membership"))
}

fn get_replicas(bytes: &mut &[u8]) -> io::Result<BTreeSet<ReplicaId>> {
    let count = get_count(bytes)?;
    if bytes.remaining() < count * 12 {
        return Err(corrupt_error("membership"));
    }
    Ok((0..count).map(|_| get_replica(bytes)).collect())
}

fn get_count(bytes: &mut &[u8]) -> io::Result<usize> {
    if bytes.remaining() < 2 {
        return Err(corrupt_error("membership"));
    }
    let count = usize::from(bytes.get_u16());
    if count > MEMBERS_MAX {
        Err(corrupt_error("membership"))
    } else {
        Ok(count)
    }
}

fn put_replica(out: &mut BytesMut, replica: &ReplicaId) {
    out.put_i32(replica.broker.0);
    out.put_u64(replica.incarnation.0);
}

fn get_replica(bytes: &mut &[u8]) -> ReplicaId {
    ReplicaId {
        broker: BrokerId(bytes.get_i32()),
        incarnation: Incarnation(bytes.get_u64()),
    }
}

fn corrupt_error(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("stored {what} is corrupt"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(broker: i32, incarnation: u64) -> ReplicaId {
        ReplicaId {
            broker: BrokerId(broker),
            incarnation: Incarnation(incarnation),
        }
    }

    #[test]
    fn a_vote_round_trips_and_invalid_bytes_are_rejected() {
        for committed in [false, true] {
            let vote = RaftVote {
                leader_id: leader_id_std::LeaderId {
                    term: 9,
                    voted_for: replica(3, 7),
                },
                committed,
            };
            assert_eq!(decode_vote(&encode_vote(&vote)).unwrap(), vote);
        }
        assert!(decode_vote(b"").is_err());
        assert!(decode_vote(&[0; 22]).is_err());
    }

    #[test]
    fn a_membership_round_trips_and_truncated_bytes_are_rejected() {
        let sets = vec![
            BTreeSet::from([replica(1, 1), replica(2, 5)]),
            BTreeSet::from([replica(1, 1)]),
        ];
        let nodes: std::collections::BTreeMap<_, _> = [replica(1, 1), replica(2, 5), replica(3, 2)]
            .into_iter()
            .map(|r| (r, ()))
            .collect();
        let membership = RaftMembership::new(sets, nodes).unwrap();
        let bytes = encode_membership(&membership);
        assert_eq!(decode_membership(&bytes).unwrap(), membership);
        for cut in 0..bytes.len() {
            assert!(
                decode_membership(&bytes[..cut]).is_err(),
                "truncated at {cut}"
            );
        }
    }
}
