//! Converts between openraft's messages and the wire format.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult};
use ottla_base::ids::{
    BrokerId, Incarnation, LogId, PartitionId, PartitionIndex, RaftIndex, ReplicaId, Term, TopicId,
};
use ottla_protocol::batch::{BatchHeader, MAGIC, crc_matches, crc32c};

use super::proto::{self, append_reply, controller_log, entry, refusal};
use crate::liveness::{Ack, Beat, Lagging, Relay};
use crate::types::{
    Command, RaftEntry, RaftLogId, RaftVote, TypeConfig, decode_membership, decode_vote,
    encode_membership, encode_vote, log_id, raft_log_id,
};

/// The error for a peer's message that cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed message from a peer: {0}")]
pub struct Malformed(pub &'static str);

/// The replica to which a message is addressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// The Raft group.
    pub group: PartitionId,
    /// The replica within the group.
    pub replica: ReplicaId,
}

impl From<Target> for proto::Target {
    fn from(target: Target) -> Self {
        Self {
            topic_id: Bytes::copy_from_slice(&target.group.topic.0),
            partition: target.group.partition.0,
            broker: target.replica.broker.0,
            incarnation: target.replica.incarnation.0,
            acknowledged: None,
        }
    }
}

/// Decodes a target.
pub fn target(wire: Option<proto::Target>) -> Result<Target, Malformed> {
    let wire = wire.ok_or(Malformed("missing target"))?;
    let topic = wire
        .topic_id
        .as_ref()
        .try_into()
        .map_err(|_| Malformed("invalid topic id length"))?;
    let group = PartitionId {
        topic: TopicId(topic),
        partition: PartitionIndex(wire.partition),
    };
    let replica = ReplicaId {
        broker: BrokerId(wire.broker),
        incarnation: Incarnation(wire.incarnation),
    };
    Ok(Target { group, replica })
}

/// Encodes a log id.
pub fn put_id(id: &RaftLogId) -> proto::LogId {
    let id = log_id(id);
    proto::LogId {
        term: id.term.0,
        index: id.index.0,
    }
}

/// Decodes a log id.
pub fn id(wire: &proto::LogId) -> RaftLogId {
    raft_log_id(LogId {
        term: Term(wire.term),
        index: RaftIndex(wire.index),
    })
}

/// Decodes a vote.
pub fn vote(wire: &[u8]) -> Result<RaftVote, Malformed> {
    decode_vote(wire).map_err(|_| Malformed("invalid vote"))
}

/// Encodes an `AppendEntries` request.
pub fn put_append(session: u64, request: AppendEntriesRequest<TypeConfig>) -> proto::AppendFrame {
    proto::AppendFrame {
        session,
        target: None,
        vote: encode_vote(&request.vote),
        previous: request.prev_log_id.as_ref().map(put_id),
        committed: request.leader_commit.as_ref().map(put_id),
        entries: request.entries.into_iter().map(put_entry).collect(),
        ..Default::default()
    }
}

fn put_entry(from: RaftEntry) -> proto::Entry {
    let payload = match from.payload {
        EntryPayload::Blank => None,
        EntryPayload::Membership(membership) => {
            Some(entry::Payload::Membership(encode_membership(&membership)))
        }
        EntryPayload::Normal(Command::Records(batch) | Command::Replicated(batch)) => {
            Some(entry::Payload::Records(batch))
        }
        EntryPayload::Normal(Command::Machine(command)) => Some(entry::Payload::Command(command)),
        EntryPayload::Normal(Command::Conditional(..) | Command::Stored(_)) => {
            unreachable!("replicated entries are always read from the log in their stored form")
        }
    };
    let crc = checked(payload.as_ref()).map_or(0, |bytes| crc32c(&[bytes]));
    proto::Entry {
        id: Some(put_id(&from.log_id)),
        payload,
        crc,
    }
}

/// Returns the payload's bytes if the entry's CRC must cover them. Batches have their own CRC.
fn checked(payload: Option<&entry::Payload>) -> Option<&Bytes> {
    match payload {
        Some(entry::Payload::Command(bytes) | entry::Payload::Membership(bytes)) => Some(bytes),
        Some(entry::Payload::Records(_)) | None => None,
    }
}

