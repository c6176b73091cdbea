//! Serves a consumer that prefetches, selects or browses, without a share session (decision 51).

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::amqp::receive_status::{
    AT_LIMIT, BUSY, EMPTY, LAST_DELIVERY, MORE, NEEDS_ISOLATION,
};
use ottla_protocol::value::Text;

use crate::acquire::{
    AcquireOutcome, Acquired, AcquiredBatches, FetchLimits, SCANS_PER_FETCH, ScanOutcome,
};
use crate::delivery::{AcquireLimits, Fetcher};
use crate::error::QueueError;
use crate::mailbox::{Mailbox, PendingFetch};
use crate::partition::{GroupAccess, PartitionQueues};
use crate::queues::Queues;
use crate::selecting::RecordSelector;
use crate::span::{LockKind, MemberId};

/// One consumer on this broker. Dropping it releases its locks.
pub struct Receiver {
    queues: Arc<Queues>,
    group: Text,
    holder: MemberId,
    selector: Option<Arc<dyn RecordSelector>>,
    is_subscription: bool,
    mailbox: Arc<Mailbox>,
    /// Each of these is in the mailbox, or parked with its group.
    partitions: Mutex<BTreeSet<PartitionId>>,
}

/// What one partition has for a consumer.
pub struct Received {
    /// One of `receive_status`.
    pub status: i8,
    /// The records, if there are any.
    pub batches: Option<AcquiredBatches>,
}

impl Received {
    const fn nothing(status: i8) -> Self {
        Self {
            status,
            batches: None,
        }
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let partitions = std::mem::take(&mut *self.partitions.lock());
        for id in partitions {
            self.queues.release_all(&self.group, self.holder, id);
        }
    }
}

/// Fails if waiting records keep the scan from reaching the others.
fn check_look_ahead(access: &GroupAccess<'_>) -> Result<(), QueueError> {
    let delivery = &access.group.delivery;
    let is_behind = delivery.cursor() < access.group.end(&access.marks);
    if is_behind && delivery.is_full(access.look_ahead) && delivery.counts().settling == 0 {
        let why = "Too many earlier records wait in the queue for a selector or a browser to reach \
                   the later ones. Consume them, or raise queues.waiting_records.";
        return Err(QueueError::new(ErrorCode::POLICY_VIOLATION, why));
    }
    Ok(())
}

impl Receiver {
    /// Creates a consumer. If `is_subscription`, what its selector does not match is skipped.
    #[must_use]
    pub fn new(
        queues: &Arc<Queues>,
        group: &Text,
        member: &str,
        selector: Option<Arc<dyn RecordSelector>>,
        is_subscription: bool,
    ) -> Self {
        Self {
            queues: Arc::clone(queues),
            group: group.detached(),
            holder: MemberId::of(member),
            selector,
            is_subscription,
            mailbox: Arc::default(),
            partitions: Mutex::default(),
        }
    }

    /// Leaves the partitions without releasing the locks.
    pub fn abandon(&self) {
        let partitions = std::mem::take(&mut *self.partitions.lock());
        for partition in partitions
            .into_iter()
            .filter_map(|id| self.queues.loaded(id))
        {
            partition.with_group(&self.group, |it| it.group.delivery.leave(self.holder));
        }
    }

    /// Begins a request for these partitions. If `checks_all`, it does not rely on their wakeups.
    #[must_use]
    pub fn begin(&self, partitions: &BTreeSet<PartitionId>, checks_all: bool) -> PendingFetch {
        let mut known = self.partitions.lock();
        let new: Vec<_> = partitions
            .iter()
            .filter(|id| known.insert(**id) || checks_all)
            .collect();
        drop(known);
        new.into_iter().for_each(|id| self.mailbox.push(*id));
        self.queues.begin_wait(&self.group, &self.mailbox)
    }

    const fn fetcher(&self, is_isolated: bool) -> Fetcher {
        Fetcher {
            member: self.holder,
            holder: self.holder,
            kind: LockKind::Prefetched,
            is_isolated,
        }
    }

    async fn join(&self, id: PartitionId) -> Result<Arc<PartitionQueues>, QueueError> {
        let (_, partition) = self.queues.load(&self.group, id).await?;
        partition.with_group(&self.group, |it| {
            it.group
                .delivery
                .join_prefetcher(self.fetcher(false), self.selector.is_some(), it.now);
        });
        Ok(partition)
    }

