//! A consumer of a share group, which is a queue or a subscription.

mod acquiring;

use super::common::Response;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::value::Text;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::common::Common;
use super::common::Ending;
use super::polls::Polls;
use crate::fault::{Fault, Result};
use crate::kafka::{Acknowledgement, Caller, Claim, Lock, Membership, Reading};
use crate::protocol::{LinkId, Outcome, Settlement};
use crate::service::LinkEntry;

/// How long an acknowledgement is retried. It outlasts a failover.
pub(super) const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(15);

/// The time between acknowledgements for which nothing waits. Each one is a replicated write.
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_millis(10);

/// When a share group is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lifetime {
    /// Only by an admin.
    Queue,
    /// When a consumer closes its link.
    Durable,
    /// With its last consumer.
    Volatile,
}

/// A consumer's place in its group.
pub(super) struct Joined {
    pub(super) reading: Arc<Reading>,
    pub(super) membership: Membership,
    pub(super) lifetime: Lifetime,
    /// Keeps other consumers from a subscription that is not shared.
    pub(super) claim: Option<Claim>,
}

struct Held {
    lock: Lock,
    /// Whether an open transaction has its outcome.
    is_enlisted: bool,
    has_key: bool,
}

/// Acknowledgements that are sent together, and what waits for them.
#[derive(Default)]
struct Batch {
    locks: Vec<(Acknowledgement, Lock)>,
    has_releases: bool,
    /// Whether it finishes a record with a key, for which another consumer may wait.
    has_keys: bool,
    confirmations: Vec<(u32, Outcome)>,
    waiters: Vec<oneshot::Sender<bool>>,
}

pub(super) struct QueueConsumer {
    id: LinkId,
    joined: Joined,
    entry: LinkEntry,
    pub(super) polls: Polls,
    holder: Text,
    /// The holders that each broker knows.
    holders: BTreeSet<(i32, Text)>,
    /// The unsettled messages by tag, and their tags by partition and offset.
    held: BTreeMap<u64, Held>,
    tags: BTreeMap<(i32, i64), u64>,
    next_tag: u64,
    next: Batch,
    /// The batch in flight, without its locks.
    sent: Option<Batch>,
    next_batch_at: Instant,
    delivery_limit: i16,
    renew_at: Option<Instant>,
    needs_renewal: bool,
    /// When a message was last settled, or the first one was sent.
    progressed: Instant,
    /// The leaders whose records were given back for lack of credit. They are asked first.
    favored: VecDeque<i32>,
    /// The leader whose next record has one delivery left.
    last_delivery_at: Option<i32>,
    /// The tag of the last delivery for which the connection's other consumers wait.
    isolated: Option<u64>,
    is_ending: bool,
}

impl Batch {
    fn is_awaited(&self) -> bool {
        self.has_releases
            || self.has_keys
            || !self.confirmations.is_empty()
            || !self.waiters.is_empty()
    }

    fn push(&mut self, how: Acknowledgement, lock: Lock) {
        self.has_releases |= matches!(how, Acknowledgement::Release { .. } | Acknowledgement::Undo);
        self.locks.push((how, lock));
    }
}

impl QueueConsumer {
    pub(super) fn new(id: LinkId, joined: Joined, entry: LinkEntry, caller: &Caller) -> Self {
        Self {
            id,
            entry,
            polls: Polls::new(Arc::clone(&joined.reading.topic)),
            holder: caller.service.random_id().into(),
            holders: BTreeSet::new(),
            held: BTreeMap::new(),
            tags: BTreeMap::new(),
            next_tag: 0,
            next: Batch::default(),
            sent: None,
            next_batch_at: Instant::now(),
            delivery_limit: caller.group_config(&joined.reading.group).delivery_limit,
            renew_at: None,
            needs_renewal: false,
            progressed: Instant::now(),
            favored: VecDeque::new(),
            last_delivery_at: None,
            isolated: None,
            is_ending: false,
            joined,
        }
    }

    pub(super) const fn reading(&self) -> &Arc<Reading> {
        &self.joined.reading
    }

