//! The record of an archive's objects outside its manifest, and of when they may be deleted
//! (decision 30). Requires cluster version 11.

use prost::{Message, Oneof};

use super::manifest::Row;
use super::offset_set::OffsetSet;
use super::revision::{Revision, Revisions};

/// While PUTs keep failing, older attempts are forgotten. Any that did arrive are unknown objects.
const UPLOADS_MAX: usize = 64;

/// An upload that has begun and is not in the manifest.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct BegunUpload {
    /// The object's row.
    #[prost(message, required, tag = "1")]
    pub row: Row,
    /// The leader's time.
    #[prost(sint64, tag = "2")]
    pub at: i64,
}

/// The decision to delete objects that the newest head does not need.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Deletion {
    /// The leader's time, from which `storage.keep_deleted` counts.
    #[prost(sint64, tag = "1")]
    pub at: i64,
    /// The objects and pages, with everything that the pages list.
    #[prost(message, repeated, tag = "2")]
    pub rows: Vec<Row>,
    /// The uploads that were never committed.
    #[prost(message, repeated, tag = "3")]
    pub abandoned: Vec<Row>,
    /// This log's heads below this one.
    #[prost(message, required, tag = "4")]
    pub heads_below: Revision,
    /// The objects in other pages that end at or below this offset.
    #[prost(int64, tag = "5")]
    pub log_start: i64,
}

/// The part of a ledger that a restored partition inherits.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Obsolete {
    /// The rows that have left the manifest.
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<Row>,
    /// The earlier heads.
    #[prost(message, required, tag = "2")]
    pub heads: Revisions,
}

/// Closes a [`Deletion`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Retirement {
    /// The leader's time.
    #[prost(sint64, tag = "1")]
    pub at: i64,
    /// Uploads that began at or before this time are abandoned.
    #[prost(sint64, tag = "2")]
    pub abandoned_at: i64,
}

/// Replaces consecutive rows with others that cover the same offsets.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Replacement {
    /// The present rows.
    #[prost(message, repeated, tag = "1")]
    pub old: Vec<Row>,
    /// The new rows. They must lead to everything that is still needed.
    #[prost(message, repeated, tag = "2")]
    pub new: Vec<Row>,
    /// The objects that are no longer needed, without what they list.
    #[prost(message, repeated, tag = "3")]
    pub obsolete: Vec<Row>,
}

/// The offsets that the store cannot give.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Damage {
    /// Their objects are missing or truncated.
    #[prost(message, required, tag = "1")]
    pub missing: OffsetSet,
    /// Their objects have the right size, but a wrong CRC.
    #[prost(message, required, tag = "2")]
    pub corrupt: OffsetSet,
}

impl Damage {
    /// Returns the offsets of both kinds.
    #[must_use]
    pub fn all(&self) -> OffsetSet {
        let mut all = self.missing.clone();
        all.insert_all(&self.corrupt);
        all
    }

    /// Forgets the damage to `offsets`.
    pub fn remove(&mut self, offsets: std::ops::Range<i64>) {
        self.missing.remove(offsets.clone());
        self.corrupt.remove(offsets);
    }
}

/// A change to the ledger. The first one opens it.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum LedgerChange {
    /// Precedes the PUT of records or a page.
    #[prost(message, tag = "1")]
    BeginUpload(BegunUpload),
    /// Precedes the PUT of a head.
    #[prost(message, tag = "2")]
    BeginHead(Revision),
    /// Closes a deletion.
    #[prost(message, tag = "3")]
    Retire(Retirement),
    /// Records that the oldest deletion, which has this number, is carried out.
    #[prost(uint64, tag = "4")]
    Deleted(u64),
    /// Replaces rows of the manifest.
    #[prost(message, tag = "5")]
    Replace(Replacement),
    /// Replaces dropped rows with a page.
    #[prost(message, tag = "6")]
    PageDropped(Replacement),
    /// Records the result of a verification for later leaders.
    #[prost(message, tag = "7")]
    Damaged(Damage),
}

