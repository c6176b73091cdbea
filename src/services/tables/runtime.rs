//! What one broker keeps in memory about one table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ottla_base::ids::Term;
use ottla_base::sync::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::error::{Error, Result};
use crate::messages::Exported;
use crate::totals::Totals;

/// A partition that this broker leads.
#[derive(Clone, Copy)]
pub(crate) struct Led {
    pub(crate) term: Term,
    /// The id of the marks of this term.
    pub(crate) mark: u64,
    /// Where the table starts unless the log records otherwise. It does not miss earlier offsets.
    pub(crate) first_offset: i64,
    /// Since when the table has lacked records.
    pub(crate) behind_since: Option<Instant>,
    /// The end of the last export, and when it began.
    pub(crate) exported: Option<(i64, Instant)>,
    /// A partition of latest values is not rewritten before this time.
    pub(crate) rests_until: Option<Instant>,
}

/// An export, which ends when this is dropped.
pub(crate) struct Job {
    pub(crate) attempt: u64,
    pub(crate) steps: Arc<AtomicU64>,
    pub(crate) result: watch::Receiver<Option<Result<Exported>>>,
    pub(crate) _task: JoinSet<()>,
}

/// What the committer has last seen.
#[derive(Clone, Default)]
pub(crate) struct Report {
    pub(crate) totals: Option<Totals>,
    pub(crate) problem: Option<Error>,
    /// The error of the last bad record. It may quote the record, so no file has it.
    pub(crate) last_error: Option<String>,
}

#[derive(Default)]
pub(crate) struct Runtime {
    /// A rebuilt table gets a new runtime.
    pub(crate) since: u64,
    /// The partitions that this broker leads.
    pub(crate) led: Mutex<BTreeMap<i32, Led>>,
    /// The partitions to look at again.
    pub(crate) changed: Mutex<BTreeSet<i32>>,
    pub(crate) wake_watcher: Notify,
    pub(crate) wake_committer: Notify,
    /// Whether a leader has records for the next round.
    pub(crate) is_due: AtomicBool,
    /// Whether a round should look at the table at once, without an export.
    pub(crate) is_outdated: AtomicBool,
    /// Whether the files of the last export were not committed.
    pub(crate) has_wasted_files: AtomicBool,
    /// Held during a round or an operator's change, which would otherwise undo each other's work.
    pub(crate) turn: tokio::sync::Mutex<()>,
    /// `None` unless this broker is the committer.
    pub(crate) report: Mutex<Option<Report>>,
    pub(crate) export: Mutex<Option<Job>>,
}

impl Runtime {
    pub(crate) fn look_at(&self, partitions: impl IntoIterator<Item = i32>) {
        let partitions = Vec::from_iter(partitions);
        self.changed.lock().extend(partitions);
        self.wake_watcher.notify_one();
    }

    pub(crate) fn request_round(&self) {
        self.is_outdated.store(true, Ordering::SeqCst);
        self.wake_committer.notify_one();
    }

    pub(crate) fn stop_export(&self) {
        let job = self.export.lock().take();
        drop(job);
    }
}
