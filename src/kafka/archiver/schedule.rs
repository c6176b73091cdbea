//! When each partition's job takes its next step.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::ids::PartitionId;
use ottla_bucket::StoreError;
use tokio::time::Instant;

use crate::error::ArchiveError;
use crate::job::{Job, Next};

const BACKOFF_MIN: Duration = Duration::from_millis(250);
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(15);
/// The longest backoff in a cluster that does not own its prefix, which may last for good.
const NOT_OWNER_BACKOFF_MAX: Duration = Duration::from_secs(300);

#[derive(Default)]
struct Entry {
    /// `None` while a step runs.
    job: Option<Box<Job>>,
    due: Option<Instant>,
    has_changed: bool,
    /// The backoff after the last step, if that failed.
    backoff: Option<Duration>,
}

#[derive(Default)]
pub(crate) struct Schedule {
    entries: BTreeMap<PartitionId, Entry>,
    pub(crate) due: BTreeSet<(Instant, PartitionId)>,
    /// The partitions whose last step failed.
    pub(crate) failing: BTreeSet<PartitionId>,
}

impl Schedule {
    pub(crate) fn run_by(&mut self, id: PartitionId, at: Instant) {
        let entry = self.entries.entry(id).or_insert_with(|| Entry {
            job: Some(Box::default()),
            ..Entry::default()
        });
        if entry.job.is_none() {
            entry.has_changed = true;
        } else if entry.due.is_none_or(|due| at < due) {
            if let Some(before) = entry.due.replace(at) {
                self.due.remove(&(before, id));
            }
            self.due.insert((at, id));
        }
    }

    pub(crate) fn take_due(&mut self, now: Instant) -> Option<(PartitionId, Box<Job>)> {
        let (_, id) = *self.due.first().filter(|(at, _)| *at <= now)?;
        self.due.pop_first();
        let entry = self.entries.get_mut(&id)?;
        (entry.due, entry.has_changed) = (None, false);
        Some((id, entry.job.take()?))
    }

    pub(crate) fn finish(
        &mut self,
        id: PartitionId,
        job: Box<Job>,
        outcome: &Result<Next, ArchiveError>,
    ) {
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        entry.job = Some(job);
        entry.backoff = outcome.as_ref().err().map(|error| {
            let longest = match error {
                ArchiveError::Store(StoreError::NotOwner(_)) => NOT_OWNER_BACKOFF_MAX,
                _ => BACKOFF_MAX,
            };
            entry
                .backoff
                .map_or(BACKOFF_MIN, |last| longest.min(2 * last))
        });
        let delay = match outcome {
            Err(_) => entry.backoff,
            Ok(_) if entry.has_changed => Some(Duration::ZERO),
            Ok(Next::After(delay)) => Some(*delay),
            Ok(Next::Idle) => None,
            Ok(Next::Forget) => self.entries.remove(&id).and(None),
        };
        match outcome {
            Ok(_) => self.failing.remove(&id),
            Err(_) => self.failing.insert(id),
        };
        if let Some(delay) = delay {
            self.run_by(id, Instant::now() + delay);
        }
    }
}
