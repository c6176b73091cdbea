//! A consumer that holds no locks: a subscriber, a browser, or that of a temporary destination.

use crate::kafka::{Fetched, Received};
use crate::message::{Position, detached, record_bytes};
use ottla_client::ClientError;
use ottla_protocol::record::Record;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_queue::RecordSelector;
use tokio::time::Instant;

use super::buffer::{Buffer, Item};
use super::common::Common;
use super::feeds::Feed;
use crate::fault::{Fault, Result, condition};
use crate::memory::{Account, Charge};
use crate::message::Stored;
use crate::protocol::{LinkId, Outcome, Settlement};
use crate::selector::Selector;
use crate::service::LinkEntry;

/// No more is read for a consumer whose waiting and unsettled messages have this size.
const BUFFER_BYTES: usize = 32 << 20;
/// A message that fails this often is dropped.
const FAILURES_MAX: u32 = 10;
/// The work of selecting after which other links may run.
const COST_PER_TURN: usize = 100_000;
const COST_PER_MESSAGE: usize = 200;
/// How often a consumer checks whether others have freed memory.
const MEMORY_PAUSE: Duration = Duration::from_millis(200);
/// The memory of an entry for a message.
const ENTRY_BYTES: usize = 96;

struct Sent {
    number: u64,
    item: Item,
    is_enlisted: bool,
}

pub(super) struct BufferedConsumer {
    id: LinkId,
    entry: LinkEntry,
    pub(super) feed: Feed,
    selector: Selector,
    /// Its messages, unless it shares those of a temporary queue.
    own: Buffer,
    memory: Arc<Account>,
    /// What its entries take, besides their messages.
    entries: Charge,
    /// The next message for the selector, and the buffer's count of returns at that time.
    cursor: (u64, u64),
    unsettled: BTreeMap<u64, Sent>,
    next_tag: u64,
    /// When a message was last settled, or the first one was sent.
    progressed: Instant,
}

impl BufferedConsumer {
    pub(super) fn new(
        id: LinkId,
        entry: LinkEntry,
        feed: Feed,
        selector: Selector,
        common: &Common,
    ) -> Self {
        Self {
            id,
            entry,
            feed,
            selector,
            own: Buffer::default(),
            entries: common.caller.memory.charge(0),
            memory: Account::new("A subscriber", BUFFER_BYTES, Some(&common.caller.memory)),
            cursor: (0, 0),
            unsettled: BTreeMap::new(),
            next_tag: 0,
            progressed: Instant::now(),
        }
    }

    fn buffer<'a>(feed: &Feed, own: &'a mut Buffer, common: &'a mut Common) -> &'a mut Buffer {
        let shared = feed
            .shared_queue()
            .and_then(|it| common.temporaries.get_mut(it));
        shared.map_or(own, |it| &mut it.buffer)
    }

    /// Starts with the messages of a temporary queue.
    pub(super) fn copy(&mut self, buffer: &Buffer) -> Result<()> {
        self.memory.check(ENTRY_BYTES * buffer.len())?;
        self.own = buffer.clone();
        self.count_entries();
        Ok(())
    }

    /// Adds a message of a temporary topic.
    pub(super) fn add_shared(&mut self, item: Item, now_ms: i64) -> Result<()> {
        self.memory.check(ENTRY_BYTES)?;
        self.own.push(item, now_ms);
        self.count_entries();
        Ok(())
    }

    fn count_entries(&mut self) {
        self.entries
            .set(ENTRY_BYTES * (self.own.len() + self.unsettled.len()));
    }

    pub(super) fn set_enlisted(&mut self, tag: u64, is_enlisted: bool) {
        self.unsettled
            .entry(tag)
            .and_modify(|it| it.is_enlisted = is_enlisted);
    }

    pub(super) const fn is_selective(&self) -> bool {
        !self.selector.matches_all()
    }

    pub(super) fn holds_messages(&self) -> bool {
        !self.unsettled.is_empty()
    }

    pub(super) fn settle(&mut self, settlement: &Settlement, common: &mut Common) {
        self.apply(settlement.tag, &settlement.outcome, common);
        if let Some(delivery) = settlement.unconfirmed {
            common
                .protocol
                .confirm(self.id, delivery, &settlement.outcome);
        }
    }

    fn apply(&mut self, tag: u64, outcome: &Outcome, common: &mut Common) {
        let Some(Sent {
            number, mut item, ..
        }) = self.unsettled.remove(&tag)
        else {
            return;
        };
        self.entry.count_outcome();
        self.progressed = Instant::now();
        item.position.failures += u32::from(*outcome == Outcome::Failed);
        if matches!(outcome, Outcome::Failed | Outcome::Released)
            && item.position.failures < FAILURES_MAX
        {
            Self::buffer(&self.feed, &mut self.own, common).put_back(number, item);
            let shared = self
                .feed
                .shared_queue()
                .and_then(|it| common.temporaries.get(it));
            for id in shared.map(|it| it.consumers.clone()).unwrap_or_default() {
                common.mark(id);
            }
        }
    }

    /// Stops reading, and gives the messages that no transaction has this outcome.
    pub(super) fn end(&mut self, outcome: &Outcome, common: &mut Common) {
        self.feed.end(self.id, common);
        let tags: Vec<_> = self
            .unsettled
            .iter()
            .filter(|it| !it.1.is_enlisted)
            .map(|it| *it.0)
            .collect();
        for tag in tags {
            self.apply(tag, outcome, common);
        }
    }