/// Holds a [`LedgerChange`]. Without one, it only opens the ledger.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LedgerCommand {
    /// The change.
    #[prost(oneof = "LedgerChange", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub change: Option<LedgerChange>,
}

/// The objects that this log has written and its manifest does not list.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Ledger {
    /// The uploads that have begun, oldest first.
    #[prost(message, repeated, tag = "1")]
    pub uploads: Vec<BegunUpload>,
    /// The heads that may be in the store.
    #[prost(message, required, tag = "2")]
    pub heads: Revisions,
    /// The rows that have left the manifest since the last deletion was closed.
    #[prost(message, repeated, tag = "3")]
    pub dropped: Vec<Row>,
    /// A head of a later revision lists none of `dropped`.
    #[prost(uint64, tag = "4")]
    pub dropped_after: u64,
    /// The deletions that are not carried out yet, oldest first.
    #[prost(message, repeated, tag = "5")]
    pub deletions: Vec<Deletion>,
    /// The number of deletions that are carried out.
    #[prost(uint64, tag = "6")]
    pub deleted: u64,
    /// The `heads_below` of the last deletion.
    #[prost(message, required, tag = "7")]
    pub retired_head: Revision,
    /// The log start offset when the ledger was opened. It lacks the rows below that offset.
    #[prost(int64, tag = "8")]
    pub opened_at: i64,
    /// The result of the last verification.
    #[prost(message, required, tag = "9")]
    pub damage: Damage,
}

impl Ledger {
    pub(crate) fn obsolete(&self) -> Obsolete {
        let retired = self.deletions.iter().flat_map(|it| &it.rows);
        Obsolete {
            rows: retired.chain(&self.dropped).copied().collect(),
            heads: self.heads.clone(),
        }
    }

    pub(super) fn begin_upload(&mut self, upload: BegunUpload) {
        if self.uploads.len() >= UPLOADS_MAX {
            self.uploads.remove(0);
        }
        self.uploads.push(upload);
    }

    pub(super) fn finish_upload(&mut self, row: &Row) {
        self.uploads.retain(|it| it.row != *row);
    }

    /// Records rows that a head of `revision` may still list.
    pub(super) fn drop_rows(&mut self, rows: Vec<Row>, revision: u64) {
        if !rows.is_empty() {
            self.dropped.extend(rows);
            self.dropped_after = revision;
        }
    }

    /// Closes a deletion of what `head`, which starts at `log_start`, does not need.
    pub(super) fn retire(&mut self, retirement: Retirement, head: Revision, log_start: i64) {
        let lists_none = head.number > self.dropped_after;
        let rows = (self.dropped).extract_if(.., |row| lists_none || row.end <= log_start);
        let abandoned = (self.uploads).extract_if(.., |it| it.at <= retirement.abandoned_at);
        self.deletions.push(Deletion {
            at: retirement.at,
            rows: rows.collect(),
            abandoned: abandoned.map(|it| it.row.alone()).collect(),
            heads_below: head,
            log_start,
        });
        self.retired_head = head;
    }

    /// Removes the oldest deletion if it has this `number`.
    pub(super) fn finish_deletion(&mut self, number: u64) -> Option<Deletion> {
        let fits = number == self.deleted && !self.deletions.is_empty();
        let deletion = fits.then(|| self.deletions.remove(0))?;
        self.deleted += 1;
        self.heads.forget_below(deletion.heads_below);
        Some(deletion)
    }
}

impl Replacement {
    /// Applies the replacement to `rows`. Returns `false` if they lack the old rows.
    pub(super) fn apply_to(&self, rows: &mut Vec<Row>) -> bool {
        let count = self.old.len().max(1);
        let at = rows.windows(count).position(|it| it == self.old);
        at.map(|at| drop(rows.splice(at..at + count, self.new.iter().copied())))
            .is_some()
    }
}
