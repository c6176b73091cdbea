//! Copies each of a share group's dead letters back exactly once (decision 28).
//!
//! A run commits a description of each batch before it produces the batch. The next run repeats an
//! unfinished batch with the same producer ID and sequence, so the broker appends it once.

mod delivery;
mod lock;
mod plan;
mod progress;
mod requests;
mod side_effects;

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU32;
use std::time::Duration;

use crate::AdminError;
use ottla_client::{Client, OffsetSpec};
use ottla_protocol::record::Record;
use tokio::time::{Instant, sleep_until};

use self::lock::Lock;
pub use self::plan::Plan;
use self::plan::{RoutedCopy, size_bytes};
use self::progress::{Progress, WINDOW_OFFSETS};
pub use self::side_effects::SideEffects;
use crate::group_offsets::Partition;

/// A rate-limited run spreads each second's records over this many batches.
const BATCHES_PER_SECOND: u32 = 10;

/// Limits what a redrive sends.
#[derive(Clone, Debug, Default)]
pub struct Limits {
    /// The time after which no further batch is started.
    pub deadline: Option<Instant>,
    /// The maximum number of records per second.
    pub rate: Option<NonZeroU32>,
    /// The letters to skip, by partition and offset in the dead-letter topic.
    pub skip: Vec<(i32, i64)>,
}

/// The outcome of a redrive.
#[derive(Clone, Debug, Default)]
pub struct Redriven {
    /// The number of records that were sent back.
    pub sent: usize,
    /// The number of the group's letters that have no contents, whose topic it no longer reads, or
    /// that [`Limits::skip`] names.
    pub skipped: usize,
    /// Whether letters remain because the deadline passed.
    pub has_more: bool,
    /// Reasons why letters may have been repeated or left out.
    pub warnings: Vec<String>,
}

impl Plan {
    /// Sends the letters that exist now and that no earlier redrive has sent. Takes over from any
    /// other redrive of the group.
    ///
    /// # Errors
    /// Fails if a topic refuses a letter, if another redrive takes over, or if a request fails.
    pub async fn run(self, client: &mut Client, limits: &Limits) -> Result<Redriven, AdminError> {
        client.set_reads_committed(true);
        let lock = Lock::acquire(client, &self.group, &self.dead_letters.name).await?;
        let mut run = Run {
            client,
            plan: self,
            limits,
            lock,
            producer_id: None,
            sequences: BTreeMap::new(),
            next_batch_at: Instant::now(),
            outcome: Redriven::default(),
        };
        let result = Box::pin(run.send_all()).await;
        run.lock.release(run.client).await;
        match result {
            // The next run would not repeat the warnings.
            Err(AdminError::Rejected(why)) => {
                run.outcome.warnings.insert(0, why);
                Err(AdminError::Rejected(run.outcome.warnings.join(". Also, ")))
            }
            result => result.map(|()| run.outcome),
        }
    }
}

/// How far a run has read a dead-letter partition, which can be beyond its progress.
#[derive(Default)]
struct Scan {
    offset: i64,
    /// The first letter for which [`Plan::is_orphan`] holds.
    first_orphan: Option<i64>,
    /// The progress stays at this orphan until a later letter is sent. Stopping the run instead
    /// would let a forged letter block all others.
    kept_from: Option<i64>,
}

struct Run<'a> {
    client: &'a mut Client,
    plan: Plan,
    limits: &'a Limits,
    lock: Lock,
    producer_id: Option<i64>,
    /// The next sequence number of `producer_id` in each target partition.
    sequences: BTreeMap<Partition, i32>,
    next_batch_at: Instant,
    outcome: Redriven,
}

