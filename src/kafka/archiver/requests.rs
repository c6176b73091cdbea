//! The backups, verifications and erasures that operators are waiting for. They are only in memory:
//! the client polls every broker until it has a result for each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::ids::PartitionId;
use tokio::time::Instant;

/// A request is canceled if its client has not polled for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
/// The limits on a broker's unfinished requests, and on the results in one response.
const REQUESTS_MAX: usize = 64;
const PAGE_SIZE_MAX: usize = 2000;
/// The number of objects that a result names.
const NAMED_MAX: usize = 20;
/// A request fails once its partition has failed for this long.
pub(crate) const FAILING_MAX: Duration = Duration::from_secs(15);

/// What an operator has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Stores and verifies everything that has been acknowledged.
    BackUp,
    /// Compares the manifests with the store, and repairs what it can.
    Verify {
        /// Whether it checks the CRCs.
        is_deep: bool,
        /// Whether offsets that cannot be repaired are skipped from now on.
        accepts_loss: bool,
    },
    /// Reports the tiered offsets that are neither local nor in the store. Changes no object.
    FindLostRecords,
    /// Deletes objects at once.
    Erase {
        /// Whether those are the unknown ones, instead of those that `storage.keep_deleted` keeps.
        unknown: bool,
        /// Whether it only counts them.
        is_dry_run: bool,
    },
}

/// The part of the cluster that a request covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The partitions of the topics that are not internal.
    Records,
    /// The partitions of `__consumer_offsets`.
    Offsets,
    /// The controller's state and the deleted topics.
    Metadata,
}

/// An operator's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The id that the client has chosen.
    pub id: i64,
    /// The work.
    pub operation: Operation,
    /// The topic to which it is limited.
    pub topic: Option<String>,
}

/// The result for one partition, or for the metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// What has failed or is lost.
    pub problem: Option<String>,
    /// The number of objects that were erased, or would be.
    pub objects: u64,
    /// The first of their names, or the offsets whose loss was found or accepted.
    pub notes: Vec<String>,
}

impl Outcome {
    pub(crate) fn failed(why: impl ToString) -> Self {
        Self {
            problem: Some(why.to_string()),
            ..Self::default()
        }
    }

    pub(crate) fn add_objects(&mut self, names: &[String]) {
        self.objects += names.len() as u64;
        let left = NAMED_MAX.saturating_sub(self.notes.len());
        self.notes.extend(names.iter().take(left).cloned());
    }
}

/// The response to a poll.
#[derive(Debug)]
pub struct Polled {
    /// The next results. That of the metadata has the controller's id.
    pub results: Vec<(PartitionId, Outcome)>,
    /// The number of results up to the last of these.
    pub received: usize,
    /// The number of partitions that this broker is working on.
    pub unfinished: usize,
    /// Whether this was the first poll.
    pub is_new: bool,
}

struct Entry {
    request: Request,
    polled: Instant,
    waiting: BTreeSet<PartitionId>,
    finished: BTreeSet<PartitionId>,
    results: Vec<(PartitionId, Outcome)>,
}

#[derive(Default)]
pub(crate) struct Requests(BTreeMap<i64, Entry>);

impl Requests {
    fn forget_abandoned(&mut self) {
        self.0.retain(|_, it| it.polled.elapsed() < ABANDONED_AFTER);
    }

    /// Registers or continues a request for the partitions that this broker leads now. Also returns
    /// those on which the work must start.
    pub(crate) fn poll(
        &mut self,
        request: &Request,
        mut led: BTreeSet<PartitionId>,
        received: usize,
    ) -> Result<(Polled, Vec<PartitionId>), &'static str> {
        self.forget_abandoned();
        let is_new = !self.0.contains_key(&request.id);
        if is_new && self.0.len() >= REQUESTS_MAX {
            let idle = self.0.values().filter(|it| it.waiting.is_empty());
            let oldest = idle.min_by_key(|it| it.polled).map(|it| it.request.id);
            self.0.remove(
                &oldest.ok_or("too many backups and verifications are running: wait for them")?,
            );
        }
        let entry = self.0.entry(request.id).or_insert_with(|| Entry {
            request: request.clone(),
            polled: Instant::now(),
            waiting: BTreeSet::new(),
            finished: BTreeSet::new(),
            results: Vec::new(),
        });
        if entry.request != *request {
            return Err("another request has the same id: repeat the command");
        }
        led.retain(|it| !entry.finished.contains(it));
        let started = led.difference(&entry.waiting).copied().collect();
        (entry.polled, entry.waiting) = (Instant::now(), led);

        let first = if received > entry.results.len() {
            0
        } else {
            received
        };
        let results: Vec<_> = entry.results[first..]
            .iter()
            .take(PAGE_SIZE_MAX)
            .cloned()
            .collect();
        let (received, unfinished) = (first + results.len(), entry.waiting.len());
        Ok((
            Polled {
                results,
                received,
                unfinished,
                is_new,
            },
            started,
        ))
    }

    /// Returns the requests that wait for a partition.
    pub(crate) fn of(&mut self, id: PartitionId) -> Vec<Request> {
        self.forget_abandoned();
        let waiting = self.0.values().filter(|it| it.waiting.contains(&id));
        waiting.map(|it| it.request.clone()).collect()
    }

    pub(crate) fn finish(&mut self, request: i64, id: PartitionId, outcome: Outcome) {
        if let Some(entry) = self.0.get_mut(&request)
            && entry.finished.insert(id)
        {
            entry.waiting.remove(&id);
            entry.results.push((id, outcome));
        }
    }
}
