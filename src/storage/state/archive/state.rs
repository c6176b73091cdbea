//! Applies archive commands.

use ottla_base::ids::{Offset, Term};
pub use ottla_machine::{ArchiveMarks, RestorePhase};
use prost::Message;

use super::command::{
    Adoption, ArchiveCommand, ArchiveKind, Beginning, Cleanup, Publication, Restoration,
    RestoreTarget, Upload,
};
use super::ledger::{Ledger, LedgerChange};
use super::manifest::{CompactionProgress, Manifest, Row};
use super::revision::Revision;

/// Each part of the store is searched for orphans twice, because a PUT may take effect late.
const SEARCHES: u32 = 2;

/// The replicated state of a partition's archive.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ArchiveState {
    /// What the archive holds.
    #[prost(enumeration = "ArchiveKind", tag = "1")]
    pub kind: i32,
    /// The objects.
    #[prost(message, required, tag = "2")]
    pub manifest: Manifest,
    /// The manifest that replaces `manifest` once it reaches as far.
    #[prost(message, optional, tag = "3")]
    pub rebuild: Option<Manifest>,
    /// Replicas need no local files below this offset.
    #[prost(int64, tag = "4")]
    pub local_start: i64,
    /// No record below the local start offset has a higher timestamp.
    #[prost(sint64, tag = "5")]
    pub remote_max_timestamp: i64,
    /// A number that grows with every change that a head would show.
    #[prost(uint64, tag = "6")]
    pub revision: u64,
    /// The last head.
    #[prost(message, optional, tag = "7")]
    pub published: Option<Publication>,
    /// The time of the last upload.
    #[prost(sint64, tag = "8")]
    pub uploaded_at: i64,
    /// The controller index of the latest copy for which everything was uploaded.
    #[prost(uint64, tag = "9")]
    pub flushed_for: u64,
    /// No object ends at or below this offset.
    #[prost(int64, tag = "10")]
    pub expired_to: i64,
    /// The number of searches for orphans that are still needed.
    #[prost(uint32, tag = "11")]
    pub searches_due: u32,
    /// The next search covers the objects that end at or above this offset.
    #[prost(int64, tag = "12")]
    pub search_from: i64,
    /// The end of the manifest at the last search.
    #[prost(int64, tag = "13")]
    pub searched_to: i64,
    /// The time of the last search, or 0 if the next one must not wait.
    #[prost(sint64, tag = "14")]
    pub searched_at: i64,
    /// How far the partition's restore has come.
    #[prost(enumeration = "RestorePhase", tag = "15")]
    pub restore: i32,
    /// What the restore aims for, once it has started.
    #[prost(message, optional, tag = "16")]
    pub restore_target: Option<RestoreTarget>,
    /// How the restore ended, without its manifest and share groups. Any leader can report it.
    #[prost(message, optional, tag = "17")]
    pub restored: Option<Restoration>,
    /// The objects outside the manifest. With a ledger, there are no searches for orphans.
    #[prost(message, optional, tag = "18")]
    pub ledger: Option<Ledger>,
}

impl ArchiveState {
    /// Returns the values that readers see.
    #[must_use]
    pub fn marks(&self) -> ArchiveMarks {
        ArchiveMarks {
            local_start: Offset(self.local_start),
            restore: self.restore(),
        }
    }

    /// Returns the manifest that uploads extend.
    #[must_use]
    pub fn growing(&self) -> &Manifest {
        self.rebuild.as_ref().unwrap_or(&self.manifest)
    }

    fn growing_mut(&mut self) -> &mut Manifest {
        self.rebuild.as_mut().unwrap_or(&mut self.manifest)
    }

    /// Returns whether the archive has changed since its last head.
    #[must_use]
    pub fn is_unpublished(&self) -> bool {
        self.kind() != ArchiveKind::None
            && self.published.is_none_or(|it| it.revision != self.revision)
    }

    /// Returns whether the archive is of a kind that has a manifest.
    #[must_use]
    pub fn has_objects(&self) -> bool {
        matches!(self.kind(), ArchiveKind::Tiered | ArchiveKind::Compacted)
    }

    /// Returns whether the archive lacks records that a restore has put, or will put, into the log.
    #[must_use]
    pub fn is_partial(&self, log_start: Offset) -> bool {
        let restored_end = self.restored.as_ref().map_or(0, |it| it.end);
        self.ledger.is_some()
            && self.has_objects()
            && (self.restore() == RestorePhase::Started
                || self.manifest.next_offset(log_start).0 < restored_end)
    }

    /// Returns the head that makes all earlier ones obsolete. An archive that has ended has none
    /// in the store, and needs nothing. Returns `None` while a new archive has no head yet.
    #[must_use]
    pub fn superseding_head(&self) -> Option<Revision> {
        if self.kind() != ArchiveKind::None {
            return self.published.map(|it| it.head());
        }
        let ledger = self.ledger.as_ref()?;
        let last = ledger
            .heads
            .latest()
            .fold(ledger.retired_head, Revision::max);
        Some(Revision {
            number: self.revision,
            ..last
        })
    }

