//! Converts between openraft entries and log entries.

use std::io;

use openraft::EntryPayload;
use openraft::entry::RaftPayload;
use ottla_base::ids::{LogId, Offset, ReplicaId};
use ottla_log::entry::{EntryBody, EntrySummary, NewEntry, RaftEntryKind, StoredEntry};
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES};
use smallvec::SmallVec;

use crate::types::{
    Command, ConditionalPayload, RaftEntry, decode_membership, encode_membership, log_id,
    raft_log_id,
};

pub(super) fn header(batch: &[u8]) -> io::Result<BatchHeader> {
    BatchHeader::parse(batch).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Checks that a replicated batch gets the same offset on this replica as on the leader. An index
/// must map to the same offset on every replica.
fn check_offset(entry: &RaftEntry, next_offset: Offset) -> io::Result<()> {
    let EntryPayload::Normal(Command::Replicated(batch)) = &entry.payload else {
        return Ok(());
    };
    let header = header(batch)?;
    let term = **entry.log_id.committed_leader_id();
    if header.base_offset != next_offset.0 || u64::try_from(header.leader_epoch) != Ok(term) {
        let text = format!(
            "entry {} has offset {} and epoch {} on the leader, but would have offset \
             {next_offset} on this replica",
            log_id(&entry.log_id),
            header.base_offset,
            header.leader_epoch,
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    Ok(())
}

/// Converts an openraft entry to the log entry to store at `next_offset`.
pub(super) fn new_entry(entry: RaftEntry, next_offset: Offset) -> io::Result<NewEntry> {
    let id = log_id(&entry.log_id);
    let body = match entry.payload {
        EntryPayload::Blank => raft_body(RaftEntryKind::Blank, bytes::Bytes::new()),
        EntryPayload::Membership(membership) => {
            raft_body(RaftEntryKind::Membership, encode_membership(&membership))
        }
        EntryPayload::Normal(Command::Records(batch) | Command::Replicated(batch)) => {
            EntryBody::Records(batch)
        }
        EntryPayload::Normal(Command::Machine(command)) => {
            raft_body(RaftEntryKind::Command, command)
        }
        EntryPayload::Normal(Command::Conditional(index, base_offset, placed)) => match placed {
            _ if (index, base_offset) != (id.index, next_offset) => {
                raft_body(RaftEntryKind::Blank, bytes::Bytes::new())
            }
            ConditionalPayload::Records(batch) => EntryBody::Records(batch),
            ConditionalPayload::Machine(command) => raft_body(RaftEntryKind::Command, command),
        },
        EntryPayload::Normal(Command::Stored(_)) => {
            return Err(io::Error::other(
                "cannot append an entry that was read back for applying",
            ));
        }
    };
    Ok(NewEntry { id, body })
}

pub(super) fn body_bytes(body: &EntryBody) -> u64 {
    let bytes = match body {
        EntryBody::Records(batch) => batch.len(),
        EntryBody::Raft { body, .. } => HEADER_BYTES + body.len(),
    };
    u64::try_from(bytes).expect("a length fits")
}

fn raft_body(kind: RaftEntryKind, body: bytes::Bytes) -> EntryBody {
    EntryBody::Raft { kind, body }
}

pub(super) fn entry(id: LogId, payload: EntryPayload<Command, ReplicaId, ()>) -> RaftEntry {
    RaftEntry {
        log_id: raft_log_id(id),
        payload,
    }
}

/// Converts an entry summary to the form that the applier uses: the batch header, plus the body for
/// Raft-internal entries.
pub(super) fn summary_entry(summary: EntrySummary) -> io::Result<RaftEntry> {
    let id = summary.id;
    let payload = match &summary.raft_body {
        Some((RaftEntryKind::Blank, _)) => EntryPayload::blank(),
        Some((RaftEntryKind::Membership, body)) => {
            EntryPayload::Membership(decode_membership(body)?)
        }
        Some((RaftEntryKind::Command | RaftEntryKind::Lost, _)) | None => {
            EntryPayload::Normal(Command::Stored(Box::new(summary)))
        }
    };
    Ok(entry(id, payload))
}

pub(super) fn is_lost(stored: &StoredEntry) -> bool {
    matches!(
        stored.body,
        EntryBody::Raft {
            kind: RaftEntryKind::Lost,
            ..
        }
    )
}

pub(super) fn stored_entry(stored: StoredEntry) -> io::Result<RaftEntry> {
    let payload = match stored.body {
        EntryBody::Records(batch) => EntryPayload::Normal(Command::Records(batch)),
        EntryBody::Raft {
            kind: RaftEntryKind::Blank,
            ..
        } => EntryPayload::blank(),
        EntryBody::Raft {
            kind: RaftEntryKind::Membership,
            body,
        } => EntryPayload::Membership(decode_membership(&body)?),
        EntryBody::Raft {
            kind: RaftEntryKind::Command,
            body,
        } => EntryPayload::Normal(Command::Machine(body)),
        EntryBody::Raft {
            kind: RaftEntryKind::Lost,
            ..
        } => {
            return Err(io::Error::other(format!(
                "entry {} was lost and cannot be replicated",
                stored.id
            )));
        }
    };
    Ok(entry(stored.id, payload))
}

/// Entries that are ready to be appended to a log.
pub(super) struct PreparedAppend {
    pub(super) entries: SmallVec<NewEntry, 1>,
    pub(super) records: u64,
    pub(super) bytes: u64,
    /// Whether the entries must be synced even with page-cache durability.
    pub(super) must_sync: bool,
    /// Whether all entries are record batches that this replica has proposed.
    pub(super) is_proposed_records: bool,
}

/// Converts entries for a log that ends at `first_offset`.
pub(super) fn prepare_append(
    entries: impl IntoIterator<Item = RaftEntry>,
    first_offset: Offset,
) -> io::Result<PreparedAppend> {
    let entries = entries.into_iter();
    let mut append = PreparedAppend {
        entries: SmallVec::with_capacity(entries.size_hint().0),
        records: 0,
        bytes: 0,
        must_sync: false,
        is_proposed_records: true,
    };
    let mut next_offset = first_offset;
    for entry in entries {
        check_offset(&entry, next_offset)?;
        append.is_proposed_records &= !is_replicated(&entry);
        let entry = new_entry(entry, next_offset)?;
        match &entry.body {
            EntryBody::Records(batch) => {
                let header = header(batch)?;
                next_offset = next_offset.plus(i64::from(header.last_offset_delta) + 1);
                // A transaction would lose atomicity if a power loss dropped its records or its
                // marker from one partition.
                append.must_sync |= header.is_transactional();
            }
            EntryBody::Raft { .. } => {
                (append.must_sync, append.is_proposed_records) = (true, false)
            }
        }
        append.bytes += body_bytes(&entry.body);
        append.entries.push(entry);
    }
    append.records = u64::try_from(next_offset.0 - first_offset.0).expect("offsets do not fall");
    Ok(append)
}

/// Returns whether an entry is a record batch that was received from a leader.
pub(super) fn is_replicated(entry: &RaftEntry) -> bool {
    matches!(entry.payload, EntryPayload::Normal(Command::Replicated(_)))
}