impl Run<'_> {
    async fn send_all(&mut self) -> Result<(), AdminError> {
        let commits = self.lock.commits(self.client).await?;
        // All ends are read first, so that a copy that fails again waits for the next redrive.
        let mut ends = Vec::new();
        for index in 0..self.plan.dead_letters.partition_count() {
            let topic = &mut self.plan.dead_letters;
            self.client.set_reads_committed(false);
            let high_watermark = topic.offset(self.client, index, OffsetSpec::End).await?;
            self.client.set_reads_committed(true);
            let end = topic.offset(self.client, index, OffsetSpec::End).await?;
            if end < high_watermark {
                self.outcome.warnings.push(format!(
                    "an open transaction hides the letters from offset {end} of {} partition \
                     {index}: redrive again once it has ended",
                    topic.name
                ));
            }
            ends.push(end);
        }

        for (index, end) in (0..).zip(ends) {
            let commit = commits.get(&(self.plan.dead_letters.name.clone(), index));
            let mut progress = self.starting_point(index, commit, end).await?;
            self.recover(&mut progress).await?;
            let mut scan = Scan {
                offset: progress.offset,
                ..Scan::default()
            };
            let mut result = Ok(());
            while result.is_ok() && scan.offset < end && !self.is_out_of_time() {
                result = self.send_window(&mut progress, &mut scan, end).await;
            }
            if let Some(first) = scan.first_orphan {
                self.warn_of_orphans(&progress, first);
            }
            result?;
        }
        Ok(())
    }

    fn warn_of_orphans(&mut self, progress: &Progress, first: i64) {
        let topic = &self.plan.dead_letters;
        let (name, index) = (&topic.name, progress.partition);
        // A reset moves all partitions, so an offset could skip the letters of another one.
        let position = match topic.partition_count() {
            1 => first.to_string(),
            _ => "start".to_owned(),
        };
        let rewind = match first < progress.offset {
            true => format!(
                "run `{} --topic {name} --to {position} --apply`, which also repeats the letters \
                 that were sent from there on, then ",
                self.lock.reset_command()
            ),
            false => String::new(),
        };
        self.outcome.warnings.push(format!(
            "{name} partition {index} has letters, the first at offset {first}, whose topic is \
             deleted, hidden by ACLs or not read by the group; to send them, {rewind}redrive with \
             --to TOPIC or after restoring the topic"
        ));
    }

    async fn starting_point(
        &mut self,
        index: i32,
        commit: Option<&(i64, String)>,
        end: i64,
    ) -> Result<Progress, AdminError> {
        let topic = &mut self.plan.dead_letters;
        let start = topic.offset(self.client, index, OffsetSpec::Start).await?;
        let (name, id) = (&topic.name, topic.id());
        let (offset, metadata) = commit.cloned().unwrap_or_default();
        let reset = self.lock.reset_command();
        let mut progress =
            Progress::decode(&id, index, offset, &metadata).ok_or_else(|| AdminError::Data {
                what: format!("the redrive's progress in {name} partition {index}"),
                problem: format!("unknown format; use a newer ottla, or set it with `{reset}`"),
            })?;

        if progress.topic_id != id {
            self.outcome.warnings.push(format!(
                "topic {name} was re-created, so partition {index} was redriven from its start"
            ));
            progress = Progress::new(&id, index, start);
            self.lock.commit(self.client, &progress).await?;
        } else if offset > end {
            self.outcome.warnings.push(format!(
                "{name} partition {index} ends at offset {end}, but letters below offset {offset} \
                 count as redriven; to send them, use `{reset}`"
            ));
        } else if offset < start {
            self.outcome.warnings.push(format!(
                "offsets {offset} to {} of {name} partition {index} were trimmed or expired before \
                 a redrive finished them; any unsent letters among them are lost",
                start - 1
            ));
            progress.advance(start);
            // This makes the warning appear once. Recovering a pending batch commits too.
            if progress.pending.is_none() {
                self.lock.commit(self.client, &progress).await?;
            }
        }
        progress.advance(start);
        Ok(progress)
    }

    fn is_out_of_time(&mut self) -> bool {
        self.outcome.has_more = self.limits.deadline.is_some_and(|it| Instant::now() >= it);
        self.outcome.has_more
    }

    /// Sends the letters of one fetch, with as few batches for each target partition as possible.
    async fn send_window(
        &mut self,
        progress: &mut Progress,
        scan: &mut Scan,
        end: i64,
    ) -> Result<(), AdminError> {
        let index = progress.partition;
        let range = scan.offset..end.min(scan.offset + WINDOW_OFFSETS);
        let topic = &mut self.plan.dead_letters;
        let (letters, next) = topic.read_committed(self.client, index, range).await?;

        let (mut copies, mut skipped) = (VecDeque::new(), Vec::new());
        for letter in letters {
            let offset = letter.offset;
            if !self.plan.owns(&letter) || progress.sent.contains(&offset) {
                continue;
            }
            let is_excluded = self.limits.skip.contains(&(index, offset));
            if is_excluded {
                scan.kept_from = None;
            } else if self.plan.is_orphan(&letter) {
                scan.first_orphan.get_or_insert(offset);
                scan.kept_from.get_or_insert(offset);
            }
            match self.plan.route(index, letter) {
                Some(copy) if !is_excluded => {
                    scan.kept_from = None;
                    copies.push_back(copy);
                }
                _ => skipped.push(offset),
            }
        }

        loop {
            copies.retain(|it| !progress.sent.contains(&it.record.offset));
            scan.offset = copies.front().map_or(next, |it| it.record.offset);
            progress.advance(scan.offset.min(scan.kept_from.unwrap_or(next)));
            self.lock.commit(self.client, progress).await?;
            let Some(first) = copies.front().filter(|_| !self.is_out_of_time()) else {
                break;
            };
            let batch = self.next_batch(&first.target, &copies);
            self.throttle(batch.len()).await;
            self.send(progress, &first.target, batch).await?;
        }
        self.outcome.skipped += skipped.partition_point(|it| *it < scan.offset);
        Ok(())
    }

    /// Returns the first copy, and the following ones for its partition that fit into its batch.
    fn next_batch(&self, target: &Partition, copies: &VecDeque<RoutedCopy>) -> Vec<Record> {
        let rate = self.limits.rate.map_or(u32::MAX, NonZeroU32::get);
        let records_max = rate.div_ceil(BATCHES_PER_SECOND) as usize;
        let (mut batch, mut batch_bytes) = (Vec::new(), 0);
        for copy in copies {
            let (bytes, is_wanted) = (size_bytes(&copy.record), copy.target == *target);
            let used = if is_wanted { batch_bytes } else { 0 };
            // No letter overtakes one that may be too large, so resetting the offset skips only that.
            let fits = used + bytes <= self.plan.targets[&copy.target.0].batch_bytes;
            if !batch.is_empty() && (!fits || batch.len() == records_max) {
                break;
            }
            if is_wanted {
                batch.push(copy.record.clone());
                batch_bytes += bytes;
            }
        }
        batch
    }

    async fn throttle(&mut self, records: usize) {
        let Some(rate) = self.limits.rate else { return };
        let start = self.next_batch_at.max(Instant::now());
        self.next_batch_at = start + Duration::from_secs(records as u64) / rate.get();
        sleep_until(start).await;
    }
}
