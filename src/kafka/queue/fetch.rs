//! Serves one partition of a share session's fetch.

use std::sync::Arc;

use ottla_base::ids::PartitionId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;

use crate::acquire::{AcquireOutcome, AcquiredBatches, FetchLimits};
use crate::delivery::{AcquiredRange, Fetcher};
use crate::environment::GroupView;
use crate::error::QueueError;
use crate::isolation::isolation_deadline;
use crate::mailbox::{Mailbox, PendingFetch};
use crate::partition::PartitionQueues;
use crate::queues::Queues;
use crate::sessions::{Isolation, ShareSession, Stage};
use crate::span::{LockKind, MemberId};

/// `lock_holder` is the field of the ShareFetch request.
fn fetcher(session: &ShareSession, lock_holder: &str) -> Fetcher {
    let (holder, kind) = match lock_holder {
        "" => (session.member, LockKind::Local),
        name => (MemberId::of(name), LockKind::Transferable),
    };
    Fetcher {
        member: session.member,
        holder,
        kind,
        is_isolated: false,
    }
}

impl Queues {
    /// Begins a fetch, which is woken when one of the session's partitions has records.
    #[must_use]
    pub fn begin_fetch(self: &Arc<Self>, session: &ShareSession) -> PendingFetch {
        self.begin_wait(&session.group, &session.mailbox)
    }

    pub(crate) fn begin_wait(
        self: &Arc<Self>,
        group: &Text,
        mailbox: &Arc<Mailbox>,
    ) -> PendingFetch {
        let (this, group) = (Arc::clone(self), group.clone());
        let hand_back = move |id| {
            this.loaded(id)
                .into_iter()
                .for_each(|it| it.wake_waiter(&group))
        };
        PendingFetch::new(Arc::clone(mailbox), Box::new(hand_back))
    }

    /// Loads a group on a partition that this broker leads, and opens it there if necessary.
    pub(crate) async fn load(
        &self,
        group: &Text,
        id: PartitionId,
    ) -> Result<(GroupView, Arc<PartitionQueues>), QueueError> {
        let view = self.environment.view(group, id)?;
        let partition = self.led(id)?;
        if !partition.load(&view)? {
            // Clients report a partition's timeout to the application, but retry on this code.
            let retriable = |error: QueueError| match error.code {
                ErrorCode::REQUEST_TIMED_OUT => QueueError::not_leader(),
                _ => error,
            };
            Box::pin(self.open(&partition, &view))
                .await
                .map_err(retriable)?;
            partition.load(&view)?;
        }

        Ok((view, partition))
    }

    /// Acquires records from a partition that `fetch` returned, and parks or defers the partition.
    /// Unless `is_hurried`, a partition whose scan is incomplete is returned by `fetch` again.
    ///
    /// # Errors
    /// Fails if this broker is not the leader, the group has no subscription, or the log cannot be
    /// read. The caller must then defer the partition.
    pub async fn acquire(
        &self,
        session: &ShareSession,
        fetch: &mut PendingFetch,
        id: PartitionId,
        lock_holder: &str,
        limits: FetchLimits,
        is_hurried: bool,
    ) -> Result<Option<AcquiredBatches>, QueueError> {
        let (view, partition) = self.load(&session.group, id).await?;
        if self.is_isolated_from(session, id) {
            fetch.hold_back(id);
            return Ok(None);
        }

        session.state.lock().joined.insert(id);
        let (group, mut fetcher) = (&session.group, fetcher(session, lock_holder));
        let outcome = loop {
            let outcome = partition
                .acquire(group, fetcher, &session.mailbox, limits)
                .await;
            fetcher.is_isolated = matches!(outcome, Ok(AcquireOutcome::NeedsIsolation))
                && Box::pin(self.isolate(session, fetcher, &view, id)).await
                && !fetch.has_records;
            if !fetcher.is_isolated {
                break outcome;
            }
        };
        if !matches!(&outcome, Ok(AcquireOutcome::Acquired(it)) if it.is_last_delivery)
            && let Some(isolation) = &mut session.state.lock().isolation
            && isolation.stage == Stage::Acquiring
        {
            isolation.stage = Stage::Waiting;
        }
        // Another connection may have ended the session in the meantime.
        if session.has_ended() {
            self.leave(session, id);
        }

        match outcome? {
            AcquireOutcome::Acquired(it)
                if !self.confirm(session, &view, id, it.is_last_delivery) =>
            {
                self.cancel(session, fetcher.holder, id, &it.ranges);
                fetch.hold_back(id);
            }
            AcquireOutcome::NeedsIsolation => {
                partition.wake_waiter(group);
                fetch.hold_back(id);
            }
            AcquireOutcome::Acquired(acquired) => {
                fetch.has_records = true;
                fetch.defer(id);
                let bytes: usize = acquired.slices.iter().map(|slice| slice.len()).sum();
                partition
                    .replica
                    .traffic()
                    .fetched(bytes as u64, acquired.records().unsigned_abs());
                return Ok(Some(acquired));
            }
            AcquireOutcome::Parked => {}
            AcquireOutcome::AtLimit => fetch.defer(id),
            AcquireOutcome::Again if is_hurried => fetch.defer(id),
            AcquireOutcome::Again => {
                tokio::task::yield_now().await;
                session.mailbox.push(id);
            }
        }
        Ok(None)
    }

    /// Records an acquisition in its session. Returns whether the records may still be sent.
    fn confirm(
        &self,
        session: &ShareSession,
        view: &GroupView,
        id: PartitionId,
        is_last_delivery: bool,
    ) -> bool {
        let reserved_by = self.reservations.add_acquisition(session, id);
        let mut state = session.state.lock();
        if is_last_delivery {
            state.isolation = Some(Isolation {
                partition: id,
                until: isolation_deadline(view),
                stage: Stage::Delivered,
            });
        }
        !state.is_closed && !reserved_by.is_some_and(|it| self.yields_to(it, is_last_delivery))
    }

    /// Undoes an acquisition whose records are not sent.
    fn cancel(
        &self,
        session: &ShareSession,
        holder: MemberId,
        id: PartitionId,
        ranges: &[AcquiredRange],
    ) {
        if let Some(partition) = self.loaded(id) {
            partition.with_group(&session.group, |it| {
                it.group.delivery.cancel(holder, ranges, it.now)
            });
            partition.wake_waiter(&session.group);
        }
    }
}