    pub(super) fn pump(&mut self, common: &mut Common) -> Result<()> {
        let (id, now, now_ms) = (self.id, Instant::now(), common.service().now_ms());
        if let Some(due) = Self::buffer(&self.feed, &mut self.own, common).promote(now_ms) {
            // The wall clock may be changed meanwhile.
            common.mark_at(
                id,
                now + Duration::from_millis(due.abs_diff(now_ms).min(60_000)),
            );
        }
        let is_caught_up = self.send_ready(now_ms, common)?;
        self.count_entries();
        let is_over = match common.protocol.credit(id) {
            0 => true,
            _ if !is_caught_up => false,
            _ if self.memory.is_full() => self.wait_for_memory(now, common).map(|()| true)?,
            credit => self.feed.read(id, credit, common),
        };
        if is_over {
            common.protocol.finish_drain(id);
        }
        Ok(())
    }

    fn wait_for_memory(&self, now: Instant, common: &mut Common) -> Result<()> {
        common.mark_at(self.id, now + MEMORY_PAUSE);
        if self.own.delayed_bytes >= BUFFER_BYTES {
            let why = format!(
                "A subscriber may hold {BUFFER_BYTES} bytes of delayed messages. Use a durable subscription."
            );
            return Err(Fault::limit(why));
        }
        match self.holds_messages() && now >= self.progressed + common.service().unsettled_timeout {
            true => Err(Fault::limit(
                "The subscriber's memory is full, and it has settled nothing within amqp.unsettled_timeout_ms.",
            )),
            false => Ok(()),
        }
    }

    /// Returns whether no message is left for this consumer.
    fn send_ready(&mut self, now_ms: i64, common: &mut Common) -> Result<bool> {
        let (id, is_shared, mut cost) = (self.id, self.feed.shared_queue().is_some(), 0);
        while common.protocol.credit(id) > 0 && common.wait_for_room(id) {
            if cost >= COST_PER_TURN {
                common.mark(id);
                break;
            }
            let buffer = Self::buffer(&self.feed, &mut self.own, common);
            let from = if self.cursor.1 == buffer.returns {
                self.cursor.0
            } else {
                0
            };
            let Some((&number, item)) = buffer.ready.range(from..).next() else {
                return Ok(true);
            };
            let item = item.clone();
            self.cursor = (number + 1, buffer.returns);
            let selection = self
                .selector
                .select(item.record())
                .map_err(|why| Fault::new(condition::INVALID_FIELD, why))?;
            cost += selection.cost + COST_PER_MESSAGE;
            let stored = Stored::of(item.record());
            let has_expired = stored.expires().is_some_and(|it| it <= now_ms);
            let is_sent = selection.is_match && !has_expired;
            let is_settled = is_sent
                && common
                    .protocol
                    .send(id, self.next_tag, stored.encode(item.position, now_ms))?;
            if is_sent || has_expired || !is_shared {
                Self::buffer(&self.feed, &mut self.own, common)
                    .ready
                    .remove(&number);
            }
            if is_sent {
                self.note_sent(number, item, is_settled);
            }
        }
        Ok(false)
    }

    fn note_sent(&mut self, number: u64, item: Item, is_settled: bool) {
        self.entry.count_message();
        if self.unsettled.is_empty() {
            self.progressed = Instant::now();
        }
        match is_settled || self.feed.is_browser() {
            true => self.entry.count_outcome(),
            false => drop(self.unsettled.insert(
                self.next_tag,
                Sent {
                    number,
                    item,
                    is_enlisted: false,
                },
            )),
        }
        self.next_tag += 1;
    }

    fn add(&mut self, record: Record, position: Position, now_ms: i64) {
        let is_kept_long =
            Stored::due(&record).is_some_and(|it| it > now_ms) || self.is_selective();
        let record = if is_kept_long {
            detached(record)
        } else {
            record
        };
        let charge = self.memory.charge(record_bytes(&record));
        self.own.push(Item::new(record, charge, position), now_ms);
    }

    pub(super) fn add_fetched(
        &mut self,
        leader: i32,
        fetched: Result<Option<Vec<Fetched>>, ClientError>,
        now_ms: i64,
    ) -> Result<()> {
        let Feed::Topic(subscriber) = &mut self.feed else {
            return Ok(());
        };
        for Fetched {
            partition, records, ..
        } in subscriber.advance(leader, fetched)?
        {
            for record in records {
                self.add(
                    record,
                    Position {
                        partition,
                        failures: 0,
                    },
                    now_ms,
                );
            }
        }
        Ok(())
    }

    pub(super) fn add_browsed(&mut self, received: Received, is_last: bool, now_ms: i64) {
        let Feed::Queue(browser) = &mut self.feed else {
            return;
        };
        browser.advance(received.next_offset, is_last);
        for (lock, record) in received.records {
            if let Ok(record) = record {
                let failures = u32::try_from(lock.deliveries - 1).unwrap_or(0);
                self.add(
                    record,
                    Position {
                        partition: lock.partition,
                        failures,
                    },
                    now_ms,
                );
            }
        }
    }
}
