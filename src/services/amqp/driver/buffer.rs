//! Messages that wait in memory, for a subscriber, for a browser or in a temporary queue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_protocol::record::Record;

use crate::memory::Charge;
use crate::message::{Position, Stored, record_bytes};
use crate::protocol::{Kind, LinkId};
use crate::service::TemporaryEntry;

#[derive(Clone)]
pub(super) struct Item {
    /// The subscribers of a temporary topic share it.
    pub(super) stored: Arc<(Record, Charge)>,
    pub(super) position: Position,
}

#[derive(Clone, Default)]
pub(super) struct Buffer {
    /// The messages by sequence number.
    pub(super) ready: BTreeMap<u64, Item>,
    /// The messages by the time at which they are due.
    delayed: BTreeMap<(i64, u64), Item>,
    pub(super) delayed_bytes: usize,
    next_number: u64,
    /// Counts the messages that were put back, which selectors must see again.
    pub(super) returns: u64,
}

/// A temporary destination of this connection.
pub(super) struct Temporary {
    pub(super) _entry: TemporaryEntry,
    pub(super) kind: Kind,
    /// The messages of a queue.
    pub(super) buffer: Buffer,
    pub(super) consumers: BTreeSet<LinkId>,
}

impl Item {
    pub(super) fn new(record: Record, charge: Charge, position: Position) -> Self {
        Self {
            stored: Arc::new((record, charge)),
            position,
        }
    }

    pub(super) fn record(&self) -> &Record {
        &self.stored.0
    }
}

impl Buffer {
    pub(super) fn len(&self) -> usize {
        self.ready.len() + self.delayed.len()
    }

    pub(super) fn push(&mut self, item: Item, now_ms: i64) {
        self.next_number += 1;
        match Stored::due(item.record()).filter(|it| *it > now_ms) {
            Some(due) => {
                self.delayed_bytes += record_bytes(item.record());
                self.delayed.insert((due, self.next_number), item)
            }
            None => self.ready.insert(self.next_number, item),
        };
    }

    pub(super) fn put_back(&mut self, number: u64, item: Item) {
        self.returns += 1;
        self.ready.insert(number, item);
    }

    /// Makes the due messages ready, and returns when the next one is due.
    pub(super) fn promote(&mut self, now_ms: i64) -> Option<i64> {
        loop {
            let first = self.delayed.first_entry()?;
            if first.key().0 > now_ms {
                return Some(first.key().0);
            }
            let item = first.remove();
            self.delayed_bytes -= record_bytes(item.record());
            self.push(item, now_ms);
        }
    }
}
