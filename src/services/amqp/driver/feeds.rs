//! Where the messages of a consumer without locks come from.

use super::common::Response;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::ClientError;
use tokio::time::Instant;

use super::common::Common;
use super::polls::{Found, Polls};
use crate::fault::Result;
use crate::kafka::{Fetched, Reading, Topic};
use crate::protocol::{Kind, LinkId};

/// How often a browser at the end of its queue looks for more.
const BROWSE_INTERVAL: Duration = Duration::from_secs(1);
/// The fewest records that a browser asks for, since its selector may match few.
const BROWSE_RECORDS_MIN: u32 = 100;

pub(super) enum Feed {
    Topic(Subscriber),
    Queue(Browser),
    Temporary(String, Kind),
    /// The consumer has a copy of a temporary queue.
    Snapshot,
}

pub(super) struct Subscriber {
    topic: Arc<Topic>,
    polls: Polls,
    /// The next offset of each partition. A new partition is read from its start.
    offsets: BTreeMap<i32, i64>,
    /// Each fetch starts with another partition, so that none waits behind a backlog.
    turn: usize,
}

pub(super) struct Browser {
    reading: Arc<Reading>,
    offsets: BTreeMap<i32, i64>,
    partition: i32,
    is_reading: bool,
    /// When it reached the end of the last partition.
    finished: Option<Instant>,
}

impl Feed {
    pub(super) fn topic(topic: Arc<Topic>, offsets: BTreeMap<i32, i64>) -> Self {
        Self::Topic(Subscriber {
            polls: Polls::new(Arc::clone(&topic)),
            topic,
            offsets,
            turn: 0,
        })
    }

    pub(super) const fn queue(reading: Arc<Reading>) -> Self {
        Self::Queue(Browser {
            reading,
            offsets: BTreeMap::new(),
            partition: 0,
            is_reading: false,
            finished: None,
        })
    }

    /// Returns the address of the temporary queue whose messages the consumer takes.
    pub(super) fn shared_queue(&self) -> Option<&str> {
        match self {
            Self::Temporary(address, Kind::Queue) => Some(address),
            _ => None,
        }
    }

    pub(super) const fn is_browser(&self) -> bool {
        matches!(self, Self::Queue(_) | Self::Snapshot)
    }

    pub(super) fn note_flow(&mut self, is_draining: bool) {
        match self {
            Self::Topic(subscriber) => subscriber.polls.note_flow(is_draining),
            Self::Queue(browser) => browser.finished = None,
            Self::Temporary(..) | Self::Snapshot => {}
        }
    }

    pub(super) fn end(&mut self, id: LinkId, common: &mut Common) {
        match self {
            Self::Topic(subscriber) => subscriber.polls.cancel(),
            Self::Temporary(address, _) => common
                .temporaries
                .get_mut(address)
                .into_iter()
                .for_each(|it| _ = it.consumers.remove(&id)),
            Self::Queue(_) | Self::Snapshot => {}
        }
    }

    /// Asks for more messages. Returns whether a drain is over.
    pub(super) fn read(&mut self, id: LinkId, credit: u32, common: &mut Common) -> bool {
        match self {
            Self::Topic(subscriber) => subscriber.fetch(id, common),
            Self::Queue(browser) => browser.browse(id, credit, common),
            Self::Temporary(..) | Self::Snapshot => true,
        }
    }
}

impl Subscriber {
    /// Returns the records of a response, and advances past them.
    pub(super) fn advance(
        &mut self,
        leader: i32,
        fetched: Result<Option<Vec<Fetched>>, ClientError>,
    ) -> Result<Vec<Fetched>> {
        let found = fetched.as_ref().map(|it| {
            if it.as_ref().is_some_and(Vec::is_empty) {
                Found::Nothing
            } else {
                Found::More
            }
        });
        self.polls.finish(leader, found)?;
        let fetched = fetched.ok().flatten().unwrap_or_default();
        self.offsets
            .extend(fetched.iter().map(|it| (it.partition, it.next_offset)));
        Ok(fetched)
    }

    fn fetch(&mut self, id: LinkId, common: &mut Common) -> bool {
        let now = Instant::now();
        if !common.protocol.is_draining(id) {
            self.polls.note_flow(false);
        }
        for (leader, partitions) in self.polls.askable(now) {
            let mut offsets: Vec<_> = partitions
                .iter()
                .map(|it| (*it, self.offsets.get(it).copied().unwrap_or(0)))
                .collect();
            offsets.rotate_left(self.turn % partitions.len());
            let (caller, poll) = (
                Arc::clone(&common.caller),
                self.polls.begin(leader, &partitions, true),
            );
            caller.keep_fresh(&self.topic);
            common.request(id, async move {
                Response::Fetched(leader, caller.fetch(poll, offsets).await)
            });
        }
        self.turn += 1;
        self.polls
            .next_time(now)
            .into_iter()
            .for_each(|at| common.mark_at(id, at));
        self.polls.finish_drain(now)
    }
}

impl Browser {
    pub(super) fn advance(&mut self, next_offset: i64, is_last: bool) {
        self.offsets.insert(self.partition, next_offset);
        (self.is_reading, self.partition) = (false, self.partition + i32::from(is_last));
        if self.partition.unsigned_abs() as usize
            >= self.reading.topic.route().metadata.partitions.len()
        {
            (self.partition, self.finished) = (0, Some(Instant::now()));
        }
    }

    fn browse(&mut self, id: LinkId, credit: u32, common: &mut Common) -> bool {
        if let Some(next) = self
            .finished
            .map(|it| it + BROWSE_INTERVAL)
            .filter(|it| *it > Instant::now())
        {
            common.mark_at(id, next);
            return true;
        }
        if !std::mem::replace(&mut self.is_reading, true) {
            let (caller, reading) = (Arc::clone(&common.caller), Arc::clone(&self.reading));
            let from = (
                self.partition,
                self.offsets.get(&self.partition).copied().unwrap_or(0),
            );
            let max_records = credit
                .max(BROWSE_RECORDS_MIN)
                .try_into()
                .unwrap_or(i32::MAX);
            common.request(id, async move {
                Response::Browsed(caller.browse(&reading, from, max_records).await)
            });
        }
        false
    }
}