    fn take(&mut self, tag: u64, common: &mut Common) -> Option<Lock> {
        let Held { lock, has_key, .. } = self.held.remove(&tag)?;
        self.next.has_keys |= has_key;
        self.tags.remove(&(lock.partition, lock.offset));
        self.entry.count_outcome();
        common.isolation.note_settled();
        if self.isolated.take_if(|it| *it == tag).is_some() {
            common.isolation.release(self.id);
        }
        Some(lock)
    }

    pub(super) fn settle(&mut self, settlement: Settlement, common: &mut Common) {
        let Some(lock) = self.take(settlement.tag, common) else {
            return;
        };
        self.progressed = Instant::now();
        let how = match &settlement.outcome {
            Outcome::Accepted => Acknowledgement::Accept,
            Outcome::Rejected(reason) => Acknowledgement::Reject(reason.clone()),
            Outcome::Released => Acknowledgement::Undo,
            // A first failure keeps the message's place, as applications expect of a rollback.
            Outcome::Failed => Acknowledgement::Release {
                has_backoff: lock.deliveries > 1,
            },
        };
        if settlement.outcome == Outcome::Failed && lock.deliveries == self.delivery_limit - 1 {
            common.isolation.grant_pass();
        }
        self.next.push(how, lock);
        self.next
            .confirmations
            .extend(settlement.unconfirmed.map(|it| (it, settlement.outcome)));
    }

    /// Keeps a message locked for a transaction, even beyond the link's end.
    pub(super) fn set_enlisted(&mut self, tag: u64, is_enlisted: bool) {
        self.held
            .entry(tag)
            .and_modify(|it| it.is_enlisted = is_enlisted);
        self.progressed = Instant::now();
    }

    pub(super) fn lock(&self, tag: u64) -> Option<Lock> {
        self.held.get(&tag).map(|it| it.lock.clone())
    }

    /// Returns whether the acknowledgements so far were applied. It is canceled if none is pending.
    pub(super) fn acknowledged(&mut self) -> oneshot::Receiver<bool> {
        let (sender, receiver) = oneshot::channel();
        let batch = if self.next.locks.is_empty() {
            self.sent.as_mut()
        } else {
            Some(&mut self.next)
        };
        batch
            .into_iter()
            .zip([sender])
            .for_each(|(batch, sender)| batch.waiters.push(sender));
        receiver
    }

    /// Stops acquiring, and gives back what no transaction has. `is_alone` says whether the
    /// connection had only one unsettled message.
    pub(super) fn end(&mut self, ending: &Ending, is_alone: bool, common: &mut Common) {
        self.is_ending = true;
        self.polls.cancel();
        common.isolation.forget(self.id);
        let tags: Vec<_> = self
            .held
            .iter()
            .filter(|it| !it.1.is_enlisted)
            .map(|it| *it.0)
            .collect();
        for tag in tags {
            self.give_back(tag, ending, is_alone, common);
        }
    }

    fn give_back(&mut self, tag: u64, ending: &Ending, is_alone: bool, common: &mut Common) {
        let Some(lock) = self.take(tag, common) else {
            return;
        };
        let how = match ending {
            Ending::Detached {
                default: Some(Outcome::Accepted),
                ..
            } => Acknowledgement::Accept,
            Ending::Detached {
                default: Some(Outcome::Rejected(why)),
                ..
            } => Acknowledgement::Reject(why.clone()),
            Ending::Detached { .. } => Acknowledgement::Undo,
            // Nothing shows that this message was the cause.
            _ if lock.deliveries >= self.delivery_limit
                && (!is_alone || matches!(ending, Ending::Stopping)) =>
            {
                Acknowledgement::Undo
            }
            _ => Acknowledgement::Release { has_backoff: false },
        };
        self.next.push(how, lock);
    }

    /// Returns whether no request is in flight or due.
    pub(super) fn is_quiet(&self) -> bool {
        self.polls.is_idle() && self.sent.is_none() && self.next.locks.is_empty()
    }

    pub(super) fn holds_messages(&self) -> bool {
        !self.held.is_empty()
    }