/// Decodes and validates an `AppendEntries` request.
pub fn append(frame: proto::AppendFrame) -> Result<AppendEntriesRequest<TypeConfig>, Malformed> {
    let prev_log_id = frame.previous.as_ref().map(id);
    // Far above any real index, and low enough that no later index overflows.
    let previous = prev_log_id.map(|id| i64::try_from(id.index()).map(|_| id.index()));
    let previous = previous
        .transpose()
        .map_err(|_| Malformed("the previous entry's index is out of range"))?;
    let first = previous.map_or(0, |index| index + 1);
    let mut entries = Vec::with_capacity(frame.entries.len());
    for (index, wire) in (first..).zip(frame.entries) {
        let entry = read_entry(wire)?;
        // The Raft core does not check this.
        if entry.log_id.index() != index {
            return Err(Malformed("entry indexes are not consecutive"));
        }
        entries.push(entry);
    }
    Ok(AppendEntriesRequest {
        vote: vote(&frame.vote)?,
        prev_log_id,
        entries,
        leader_commit: frame.committed.as_ref().map(id),
    })
}

fn read_entry(wire: proto::Entry) -> Result<RaftEntry, Malformed> {
    let log_id = wire
        .id
        .as_ref()
        .map(id)
        .ok_or(Malformed("missing entry id"))?;
    if checked(wire.payload.as_ref()).is_some_and(|bytes| crc32c(&[bytes]) != wire.crc) {
        return Err(Malformed("CRC mismatch in a command or membership entry"));
    }
    let payload = match wire.payload {
        None if wire.crc != 0 => {
            return Err(Malformed(
                "unknown entry type that requires a newer version of Ottla",
            ));
        }
        None => EntryPayload::Blank,
        Some(entry::Payload::Records(batch)) => {
            check_batch(&batch, wire.id.as_ref().map_or(0, |id| id.term))?;
            EntryPayload::Normal(Command::Replicated(batch))
        }
        Some(entry::Payload::Command(command)) => EntryPayload::Normal(Command::Machine(command)),
        Some(entry::Payload::Membership(bytes)) => EntryPayload::Membership(
            decode_membership(&bytes).map_err(|_| Malformed("invalid membership"))?,
        ),
    };
    Ok(RaftEntry { log_id, payload })
}

/// Validates a batch. A batch that was corrupted in transit must not be stored, and must not stop
/// the core that tries to store it.
fn check_batch(batch: &Bytes, term: u64) -> Result<(), Malformed> {
    let header = BatchHeader::parse(batch).map_err(|_| Malformed("invalid batch header"))?;
    if header.size_bytes() != batch.len() || header.magic != MAGIC {
        return Err(Malformed("the batch has the wrong length or magic byte"));
    }
    // The CRC does not cover the base offset or the leader epoch. The log validates the offset.
    if u64::try_from(header.leader_epoch) != Ok(term) || header.last_offset_delta < 0 {
        return Err(Malformed(
            "the batch's leader epoch does not match the entry's term",
        ));
    }
    if crc_matches(batch) {
        Ok(())
    } else {
        Err(Malformed("CRC mismatch in a batch"))
    }
}

/// Encodes a group id.
#[must_use]
pub fn put_group(group: PartitionId) -> proto::Group {
    proto::Group {
        topic_id: Bytes::copy_from_slice(&group.topic.0),
        partition: group.partition.0,
    }
}

/// Decodes a group id.
///
/// # Errors
/// Fails if the topic id has the wrong length.
pub fn group(wire: &proto::Group) -> Result<PartitionId, Malformed> {
    let topic = wire
        .topic_id
        .as_ref()
        .try_into()
        .map_err(|_| Malformed("invalid topic id length"))?;
    Ok(PartitionId {
        topic: TopicId(topic),
        partition: PartitionIndex(wire.partition),
    })
}

/// Encodes the voter sets of a membership.
#[must_use]
pub fn put_voters(sets: &[BTreeSet<ReplicaId>]) -> Vec<controller_log::Voters> {
    let replica = |it: &ReplicaId| controller_log::Replica {
        broker: it.broker.0,
        incarnation: it.incarnation.0,
    };
    let set = |set: &BTreeSet<ReplicaId>| controller_log::Voters {
        replicas: set.iter().map(replica).collect(),
    };
    sets.iter().map(set).collect()
}

/// Decodes the voter sets of a membership.
#[must_use]
pub fn voters(wire: &[controller_log::Voters]) -> Vec<BTreeSet<ReplicaId>> {
    let replica = |it: &controller_log::Replica| ReplicaId {
        broker: BrokerId(it.broker),
        incarnation: Incarnation(it.incarnation),
    };
    let set = |set: &controller_log::Voters| set.replicas.iter().map(replica).collect();
    wire.iter().map(set).collect()
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).expect("a broker does not live for half a million years")
}

