//! The group coordinator's role in transactions: TxnOffsetCommit, transaction markers and unstable
//! offsets (KIP-447).

use std::collections::BTreeSet;

use ottla_base::ids::{PartitionIndex, ProducerId, TransactionNumber};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::marker::Marker;
use ottla_protocol::value::Text;

use super::classic;
use super::group::Group;
use super::offsets::OffsetCommit;
use super::pending::MARKERS_KEPT_MS;
use super::record::{Key, decode_key, offset_key, offsets_of};
use super::response::Effects;
use super::shard::GroupShard;
use crate::last_values::LastValues;
use crate::shard::Now;

/// The transaction coordinator's confirmation that a transaction was ongoing and included this
/// group's offsets partition.
#[derive(Clone, Copy, Debug)]
pub struct VerifiedTransaction {
    /// The transaction's producer ID.
    pub producer: ProducerId,
    /// The transaction number.
    pub number: TransactionNumber,
    /// The time since the verification request was sent to the transaction coordinator, in
    /// milliseconds.
    pub age_ms: u64,
}

impl GroupShard {
    /// Handles TxnOffsetCommit. Either all offsets in the request are added to the transaction or
    /// none is.
    pub fn commit_in_transaction(
        &mut self,
        now: Now,
        id: &Text,
        commit: OffsetCommit,
        verified: VerifiedTransaction,
        out: &mut Effects,
    ) {
        let checked = self.check_in_transaction(now, id, &commit, verified);
        if checked.is_ok() {
            if !self.groups.contains_key(id) {
                self.put(id, Group::Classic(classic::Group::new(id.clone(), now)));
            }
            for (topic, partition, committed) in &commit.offsets {
                let key = offset_key(id, topic, *partition);
                self.pending.add(
                    key,
                    committed.encode(),
                    verified.producer,
                    verified.number,
                    &mut out.records,
                );
            }
        }
        out.respond(commit.ticket, checked.err().unwrap_or(ErrorCode::NONE));
    }

    fn check_in_transaction(
        &mut self,
        now: Now,
        id: &Text,
        commit: &OffsetCommit,
        verified: VerifiedTransaction,
    ) -> Result<(), ErrorCode> {
        // The transaction's marker can arrive at any time after the verification. If the
        // verification is older than this shard or than the remembered markers, the marker may have
        // been missed, and the offsets would stay pending forever.
        if verified.age_ms >= now.moment.0.min(MARKERS_KEPT_MS) {
            return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
        }
        if self.pending.has_ended(verified.producer, verified.number) {
            return Err(ErrorCode::INVALID_TXN_STATE);
        }

        let member = &commit.member;
        // Producers that predate KIP-447 do not identify the member that consumed the records.
        let names_no_member =
            member.generation < 0 && member.member_id.is_empty() && member.instance_id.is_none();
        let checked = self.with_group(id, |group, _| match group {
            Group::Share(_) => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            _ if names_no_member || (member.generation < 0 && group.is_empty()) => Ok(()),
            Group::Classic(group) => group.check_generation(member),
            Group::Consumer(group) => group.check_commit(member, true, commit.partitions()),
            Group::Streams(group) => group.check_commit(member, true, commit.named_partitions()),
        });
        match checked.unwrap_or(if member.generation < 0 {
            Ok(())
        } else {
            Err(ErrorCode::GROUP_ID_NOT_FOUND)
        }) {
            Err(ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::STALE_MEMBER_EPOCH)
                if !commit.knows_member_epochs =>
            {
                Err(ErrorCode::ILLEGAL_GENERATION)
            }
            checked => checked.and_then(|()| commit.check_size(id)),
        }
    }

    /// Applies a transaction marker, which commits or drops the transaction's pending offsets.
    pub fn end_transaction(&mut self, now: Now, marker: Marker, out: &mut Effects) {
        if let Some(number) = marker.number {
            self.pending.end(
                now.moment,
                marker.producer.id,
                number,
                marker.commits,
                &mut out.records,
            );
        }
    }

    /// Returns the `wanted` partitions whose committed offsets in `values` may still be changed by
    /// a transaction.
    #[must_use]
    pub fn unstable(
        &self,
        id: &Text,
        wanted: Option<&[(Text, Vec<i32>)]>,
        values: &LastValues,
    ) -> BTreeSet<(Text, PartitionIndex)> {
        let keys = match wanted {
            None => self.pending.unstable(&offsets_of(id), values),
            Some(wanted) => {
                let keys = wanted.iter().flat_map(|(topic, partitions)| {
                    partitions
                        .iter()
                        .map(|at| offset_key(id, topic, PartitionIndex(*at)))
                });
                keys.flat_map(|key| self.pending.unstable(&key, values))
                    .collect()
            }
        };

        let partition = |key: &[u8]| match decode_key(key) {
            Ok(Key::Offset(key)) => Some((key.topic, PartitionIndex(key.partition))),
            _ => None,
        };
        keys.iter().filter_map(|key| partition(key)).collect()
    }
}

#[cfg(test)]
mod tests;