    /// Records rows that have left a manifest. The revision must grow afterwards.
    fn drop_rows(&mut self, rows: Vec<Row>) {
        if let Some(ledger) = &mut self.ledger {
            ledger.drop_rows(rows, self.revision);
        }
    }

    fn drop_rebuild(&mut self) {
        let rows = self.rebuild.take().unwrap_or_default().rows;
        self.drop_rows(rows);
    }

    fn replace_manifest(&mut self, manifest: Manifest) {
        let rows = std::mem::replace(&mut self.manifest, manifest).rows;
        self.drop_rows(rows);
    }

    fn finish_upload(&mut self, row: &Row) {
        self.ledger.iter_mut().for_each(|it| it.finish_upload(row));
    }

    fn change_ledger(&mut self, change: Option<LedgerChange>, log_start: Offset) {
        let (head, published) = (self.superseding_head(), self.published);
        let ledger = self.ledger.get_or_insert_with(|| {
            let mut ledger = Ledger::default();
            if let Some(published) = published {
                ledger.heads.insert(published.head());
                ledger.opened_at = log_start.0;
            }
            ledger
        });
        match change {
            Some(LedgerChange::BeginUpload(upload)) => ledger.begin_upload(upload),
            Some(LedgerChange::BeginHead(revision)) => ledger.heads.insert(revision),
            Some(LedgerChange::Retire(retirement)) => {
                if let Some(head) = head {
                    ledger.retire(retirement, head, published.map_or(0, |it| it.log_start));
                }
            }
            Some(LedgerChange::Deleted(number)) => {
                let deleted_to = ledger.finish_deletion(number).map_or(0, |it| it.log_start);
                self.expired_to = self.expired_to.max(deleted_to);
            }
            Some(LedgerChange::Replace(it)) if it.apply_to(&mut self.manifest.rows) => {
                it.new.iter().for_each(|row| ledger.finish_upload(row));
                self.drop_rows(it.obsolete.into_iter().map(Row::alone).collect());
                self.trim(log_start);
            }
            Some(LedgerChange::PageDropped(it)) if it.apply_to(&mut ledger.dropped) => {
                it.new.iter().for_each(|row| ledger.finish_upload(row));
            }
            Some(LedgerChange::Damaged(damage)) => ledger.damage = damage,
            Some(LedgerChange::Replace(_) | LedgerChange::PageDropped(_)) | None => {}
        }
    }

    /// Records a change of the state that heads contain.
    pub(crate) fn touch(&mut self) {
        self.revision += u64::from(self.kind() != ArchiveKind::None);
    }

    pub(crate) fn trim(&mut self, log_start: Offset) {
        let manifests = self.rebuild.iter_mut().chain([&mut self.manifest]);
        let expired = manifests.flat_map(|it| it.trim(log_start)).collect();
        self.drop_rows(expired);
        self.finish_rebuild(log_start);
        self.touch();
    }

    /// Applies a command that was committed in `term`. Returns the new log start offset.
    pub(crate) fn apply(
        &mut self,
        command: ArchiveCommand,
        term: Term,
        log_start: Offset,
    ) -> Offset {
        match command {
            ArchiveCommand::Begin(beginning) => return self.begin(beginning, log_start),
            // Without the term check, a later leader could delete the object as an orphan.
            ArchiveCommand::Uploaded(upload) => {
                let is_valid = self.kind() != ArchiveKind::None && upload.row.term == term.0;
                if is_valid && self.growing().is_continued_by(&upload.row, log_start) {
                    self.add(upload, log_start);
                }
            }
            ArchiveCommand::Paged(page) => {
                if page.term == term.0 && self.growing_mut().replace_with_page(page) {
                    self.finish_upload(&page);
                    self.touch();
                }
                self.searches_due = SEARCHES;
            }
            ArchiveCommand::Published(publication) => self.publish(publication),
            ArchiveCommand::Cleaned(cleanup) => self.record_cleanup(cleanup),
            ArchiveCommand::Flushed(index) => {
                self.flushed_for = self.flushed_for.max(index);
                self.touch();
            }
            ArchiveCommand::Rebuild(began_at) if self.kind() == ArchiveKind::Compacted => {
                self.drop_rebuild();
                self.rebuild = Some(Manifest {
                    began_at,
                    ..Manifest::default()
                });
                self.finish_rebuild(log_start);
            }
            ArchiveCommand::Rebuild(_) => {}
            ArchiveCommand::Ledger(command) => self.change_ledger(command.change, log_start),
            ArchiveCommand::Adopted(adoption) => return self.adopt(adoption, log_start),
            ArchiveCommand::RestoreStarted(target) => {
                self.restore_target.get_or_insert(target);
                self.restore = self.restore.max(RestorePhase::Started.into());
            }
            ArchiveCommand::Restored(restoration) => {
                return self.end_restore(restoration, log_start);
            }
        }
        log_start
    }