pub(super) fn put_claims(claims: Vec<(PartitionId, Term)>) -> Vec<proto::Claim> {
    let claim = |(group, term): (PartitionId, Term)| proto::Claim {
        group: Some(put_group(group)),
        term: term.0,
    };
    claims.into_iter().map(claim).collect()
}

pub(super) fn claims(wire: &[proto::Claim]) -> Result<Vec<(PartitionId, Term)>, Malformed> {
    let claim = |claim: &proto::Claim| {
        let named = claim.group.as_ref();
        let named = named.ok_or(Malformed("missing group in a leadership claim"))?;
        Ok((group(named)?, Term(claim.term)))
    };
    wire.iter().map(claim).collect()
}

pub(super) fn put_lagging(lagging: Lagging) -> Vec<proto::Behind> {
    let behind = |(group, brokers): (PartitionId, Vec<BrokerId>)| proto::Behind {
        group: Some(put_group(group)),
        brokers: brokers.into_iter().map(|broker| broker.0).collect(),
    };
    lagging.into_iter().map(behind).collect()
}

pub(super) fn lagging(wire: &[proto::Behind]) -> Result<Lagging, Malformed> {
    let behind = |behind: &proto::Behind| {
        let named = behind.group.as_ref();
        let named = named.ok_or(Malformed("missing group in a lag report"))?;
        let brokers = behind.brokers.iter().copied().map(BrokerId);
        Ok((group(named)?, brokers.collect()))
    };
    wire.iter().map(behind).collect()
}

/// Encodes a broker heartbeat.
pub fn put_beat(from: BrokerId, beat: Beat) -> proto::BeatRequest {
    let relay = |relay: Relay| proto::Relay {
        broker: relay.broker.0,
        claimed: put_claims(relay.claimed),
    };
    proto::BeatRequest {
        from: from.0,
        boot: beat.boot,
        sent_us: micros(beat.sent),
        since: beat.since,
        version: beat.version,
        claimed: put_claims(beat.claimed),
        withdrawn: beat.withdrawn.into_iter().map(put_group).collect(),
        relays: beat.relays.into_iter().map(relay).collect(),
        behind: put_lagging(beat.behind),
        is_disk_full: None,
        lineage: Bytes::new(),
        extension: None,
    }
}

/// Decodes a broker heartbeat and its sender.
pub fn beat(wire: proto::BeatRequest) -> Result<(BrokerId, Beat), Malformed> {
    let relay = |relay: &proto::Relay| {
        Ok(Relay {
            broker: BrokerId(relay.broker),
            claimed: claims(&relay.claimed)?,
        })
    };
    let beat = Beat {
        boot: wire.boot,
        sent: Duration::from_micros(wire.sent_us),
        since: wire.since,
        version: wire.version,
        claimed: claims(&wire.claimed)?,
        withdrawn: wire.withdrawn.iter().map(group).collect::<Result<_, _>>()?,
        relays: wire.relays.iter().map(relay).collect::<Result<_, _>>()?,
        behind: lagging(&wire.behind)?,
    };
    Ok((BrokerId(wire.from), beat))
}

/// Encodes a heartbeat response.
pub fn put_ack(ack: Ack) -> proto::BeatReply {
    let sent_us = micros(ack.sent);
    let unheard = ack.unheard.into_iter().map(|broker| broker.0).collect();
    let by = ack.by.map(|(broker, boot)| proto::Life {
        broker: broker.0,
        boot,
    });
    proto::BeatReply {
        to: ack.to,
        sent_us,
        version: ack.version,
        unheard,
        by,
        extension: None,
        seen_directory: Bytes::new(),
        time_ms: None,
        receipts: Vec::new(),
    }
}

/// Decodes a heartbeat response.
pub fn ack(wire: &proto::BeatReply) -> Ack {
    let sent = Duration::from_micros(wire.sent_us);
    let unheard = wire.unheard.iter().copied().map(BrokerId).collect();
    let by = wire
        .by
        .as_ref()
        .map(|life| (BrokerId(life.broker), life.boot));
    Ack {
        to: wire.to,
        sent,
        version: wire.version,
        unheard,
        by,
    }
}

/// Returns the size of a request's entries, including per-entry overhead.
pub fn size_bytes(frame: &proto::AppendFrame) -> usize {
    entries_bytes(&frame.entries)
}

