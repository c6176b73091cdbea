//! Sends messages within the peer's credit and window, and reads their outcomes.

use super::state::Outgoing;
use super::state::closed_link;
use bytes::Buf;

use super::Protocol;
use super::event::{Event, LinkId, Outcome, Settlement};
use crate::codec::{Field, Value, descriptor};
use crate::fault::{Fault, Result, condition};

/// More than a transfer frame needs besides its payload.
const TRANSFER_BYTES: usize = 64;

#[expect(clippy::cast_possible_truncation, reason = "delivery ids wrap")]
const fn on_wire(delivery: u64) -> u32 {
    delivery as u32
}

impl Protocol {
    /// Returns how many messages the peer accepts on a link.
    pub(crate) fn credit(&self, id: LinkId) -> u32 {
        self.links.get(&id).map_or(0, |it| it.credit)
    }

    /// Returns how many frames a link's session accepts. If none, [`Event::Flow`] reports the change.
    pub(crate) fn window(&mut self, id: LinkId) -> u32 {
        let session = self
            .links
            .get(&id)
            .and_then(|it| self.sessions.get_mut(&it.channel));
        session.map_or(0, |session| {
            session
                .starved
                .extend((session.peer_window == 0).then_some(id));
            session.peer_window
        })
    }

    /// Returns the tags of a link's messages that the peer has not received completely.
    pub(crate) fn unsent_tags(&self, id: LinkId) -> Vec<u64> {
        let session = self
            .links
            .get(&id)
            .and_then(|it| self.sessions.get(&it.channel));
        let blocked = session.into_iter().flat_map(|it| &it.blocked);
        blocked
            .filter(|it| it.link == id)
            .map(|it| it.tag)
            .collect()
    }

    /// Returns whether the peer waits for [`Protocol::finish_drain`].
    pub(crate) fn is_draining(&self, id: LinkId) -> bool {
        self.links.get(&id).is_some_and(|it| it.is_draining)
    }

    /// Returns the outcome of the messages that a link leaves unsettled, if the peer has chosen one.
    pub(crate) fn default_outcome(&self, id: LinkId) -> Option<Outcome> {
        self.links.get(&id)?.default_outcome.clone()
    }

    /// Sends a message on a link that has credit. Returns whether it is settled already. Otherwise
    /// [`Event::Settle`] returns the tag.
    pub(crate) fn send(&mut self, id: LinkId, tag: u64, message: Vec<u8>) -> Result<bool> {
        let link = self.links.get_mut(&id).filter(|it| it.credit > 0);
        let link = link.ok_or_else(|| Fault::illegal("The link has no credit."))?;
        if message.len() > link.message_bytes_max {
            let why = format!(
                "The next message has {} bytes, but the link's max-message-size is {}.",
                message.len(),
                link.message_bytes_max
            );
            return Err(Fault::new(condition::MESSAGE_SIZE, why));
        }
        link.delivery_count = link.delivery_count.wrapping_add(1);
        (link.credit, link.waiting) = (link.credit - 1, link.waiting + 1);
        self.blocked_bytes += message.len();
        let (channel, is_presettled) = (link.channel, link.is_presettled);
        self.session(channel)?.blocked.push_back(Outgoing {
            link: id,
            tag,
            delivery: None,
            rest: message.into(),
            has_waited: false,
        });
        self.send_blocked(channel);
        let waiting = self.session(channel)?.blocked.back_mut();
        Ok(waiting.map(|it| it.has_waited = true).is_none() && is_presettled)
    }

