//! Gives a connection a message's last delivery alone, so that a crash has one possible cause.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::protocol::LinkId;

/// How long a last delivery waits for the other messages, and how long they then wait for it.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long it waits for messages of which none is being settled.
const IDLE_PATIENCE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Isolation {
    /// The unsettled messages of the connection's queue consumers.
    pub(super) held: usize,
    /// The link that has or awaits a last delivery, and until when the others wait.
    owner: Option<(LinkId, Instant)>,
    /// The last deliveries that need no isolation, because the client reports their failures.
    passes: usize,
    /// When the wait for the other messages ends at the latest.
    wait_until: Option<Instant>,
    waiting: BTreeSet<LinkId>,
    woken: BTreeSet<LinkId>,
}

impl Isolation {
    /// Returns whether a link must wait for another. If so, it is woken later.
    pub(super) fn blocks(&mut self, link: LinkId) -> bool {
        let blocks = self.owner.is_some_and(|it| it.0 != link);
        self.waiting.extend(blocks.then_some(link));
        blocks
    }

    /// Returns until when the others wait for this link.
    pub(super) fn deadline(&self, link: LinkId) -> Option<Instant> {
        self.owner.filter(|it| it.0 == link).map(|it| it.1)
    }

    /// Returns whether a link that is not blocked may take a last delivery now.
    pub(super) fn admits(&mut self, link: LinkId, now: Instant) -> bool {
        if self.owner.is_none() && self.passes > 0 {
            self.passes -= 1;
            return true;
        }
        self.wait_until.get_or_insert(now + PATIENCE);
        let (_, until) = *self.owner.get_or_insert((link, now + IDLE_PATIENCE));
        self.held == 0 || now >= until
    }

    /// Returns whether the others now wait for the last delivery that a link has sent.
    pub(super) fn note_sent(&mut self, link: LinkId, now: Instant) -> bool {
        let is_alone = self.held == 1 && self.deadline(link).is_some();
        if is_alone {
            (self.owner, self.wait_until) = (Some((link, now + PATIENCE)), None);
        }
        is_alone
    }

    pub(super) fn note_settled(&mut self) {
        self.held -= 1;
        if let Some(((_, until), latest)) = self.owner.as_mut().zip(self.wait_until) {
            *until = latest.min(Instant::now() + IDLE_PATIENCE);
        }
        if self.held == 0 {
            self.woken.extend(self.owner.map(|it| it.0));
        }
    }

    /// Notes that the client has failed a message that has one delivery left.
    pub(super) const fn grant_pass(&mut self) {
        self.passes += 1;
    }

    /// Lets the others continue, if they wait for this link.
    pub(super) fn release(&mut self, link: LinkId) {
        if self.owner.take_if(|it| it.0 == link).is_some() {
            self.wait_until = None;
            self.woken.append(&mut self.waiting);
        }
    }

    pub(super) fn forget(&mut self, link: LinkId) {
        self.waiting.remove(&link);
        self.release(link);
    }

    pub(super) fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    pub(super) fn take_woken(&mut self) -> BTreeSet<LinkId> {
        std::mem::take(&mut self.woken)
    }
}