/// Returns the size of the entries that a follower's log lacks, and whether they include client
/// records. A new leader also sends entries that its followers have, which even a full disk can take.
pub(super) fn space_needed(
    frame: &proto::AppendFrame,
    is_held: impl Fn(LogId) -> bool,
) -> (u64, bool) {
    let is_held = |entry: &&proto::Entry| entry.id.is_some_and(|it| is_held(log_id(&id(&it))));
    let new = &frame.entries[frame.entries.iter().take_while(is_held).count()..];
    (entries_bytes(new) as u64, new.iter().any(is_client_batch))
}

fn entries_bytes(entries: &[proto::Entry]) -> usize {
    /// The overhead of an entry on disk, which exceeds its overhead on the wire.
    const ENTRY_BYTES: usize = 64;
    let payload = |entry: &proto::Entry| match &entry.payload {
        None => 0,
        Some(
            entry::Payload::Records(bytes)
            | entry::Payload::Command(bytes)
            | entry::Payload::Membership(bytes),
        ) => bytes.len(),
    };
    entries.iter().map(|it| ENTRY_BYTES + payload(it)).sum()
}

/// Returns whether a request contains client record batches.
pub fn has_records(frame: &proto::AppendFrame) -> bool {
    frame.entries.iter().any(is_client_batch)
}

/// Returns whether a request contains uncommitted client record batches of the leader's own term.
/// Older ones are sent after an election or to a follower that catches up, and do not show that a
/// producer is active.
pub(super) fn has_new_records(frame: &proto::AppendFrame) -> bool {
    let committed = frame.committed.as_ref().map(|id| id.index);
    let mut entries = frame.entries.iter().rev();
    let last = entries.find(|it| is_client_batch(it));
    last.and_then(|it| it.id.as_ref()).is_some_and(|id| {
        let is_own_term = |vote: RaftVote| vote.leader_id.term == id.term;
        Some(id.index) > committed && decode_vote(&frame.vote).is_ok_and(is_own_term)
    })
}

fn is_client_batch(entry: &proto::Entry) -> bool {
    // A transaction marker is not a client record. Like a command, it may use the reserved space on
    // a full disk.
    let is_marker =
        |batch: &[u8]| BatchHeader::parse(batch).is_ok_and(|header| header.is_control());
    matches!(&entry.payload, Some(entry::Payload::Records(batch)) if !is_marker(batch))
}

/// Encodes a follower's response.
pub fn put_result(session: u64, result: StreamAppendResult<TypeConfig>) -> proto::AppendReply {
    let outcome = match result {
        Ok(upto) => append_reply::Outcome::Matching(proto::Matching {
            upto: upto.as_ref().map(put_id),
        }),
        Err(StreamAppendError::Conflict(id)) => append_reply::Outcome::Conflict(put_id(&id)),
        Err(StreamAppendError::HigherVote(vote)) => {
            append_reply::Outcome::HigherVote(encode_vote(&vote))
        }
    };
    proto::AppendReply {
        session,
        wants_prompt_commits: false,
        outcome: Some(outcome),
    }
}

/// Encodes a rejection, which ends the session.
pub fn refuse(
    session: u64,
    reason: refusal::Reason,
    message: impl Into<String>,
) -> proto::AppendReply {
    let refusal = proto::Refusal {
        reason: reason.into(),
        message: message.into(),
    };
    proto::AppendReply {
        session,
        wants_prompt_commits: false,
        outcome: Some(append_reply::Outcome::Refusal(refusal)),
    }
}