    pub(super) fn send_blocked(&mut self, channel: u16) {
        while let Some(session) = self
            .sessions
            .get_mut(&channel)
            .filter(|it| it.peer_window > 0)
            && let Some(message) = session.blocked.front_mut()
            && let Some(link) = self.links.get_mut(&message.link)
        {
            let delivery = *message.delivery.get_or_insert_with(|| {
                let delivery = session.next_delivery;
                session.next_delivery += 1;
                if !link.is_presettled {
                    session
                        .unsettled
                        .insert(delivery, (message.link, message.tag));
                    link.unsettled.insert(delivery);
                }
                delivery
            });
            let size = message
                .rest
                .len()
                .min(self.output.frame_bytes - TRANSFER_BYTES);
            let has_more = size < message.rest.len();
            let fields = [
                Field::Uint(link.handle),
                Field::Uint(on_wire(delivery)),
                Field::Binary(&message.tag.to_be_bytes()),
                Field::Uint(0),
                Field::Bool(link.is_presettled),
                Field::Bool(has_more),
            ];
            self.output.frame_with(
                channel,
                descriptor::TRANSFER,
                &fields,
                &message.rest[..size],
            );
            message.rest.advance(size);
            self.blocked_bytes -= size;
            session.next_outgoing = session.next_outgoing.wrapping_add(1);
            session.peer_window -= 1;
            if !has_more {
                let id = message.link;
                if link.is_presettled && message.has_waited {
                    self.events.push_back(Event::Settle(Settlement {
                        link: id,
                        tag: message.tag,
                        outcome: Outcome::Accepted,
                        transaction: None,
                        unconfirmed: None,
                    }));
                }
                session.blocked.pop_front();
                link.waiting -= 1;
                self.send_owed_flow(id);
            }
        }
    }

    /// Uses up a link's credit, because no more messages are available.
    pub(crate) fn finish_drain(&mut self, id: LinkId) {
        if let Some(link) = self.links.get_mut(&id).filter(|it| it.is_draining) {
            link.delivery_count = link.delivery_count.wrapping_add(link.credit);
            (link.credit, link.is_draining, link.owes_flow) = (0, false, true);
            self.send_owed_flow(id);
        }
    }

    fn send_owed_flow(&mut self, id: LinkId) {
        if let Some(link) = self
            .links
            .get_mut(&id)
            .filter(|it| it.owes_flow && it.waiting == 0)
        {
            link.owes_flow = false;
            let channel = link.channel;
            self.send_flow(channel, Some(id), true);
        }
    }

    pub(super) fn read_disposition(&mut self, channel: u16, frame: Value<'_>) -> Result<()> {
        let [role, first, last, settled, state] = frame.fields();
        let (is_settled, (outcome, transaction)) = (settled.flag()?, Outcome::parse(state)?);
        let first = first.required_uint()?;
        let last = last.uint()?.unwrap_or(first);
        if last.wrapping_sub(first) > i32::MAX.unsigned_abs() {
            return Err(Fault::illegal(
                "A disposition's last delivery precedes its first.",
            ));
        }
        self.session(channel)?;
        let is_final = role.flag()? && (is_settled || outcome.is_some());
        let Some(session) = self.sessions.get_mut(&channel).filter(|_| is_final) else {
            return Ok(());
        };
        let next = session.next_delivery;
        let first_id = next.saturating_sub(on_wire(next).wrapping_sub(first).into());
        let ids = first_id..=first_id + u64::from(last.wrapping_sub(first));
        if u64::from(on_wire(next).wrapping_sub(first)) > next {
            // The port has sent no such delivery.
            return Ok(());
        }
        for (delivery, (id, tag)) in session.unsettled.extract_if(ids, |_, _| true) {
            let Some(link) = self.links.get_mut(&id) else {
                self.events
                    .extend(transaction.map(|it| Event::Doom(it, closed_link())));
                continue;
            };
            link.unsettled.remove(&delivery);
            let outcome = outcome.as_ref().or(link.default_outcome.as_ref());
            self.events.push_back(Event::Settle(Settlement {
                link: id,
                tag,
                outcome: outcome.cloned().unwrap_or(Outcome::Failed),
                transaction,
                unconfirmed: (!is_settled).then_some(on_wire(delivery)),
            }));
        }
        Ok(())
    }

    /// Settles a delivery whose outcome the peer has sent without settling it.
    pub(crate) fn confirm(&mut self, id: LinkId, delivery: u32, outcome: &Outcome) {
        if let Some(link) = self.links.get(&id) {
            self.output
                .disposition(link.channel, false, [delivery; 2], outcome.field());
        }
    }
}
