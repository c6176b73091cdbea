//! Pending transactional offset commits, which take effect only when the transaction's commit
//! marker arrives (decision 17).
//!
//! Each pending offset is stored as an Ottla-specific record in `__consumer_offsets`. The key
//! consists of [`PENDING_KEY`], the offset key and the producer ID. The value consists of a
//! version, the transaction number, the commit's rank and the offset value.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::{Buf, Bytes};
use ottla_base::ids::{ProducerId, TransactionNumber};

use crate::last_values::LastValues;
use crate::shard::{Moment, Record};

/// The key version that identifies a pending offset record. Kafka's tools skip records with this
/// version.
pub(super) const PENDING_KEY: i16 = 10_000;
const VALUE: i16 = 0;
/// How long the coordinator remembers a transaction marker that it has received.
pub(super) const MARKERS_KEPT_MS: u64 = 30_000;

#[derive(Debug)]
struct PendingOffset {
    number: TransactionNumber,
    /// Orders the pending commits for one partition. A new commit ranks above all commits that are
    /// already pending.
    rank: u64,
    value: Bytes,
}

/// The pending offsets of one coordinator partition.
#[derive(Debug, Default)]
pub(super) struct PendingOffsets {
    /// The pending offsets, keyed by offset key and producer ID.
    offsets: BTreeMap<(Bytes, ProducerId), PendingOffset>,
    by_producer: BTreeSet<(ProducerId, Bytes)>,
    /// The transaction number in the latest marker of each producer that recently ended a
    /// transaction. `ended_at` holds the arrival times, for expiration.
    ended: BTreeMap<ProducerId, TransactionNumber>,
    ended_at: VecDeque<(Moment, ProducerId, TransactionNumber)>,
}

fn stored_prefix(offset_key: &[u8]) -> Vec<u8> {
    [&PENDING_KEY.to_be_bytes(), offset_key].concat()
}

fn stored_key(offset_key: &[u8], producer: ProducerId) -> Bytes {
    [&stored_prefix(offset_key), &producer.0.to_be_bytes()[..]]
        .concat()
        .into()
}

/// Splits the key of a pending offset record into the offset key and the producer ID.
fn split_key(key: &[u8]) -> Option<(Bytes, ProducerId)> {
    let (offset_key, producer) = key.get(2..)?.split_last_chunk()?;
    Some((
        Bytes::copy_from_slice(offset_key),
        ProducerId(i64::from_be_bytes(*producer)),
    ))
}

impl PendingOffsets {
    /// Restores a pending offset from its record. Returns the offset key, or `None` if the record
    /// cannot be decoded.
    pub(super) fn restore(&mut self, key: &[u8], mut value: &[u8]) -> Option<Bytes> {
        let (key, producer) = split_key(key)?;
        value
            .try_get_i16()
            .ok()
            .filter(|version| *version == VALUE)?;
        let (number, rank) = (
            TransactionNumber(value.try_get_i32().ok()?),
            value.try_get_u64().ok()?,
        );
        self.insert(
            key.clone(),
            producer,
            PendingOffset {
                number,
                rank,
                value: Bytes::copy_from_slice(value),
            },
        );
        Some(key)
    }

    /// Adds a pending offset to a transaction and appends its record to `out`.
    pub(super) fn add(
        &mut self,
        key: Bytes,
        value: Bytes,
        producer: ProducerId,
        number: TransactionNumber,
        out: &mut Vec<Record>,
    ) {
        let rank = self
            .with_prefix(&key)
            .map(|(_, pending)| pending.rank + 1)
            .max()
            .unwrap_or(0);
        let stored = [
            &VALUE.to_be_bytes()[..],
            &number.0.to_be_bytes(),
            &rank.to_be_bytes(),
            &value,
        ]
        .concat();
        out.push(Record {
            key: stored_key(&key, producer),
            value: Some(stored.into()),
        });
        self.insert(
            key,
            producer,
            PendingOffset {
                number,
                rank,
                value,
            },
        );
    }