/// Decodes a follower's response. A rejection is returned as an error with its message.
pub fn result(reply: proto::AppendReply) -> Result<StreamAppendResult<TypeConfig>, String> {
    match reply.outcome {
        Some(append_reply::Outcome::Matching(matching)) => Ok(Ok(matching.upto.as_ref().map(id))),
        Some(append_reply::Outcome::Conflict(at)) => Ok(Err(StreamAppendError::Conflict(id(&at)))),
        Some(append_reply::Outcome::HigherVote(bytes)) => match vote(&bytes) {
            Ok(vote) => Ok(Err(StreamAppendError::HigherVote(vote))),
            Err(malformed) => Err(malformed.to_string()),
        },
        Some(append_reply::Outcome::Refusal(refusal)) => Err(refusal.message),
        None => Err("the response is empty".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::compression::Compression;
    use ottla_protocol::record::{BatchBuilder, NewRecord};

    use super::*;

    fn batch(epoch: i32) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&NewRecord {
            timestamp: 1,
            key: None,
            value: Some(b"value"),
            headers: &[],
        });
        let mut batch = builder.build().to_vec();
        batch[12..16].copy_from_slice(&epoch.to_be_bytes());
        batch
    }

    fn frame(entries: Vec<proto::Entry>) -> proto::AppendFrame {
        let leader = openraft::impls::leader_id_std::LeaderId {
            term: 3,
            voted_for: ReplicaId::default(),
        };
        let vote = encode_vote(&RaftVote {
            leader_id: leader,
            committed: true,
        });
        let previous = Some(proto::LogId { term: 2, index: 6 });
        proto::AppendFrame {
            session: 1,
            vote,
            previous,
            entries,
            ..proto::AppendFrame::default()
        }
    }

    fn entry(index: u64, payload: Option<entry::Payload>) -> proto::Entry {
        let crc = checked(payload.as_ref()).map_or(0, |bytes| crc32c(&[bytes]));
        proto::Entry {
            id: Some(proto::LogId { term: 3, index }),
            payload,
            crc,
        }
    }

    #[test]
    fn a_request_reads_back_as_it_was_sent() {
        let records = Some(entry::Payload::Records(batch(3).into()));
        let sent = frame(vec![
            entry(7, None),
            entry(8, records),
            entry(9, Some(entry::Payload::Command("c".into()))),
        ]);
        let request = append(sent.clone()).unwrap();
        assert_eq!(request.entries.len(), 3);
        assert_eq!(put_append(1, request), sent);
    }

    #[test]
    fn what_was_damaged_on_its_way_is_refused() {
        let read = |bytes: Vec<u8>| {
            append(frame(vec![entry(
                7,
                Some(entry::Payload::Records(bytes.into())),
            )]))
        };
        assert!(read(batch(3)).is_ok());
        assert!(read(batch(2)).is_err(), "of another epoch");
        let good = batch(3);
        for at in (0..good.len()).filter(|at| !(0..8).contains(at)) {
            let mut bad = good.clone();
            bad[at] ^= 0x10;
            assert!(read(bad).is_err(), "byte {at} changed");
        }
        for cut in 0..good.len() {
            assert!(read(good[..cut].to_vec()).is_err(), "cut at {cut}");
        }
        let mut command = entry(7, Some(entry::Payload::Command("command".into())));
        command.payload = Some(entry::Payload::Command("Command".into()));
        assert!(append(frame(vec![command])).is_err());
    }

    #[test]
    fn what_a_newer_version_sends_is_refused_and_not_taken_for_a_blank() {
        let blank = entry(7, None);
        assert!(append(frame(vec![blank.clone()])).is_ok());
        // Decoding drops an unknown payload and leaves only its CRC.
        assert!(
            append(frame(vec![proto::Entry {
                crc: 0x00c0_ffee,
                ..blank
            }]))
            .is_err()
        );
    }

    #[test]
    fn an_index_that_would_overflow_is_rejected() {
        let frame = proto::AppendFrame {
            previous: Some(proto::LogId {
                term: 1,
                index: u64::MAX,
            }),
            ..proto::AppendFrame::default()
        };
        assert!(append(frame).is_err_and(|error| error.0.contains("out of range")));
    }

    #[test]
    fn entries_that_do_not_follow_on_each_other_are_refused() {
        assert!(append(frame(vec![entry(7, None), entry(8, None)])).is_ok());
        assert!(append(frame(vec![entry(7, None), entry(9, None)])).is_err());
        assert!(append(frame(vec![entry(8, None)])).is_err());
        assert!(append(frame(vec![proto::Entry::default()])).is_err());
        assert!(
            append(proto::AppendFrame {
                vote: "short".into(),
                ..frame(vec![])
            })
            .is_err()
        );
    }

    #[test]
    fn records_that_a_follower_catches_up_with_are_not_new() {
        let at = |index| proto::LogId { term: 3, index };
        let mut frame = frame(vec![proto::Entry {
            id: Some(at(5)),
            payload: Some(entry::Payload::Records(batch(3).into())),
            crc: 0,
        }]);
        frame.committed = Some(at(4));
        assert!(has_new_records(&frame));
        frame.committed = Some(at(5));
        assert!(has_records(&frame) && !has_new_records(&frame));

        // A new leader does not know yet what is committed.
        frame.committed = None;
        frame.entries[0].id = Some(proto::LogId { term: 2, index: 5 });
        assert!(!has_new_records(&frame));
    }
}