    /// Acquires records from a partition that a request's fetch returned. Unless the status is
    /// `EMPTY`, the caller must defer the partition.
    ///
    /// # Errors
    /// Fails if this broker is not the leader, or the records cannot be read or selected.
    pub async fn acquire(
        &self,
        id: PartitionId,
        limits: FetchLimits,
        may_take_last: bool,
    ) -> Result<Received, QueueError> {
        let (partition, name, holder) = (self.join(id).await?, &self.group, self.holder);
        let is_short = |it: &GroupAccess<'_>| {
            let (delivery, counts) = (&it.group.delivery, it.group.delivery.counts());
            let offers = delivery.offer_count(holder);
            match self.selector {
                Some(_) => offers < limits.records && !delivery.has_unselected(holder),
                None => counts.ready + counts.blocked * offers.min(1) < limits.records,
            }
        };
        let mut last_scan = ScanOutcome::Scanned;
        for _ in 0..SCANS_PER_FETCH {
            if last_scan == ScanOutcome::Scanned {
                last_scan = partition.scan(name, is_short).await?;
            }
        }
        if let Some(selector) = &self.selector {
            Box::pin(partition.select(
                name,
                holder,
                &**selector,
                limits.records,
                self.is_subscription,
            ))
            .await?;
        }
        partition.check_lease()?;
        self.mailbox.use_wakeup(id);
        let mut status = Ok(MORE);
        let attempt = partition.with_group(name, |mut access| {
            let acquired = self.lock_records(&mut access, limits, may_take_last);
            acquired.ok_or_else(|| {
                status = self.explain_or_park(&mut access, last_scan);
                // This passes the wakeup on.
                AcquireOutcome::AtLimit
            })
        });
        Ok(
            match partition.deliver(name, holder, attempt, limits).await? {
                AcquireOutcome::Acquired(batches) => Received {
                    status: if batches.is_last_delivery {
                        LAST_DELIVERY
                    } else {
                        MORE
                    },
                    batches: Some(batches),
                },
                _ => Received::nothing(status?),
            },
        )
    }

    fn lock_records(
        &self,
        access: &mut GroupAccess<'_>,
        limits: FetchLimits,
        may_take_last: bool,
    ) -> Option<Acquired> {
        let (counts, waiters) = (access.group.delivery.counts(), access.group.waiters.len());
        // A burst is spread over the consumers that wait.
        let share = match self.selector {
            Some(_) => i64::MAX,
            None => (counts.ready + counts.blocked) / i64::try_from(waiters + 1).unwrap_or(1),
        };
        let limits = AcquireLimits {
            records: limits.records.min(share.max(1)),
            bytes: limits.bytes,
            is_exact: true,
            range_records: i64::MAX,
        };
        let fetcher = self.fetcher(may_take_last);
        let acquisition = (!access.is_draining)
            .then(|| access.group.delivery.acquire(fetcher, limits, access.now));
        acquisition
            .filter(|it| !it.ranges.is_empty())
            .map(|it| Acquired::new(it, access))
    }

    fn explain_or_park(
        &self,
        access: &mut GroupAccess<'_>,
        last_scan: ScanOutcome,
    ) -> Result<i8, QueueError> {
        let (holder, now, can_scan) = (self.holder, access.now, access.can_scan());
        let delivery = &mut access.group.delivery;
        if access.is_draining || last_scan == ScanOutcome::Loading || delivery.awaits_commit() {
            return Ok(BUSY);
        }
        if delivery.next_for(holder, now).is_some() {
            return Ok(match delivery.lock_allowance(self.fetcher(false)) > 0 {
                true if delivery.needs_isolation_for(holder, now) => NEEDS_ISOLATION,
                true => MORE,
                false => AT_LIMIT,
            });
        }
        if can_scan || delivery.has_unselected(holder) {
            return Ok(MORE);
        }
        let (news, may_follow) = (delivery.news(), delivery.may_follow(holder));
        match self.selector {
            Some(_) => check_look_ahead(access)?,
            None => self.mailbox.park(&mut access.group.waiters),
        }
        if self.selector.is_some() || may_follow {
            if access.group.watchers.is_empty() {
                access.group.watched = (news, false);
            }
            self.mailbox.park(&mut access.group.watchers);
        }
        Ok(EMPTY)
    }

    /// Returns available records without locking them, and the offset from which to continue.
    ///
    /// # Errors
    /// Fails if this broker is not the leader, or the records cannot be read.
    pub async fn browse(
        &self,
        id: PartitionId,
        from: i64,
        limits: FetchLimits,
    ) -> Result<(Received, i64), QueueError> {
        self.partitions.lock().insert(id);
        let (partition, name) = (self.join(id).await?, &self.group);
        let mut last_scan = ScanOutcome::Scanned;
        for _ in 0..SCANS_PER_FETCH {
            if last_scan == ScanOutcome::Scanned {
                last_scan = partition
                    .scan(name, |it| it.group.delivery.cursor() <= from)
                    .await?;
            }
        }
        let (mut status, mut next) = (Ok(MORE), from);
        let attempt = partition.with_group(name, |access| {
            let delivery = &access.group.delivery;
            let (found, end) = delivery.browse(from, limits.records, access.now);
            next = end;
            if !found.ranges.is_empty() {
                return Ok(Acquired::new(found, &access));
            }
            if end >= access.group.end(&access.marks) {
                status = Ok(EMPTY);
            } else if end == from && last_scan != ScanOutcome::Scanned {
                status = check_look_ahead(&access).map(|()| BUSY);
            }
            Err(AcquireOutcome::Parked)
        });
        Ok(
            match partition
                .deliver(name, self.holder, attempt, limits)
                .await?
            {
                AcquireOutcome::Acquired(batches) => (
                    Received {
                        status: MORE,
                        batches: Some(batches),
                    },
                    next,
                ),
                AcquireOutcome::Again => (Received::nothing(MORE), from),
                _ => (Received::nothing(status?), next),
            },
        )
    }
}
