//! What the links of one connection share.

use crate::fault::Result;
use ottla_client::ClientError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::stream::FuturesUnordered;
use ottla_net::BoxFuture;
use tokio::time::Instant;

use super::buffer::Temporary;
use super::handshake::Opened;
use super::isolation::Isolation;
use crate::access::stable_hash;
use crate::inbox::Inbox;
use crate::kafka::{Caller, Fetched, Received};
use crate::protocol::{LinkId, Outcome, Protocol};
use crate::service::{ClientEntry, Service};

/// Consumers get no further messages while the peer has this much to read.
const BACKLOG_BYTES_MAX: usize = 4 << 20;

/// Why a link ends.
#[derive(Clone, Debug)]
pub(super) enum Ending {
    /// The peer has detached it in good order.
    Detached {
        is_closed: bool,
        /// The outcome that the peer has chosen for unsettled messages.
        default: Option<Outcome>,
    },
    Failed,
    /// Its connection has ended.
    Lost,
    Stopping,
}

/// The result of a consumer's request. A number is the leader that was asked.
pub(super) enum Response {
    Received(i32, Result<Received, ClientError>),
    /// Whether all locks were still held.
    Acknowledged(bool),
    Fetched(i32, Result<Option<Vec<Fetched>>, ClientError>),
    /// The records, and whether they are their partition's last.
    Browsed(Result<(Received, bool)>),
}

pub(super) struct Common {
    pub(super) protocol: Protocol,
    pub(super) caller: Arc<Caller>,
    pub(super) entry: ClientEntry,
    pub(super) container: String,
    /// The hash of the container id.
    pub(super) origin: u64,
    pub(super) inbox: Inbox,
    pub(super) requests: FuturesUnordered<BoxFuture<'static, (LinkId, Response)>>,
    pub(super) isolation: Isolation,
    /// The temporary destinations that the connection owns, by address.
    pub(super) temporaries: BTreeMap<String, Temporary>,
    /// The links that may have something to do.
    dirty: BTreeSet<LinkId>,
    /// The links that wait for the backlog to shrink.
    stalled: BTreeSet<LinkId>,
    alarms: BTreeMap<LinkId, Instant>,
    alarms_by_time: BTreeSet<(Instant, LinkId)>,
}

impl Common {
    pub(super) fn new(protocol: Protocol, opened: Opened, inbox: Inbox) -> Self {
        Self {
            protocol,
            caller: opened.caller,
            entry: opened.entry,
            origin: stable_hash(&opened.container),
            container: opened.container,
            inbox,
            requests: FuturesUnordered::new(),
            isolation: Isolation::default(),
            temporaries: BTreeMap::new(),
            dirty: BTreeSet::new(),
            stalled: BTreeSet::new(),
            alarms: BTreeMap::new(),
            alarms_by_time: BTreeSet::new(),
        }
    }

    pub(super) fn service(&self) -> &Service {
        &self.caller.service
    }

    /// Makes a request for a consumer.
    pub(super) fn request(
        &self,
        link: LinkId,
        request: impl Future<Output = Response> + Send + 'static,
    ) {
        self.requests
            .push(Box::pin(futures::FutureExt::map(request, move |it| {
                (link, it)
            })));
    }

    /// Makes a link check what it can do.
    pub(super) fn mark(&mut self, link: LinkId) {
        self.dirty.insert(link);
    }

    /// Marks a link at a time, or earlier. It must then ask again.
    pub(super) fn mark_at(&mut self, link: LinkId, at: Instant) {
        if self.alarms.get(&link).is_none_or(|it| at < *it) {
            self.cancel_alarm(link);
            self.alarms.insert(link, at);
            self.alarms_by_time.insert((at, link));
        }
    }

    fn cancel_alarm(&mut self, link: LinkId) {
        if let Some(at) = self.alarms.remove(&link) {
            self.alarms_by_time.remove(&(at, link));
        }
    }

    /// Returns when the next link is due.
    pub(super) fn mark_due_links(&mut self, now: Instant) -> Option<Instant> {
        loop {
            let (at, link) = *self.alarms_by_time.first()?;
            if at > now {
                return Some(at);
            }
            self.cancel_alarm(link);
            self.mark(link);
        }
    }

    pub(super) fn has_dirty_links(&self) -> bool {
        !self.dirty.is_empty() || self.isolation.has_woken()
    }

    pub(super) fn take_dirty_links(&mut self) -> BTreeSet<LinkId> {
        self.dirty.extend(self.isolation.take_woken());
        std::mem::take(&mut self.dirty)
    }

    pub(super) fn forget_link(&mut self, link: LinkId) {
        self.cancel_alarm(link);
        self.stalled.remove(&link);
        self.isolation.forget(link);
    }

    fn has_room(&self) -> bool {
        self.protocol.backlog_bytes() == 0
            || (self.protocol.unsent_bytes() < BACKLOG_BYTES_MAX
                && self.caller.memory.check(0).is_ok())
    }

    /// Returns whether a link may send. If not, it is marked once it may.
    pub(super) fn wait_for_room(&mut self, link: LinkId) -> bool {
        let has_room = self.has_room();
        self.stalled.extend((!has_room).then_some(link));
        has_room && self.protocol.window(link) > 0
    }

    /// Returns whether any link had waited for room.
    pub(super) fn resume_links(&mut self) -> bool {
        let resumes = !self.stalled.is_empty() && self.has_room();
        if resumes {
            self.dirty.append(&mut self.stalled);
        }
        resumes
    }
}