    /// Leaves the group, and deletes it if its lifetime is over.
    pub(super) async fn leave(self: Box<Self>, caller: Arc<Caller>, is_closed: bool) -> Result<()> {
        let Self {
            joined:
                Joined {
                    reading,
                    membership,
                    lifetime,
                    claim,
                },
            holders,
            entry,
            ..
        } = *self;
        drop(entry);
        for (broker, holder) in holders {
            caller.close_holder(&reading, broker, holder);
        }
        if lifetime != Lifetime::Queue {
            membership.leave().await;
        }
        let deleted = match lifetime {
            Lifetime::Durable if is_closed => caller.unsubscribe(&reading.group).await,
            // It fails while another broker has consumers. One that is left behind is deleted later.
            Lifetime::Volatile if !caller.is_member(&reading.group, &reading.topic.name) => {
                caller.unsubscribe(&reading.group).await.or(Ok(()))
            }
            _ => Ok(()),
        };
        drop(claim);
        deleted
    }

    pub(super) fn pump(&mut self, common: &mut Common) -> Result<()> {
        let now = Instant::now();
        self.keep_locks(now, common)?;
        self.acknowledge(now, common);
        if !self.is_ending {
            self.acquire(now, common);
        }
        Ok(())
    }

    /// AMQP has no lock timeout, so locks are renewed while the consumer makes progress.
    fn keep_locks(&mut self, now: Instant, common: &mut Common) -> Result<()> {
        let Some(renew_at) = self.renew_at else {
            return Ok(());
        };
        let timeout = common.service().unsettled_timeout;
        if self.held.is_empty() {
            self.renew_at = None;
        } else if now >= self.progressed + timeout {
            let is_alone = common.isolation.held == 1;
            while let Some(&tag) = self.held.keys().next() {
                self.give_back(tag, &Ending::Failed, is_alone, common);
            }
            return Err(Fault::limit(format!(
                "The consumer has settled none of its messages for {} ms (amqp.unsettled_timeout_ms).",
                timeout.as_millis()
            )));
        } else if now >= renew_at {
            self.needs_renewal = true;
            self.schedule_renewal(
                now,
                common.caller.group_config(&self.reading().group).lock_ms,
            );
        }
        if let Some(at) = self.renew_at {
            common.mark_at(self.id, at.min(self.progressed + timeout));
        }
        Ok(())
    }

    fn schedule_renewal(&mut self, now: Instant, lock_ms: i32) {
        self.renew_at = Some(now + Duration::from_millis(lock_ms.unsigned_abs().into()) / 3);
    }

    /// One batch is in flight, and the next collects the outcomes that arrive meanwhile.
    fn acknowledge(&mut self, now: Instant, common: &mut Common) {
        if self.sent.is_some() {
            return;
        }
        let is_urgent = self.next.is_awaited()
            || self.is_ending
            || self.needs_renewal
            || common.protocol.is_draining(self.id);
        if !is_urgent && now < self.next_batch_at && !self.next.locks.is_empty() {
            return common.mark_at(self.id, self.next_batch_at);
        }
        if std::mem::take(&mut self.needs_renewal) {
            self.next.locks.extend(
                self.held
                    .values()
                    .map(|it| (Acknowledgement::Renew, it.lock.clone())),
            );
        }
        if self.next.locks.is_empty() {
            return;
        }
        let locks = std::mem::take(&mut self.sent.insert(std::mem::take(&mut self.next)).locks);
        let (id, caller, reading) = (
            self.id,
            Arc::clone(&common.caller),
            Arc::clone(self.reading()),
        );
        self.next_batch_at = now + ACKNOWLEDGE_INTERVAL;
        let deadline = now + ACKNOWLEDGE_TIMEOUT;
        common.request(id, async move {
            Response::Acknowledged(caller.acknowledge(&reading, locks, deadline).await)
        });
    }

    /// Returns whether the client may be working on messages of groups that others can get as well.
    pub(super) fn holds_groups(&self, caller: &Caller) -> bool {
        !self.is_ending
            && self.held.values().any(|it| it.has_key)
            && caller.group_config(&self.reading().group).rules.is_ordered
    }

    /// Ends the batch in flight.
    pub(super) fn confirm(&mut self, is_applied: bool, common: &mut Common) {
        let batch = self.sent.take().unwrap_or_default();
        for waiter in batch.waiters {
            _ = waiter.send(is_applied);
        }
        for (delivery, outcome) in batch.confirmations {
            common.protocol.confirm(
                self.id,
                delivery,
                if is_applied {
                    &outcome
                } else {
                    &Outcome::Failed
                },
            );
        }
    }
}
