//! What retention and compaction must leave for the topic's Iceberg table (decision 49).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_base::ids::Offset;

use crate::state::Replica;

/// Keeps a leader from starting compaction passes until it is dropped.
pub struct CompactionPause(Arc<Replica>);

impl Drop for CompactionPause {
    fn drop(&mut self) {
        self.0.compaction_pauses.fetch_sub(1, Ordering::SeqCst);
        self.0.published.touch();
    }
}

impl Replica {
    /// Lowers `held`, the offset from which time-based retention keeps records, to what the table needs.
    #[must_use]
    pub fn hold_for_table(&self, held: Option<Offset>) -> Option<Offset> {
        if !self.config().has_table {
            return held;
        }
        let committed = Offset(self.machine.lock().table().map_or(0, |it| it.committed));
        Some(held.map_or(committed, |it| it.min(committed)))
    }

    /// Returns whether a compaction pass could remove records that the table needs.
    #[must_use]
    pub fn table_prevents_compaction(&self) -> bool {
        self.compaction_pauses.load(Ordering::SeqCst) > 0 || self.has_append_table()
    }

    /// Returns whether the topic has a table with a row for every record.
    #[must_use]
    pub fn has_append_table(&self) -> bool {
        self.config().has_table && self.machine.lock().table().is_some_and(|it| it.is_append)
    }

    /// Pauses compaction, so that two reads of the log see the same latest values.
    #[must_use]
    pub fn pause_compaction(self: &Arc<Self>) -> CompactionPause {
        self.compaction_pauses.fetch_add(1, Ordering::SeqCst);
        CompactionPause(Arc::clone(self))
    }
}