    /// Applies a transaction marker by committing or dropping the transaction's pending offsets.
    /// Also drops offsets left over from the producer's earlier transactions, which the transaction
    /// coordinator has lost track of.
    pub(super) fn end(
        &mut self,
        now: Moment,
        producer: ProducerId,
        number: TransactionNumber,
        commits: bool,
        out: &mut Vec<Record>,
    ) {
        let of_producer = self
            .by_producer
            .range((producer, Bytes::new())..)
            .take_while(|(of, _)| *of == producer);
        for key in of_producer.map(|(_, key)| key.clone()).collect::<Vec<_>>() {
            let pending = &self.offsets[&(key.clone(), producer)];
            if commits && pending.number == number {
                out.push(Record {
                    key: key.clone(),
                    value: Some(pending.value.clone()),
                });
                self.drop_up_to(&key, pending.rank, out);
            } else if number.has_reached(pending.number) {
                self.remove(key, producer, out);
            }
        }

        while let Some((_, producer, number)) = self
            .ended_at
            .pop_front_if(|(at, ..)| at.after(MARKERS_KEPT_MS) < now)
        {
            if self.ended.get(&producer) == Some(&number) {
                self.ended.remove(&producer);
            }
        }
        if !self.has_ended(producer, number) {
            self.ended.insert(producer, number);
            self.ended_at.push_back((now, producer, number));
        }
    }

    /// Returns whether a marker for this transaction or a later one was received recently.
    pub(super) fn has_ended(&self, producer: ProducerId, number: TransactionNumber) -> bool {
        self.ended
            .get(&producer)
            .is_some_and(|last| last.has_reached(number))
    }

    /// Drops the pending offsets whose keys start with `prefix`, because a later commit or deletion
    /// supersedes them.
    pub(super) fn supersede(&mut self, prefix: &Bytes, out: &mut Vec<Record>) {
        self.drop_up_to(prefix, u64::MAX, out);
    }

    /// Returns whether any pending offset has a key that starts with `prefix`.
    pub(super) fn has_any(&self, prefix: &[u8]) -> bool {
        !self.offsets.is_empty() && self.with_prefix(prefix).next().is_some()
    }

    /// Returns the offset keys that start with `prefix` and whose value in `committed` may still be
    /// changed by a transaction. This includes keys whose marker arrived in the current round,
    /// because `committed` does not reflect that marker yet.
    pub(super) fn unstable(&self, prefix: &[u8], committed: &LastValues) -> BTreeSet<Bytes> {
        let stored_prefix = stored_prefix(prefix);
        let stored = committed
            .with_prefix(&stored_prefix)
            .filter_map(|(key, _)| Some(split_key(key)?.0));
        stored
            .chain(self.with_prefix(prefix).map(|((key, _), _)| key.clone()))
            .collect()
    }

    fn with_prefix(
        &self,
        prefix: &[u8],
    ) -> impl Iterator<Item = (&(Bytes, ProducerId), &PendingOffset)> {
        let from = self
            .offsets
            .range((Bytes::copy_from_slice(prefix), ProducerId(i64::MIN))..);
        from.take_while(|((key, _), _)| key.starts_with(prefix))
    }

    /// Drops the pending offsets under `prefix` up to and including `rank`. Tombstones are written
    /// in rank order, so that an earlier commit never outlives a later one if the round is only
    /// partly committed.
    fn drop_up_to(&mut self, prefix: &[u8], rank: u64, out: &mut Vec<Record>) {
        if self.offsets.is_empty() {
            return;
        }
        let earlier = self
            .with_prefix(prefix)
            .filter(|(_, pending)| pending.rank <= rank);
        for (_, (key, producer)) in earlier
            .map(|(of, pending)| (pending.rank, of.clone()))
            .collect::<BTreeSet<_>>()
        {
            self.remove(key, producer, out);
        }
    }

    fn insert(&mut self, key: Bytes, producer: ProducerId, pending: PendingOffset) {
        self.by_producer.insert((producer, key.clone()));
        self.offsets.insert((key, producer), pending);
    }

    fn remove(&mut self, key: Bytes, producer: ProducerId, out: &mut Vec<Record>) {
        out.push(Record {
            key: stored_key(&key, producer),
            value: None,
        });
        self.by_producer.remove(&(producer, key.clone()));
        self.offsets.remove(&(key, producer));
    }
}