    fn begin(&mut self, beginning: Beginning, log_start: Offset) -> Offset {
        if self.kind == beginning.kind {
            return log_start;
        }
        let had_objects = self.kind() != ArchiveKind::None;
        self.kind = beginning.kind;
        self.replace_manifest(Manifest {
            began_at: beginning.at,
            ..Manifest::default()
        });
        self.drop_rebuild();
        (self.published, self.uploaded_at) = (None, 0);
        self.revision += 1;
        self.search_everything();
        if !had_objects {
            self.searched_at = beginning.at;
        }
        log_start.max(Offset(self.local_start))
    }

    /// Adds an object without checking it.
    pub(crate) fn add(&mut self, upload: Upload, log_start: Offset) {
        self.finish_upload(&upload.row);
        let manifest = self.growing_mut();
        manifest.rows.push(upload.row);
        (manifest.end, manifest.end_index) = (upload.row.end, upload.end_index);
        let merge = |a: CompactionProgress, b: CompactionProgress| CompactionProgress {
            least_cleaned: a.least_cleaned.min(b.least_cleaned),
            least_horizon: a.least_horizon.min(b.least_horizon),
            most_cleaned: a.most_cleaned.max(b.most_cleaned),
        };
        manifest.compaction = manifest
            .compaction
            .into_iter()
            .chain(upload.compaction)
            .reduce(merge);
        (self.uploaded_at, self.searches_due) = (upload.at, SEARCHES);
        self.finish_rebuild(log_start);
        self.touch();
    }

    fn finish_rebuild(&mut self, log_start: Offset) {
        // Compaction may have removed a key's value in favor of one below `most_cleaned`.
        let compaction = self.rebuild.as_ref().and_then(|it| it.compaction);
        let end = Offset(
            self.manifest
                .end
                .max(compaction.map_or(0, |it| it.most_cleaned)),
        );
        if let Some(rebuilt) = self.rebuild.take_if(|it| it.next_offset(log_start) >= end) {
            self.replace_manifest(rebuilt);
            self.search_everything();
            self.touch();
        }
    }

    fn search_everything(&mut self) {
        (self.search_from, self.searched_to) = (0, 0);
        (self.searches_due, self.searched_at) = (SEARCHES, 0);
    }

    fn publish(&mut self, publication: Publication) {
        // The leader may fail to delete the previous head.
        self.searches_due = self.searches_due.max(1);
        self.published = Some(publication);
        let advances =
            (self.local_start + 1..=self.manifest.end).contains(&publication.local_start);
        if advances && self.kind() == ArchiveKind::Tiered {
            self.local_start = publication.local_start;
            self.remote_max_timestamp = self.remote_max_timestamp.max(publication.max_timestamp);
        }
    }

    fn record_cleanup(&mut self, cleanup: Cleanup) {
        self.expired_to = self.expired_to.max(cleanup.expired_to);
        if let Some(at) = cleanup.searched_at {
            (self.search_from, self.searched_to) = (self.searched_to, self.manifest.end);
            (self.searches_due, self.searched_at) = (self.searches_due.saturating_sub(1), at);
        }
    }

    /// Continues a manifest whose records this Raft group's log does not have.
    fn take_manifest(&mut self, manifest: Manifest) {
        // The manifest may list uploads whose commit this log has lost.
        self.ledger.iter_mut().for_each(|it| it.uploads.clear());
        if self.kind() == ArchiveKind::Tiered {
            self.local_start = self.local_start.max(manifest.end);
            self.remote_max_timestamp = manifest.max_timestamp();
        }
        self.manifest = Manifest {
            end_index: None,
            ..manifest
        };
    }

    fn adopt(&mut self, adoption: Adoption, log_start: Offset) -> Offset {
        if self.kind() != ArchiveKind::Tiered || adoption.manifest.end <= self.manifest.end {
            return log_start;
        }
        self.take_manifest(adoption.manifest);
        self.touch();
        self.search_everything();
        log_start.max(Offset(adoption.log_start))
    }

    fn end_restore(&mut self, mut restoration: Restoration, log_start: Offset) -> Offset {
        if self.restore() == RestorePhase::Finished {
            return log_start;
        }
        self.set_restore(RestorePhase::Finished);
        if let Some(mut manifest) = restoration.manifest.take() {
            self.kind = restoration.kind;
            if manifest.edges.last() != Some(&restoration.end) {
                manifest.edges.push(restoration.end);
            }
            self.take_manifest(manifest);
        }
        let obsolete = restoration.obsolete.take().unwrap_or_default();
        if self.ledger.is_some() {
            self.drop_rows(obsolete.rows);
            self.touch();
        }
        self.search_everything();
        let log_start = log_start.max(Offset(restoration.log_start));
        self.restored = Some(restoration);
        log_start
    }
}
