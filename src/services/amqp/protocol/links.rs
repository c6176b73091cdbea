//! Begins and ends sessions and links, and follows their flow state.

use super::state::closed_link;
use std::collections::VecDeque;

use super::event::{Event, LinkId, Outcome};
use super::incoming::MESSAGE_BYTES_MAX;
use super::state::{Link, Outgoing, PendingAttach, Session, WINDOW};
use super::terminus::Attach;
use super::{Awaiting, Protocol};
use crate::codec::{Field, Value, descriptor};
use crate::fault::{Fault, Result};

pub(super) const CHANNEL_MAX: u16 = 9_999;
const HANDLE_MAX: u32 = 9_999;
/// The most links of one connection, including those whose detach the peer has not answered.
const LINKS_MAX: usize = 10_000;
const SETTLED_MODE: u32 = 1;

impl Protocol {
    pub(super) fn session(&mut self, channel: u16) -> Result<&mut Session> {
        let session = self.sessions.get_mut(&channel);
        session.ok_or_else(|| Fault::illegal("A frame names a channel without a session."))
    }

    pub(super) fn link_id(&mut self, channel: u16, handle: Value<'_>) -> Result<LinkId> {
        let id = self.session(channel)?.handles.get(&handle.required_uint()?);
        let unattached = || {
            Fault::new(
                "amqp:session:unattached-handle",
                "A frame names a handle without a link.",
            )
        };
        id.copied().ok_or_else(unattached)
    }

    pub(super) fn read_begin(&mut self, channel: u16, frame: Value<'_>) -> Result<()> {
        let [remote_channel, next_outgoing, window] = frame.fields();
        if channel > CHANNEL_MAX {
            return Err(Fault::limit(format!(
                "The highest channel is {CHANNEL_MAX}."
            )));
        }
        if self.sessions.contains_key(&channel) || !remote_channel.is_null() {
            return Err(Fault::illegal("A session is begun twice."));
        }
        let session = Session {
            next_incoming: next_outgoing.required_uint()?,
            peer_window: window.required_uint()?,
            ..Session::default()
        };
        self.sessions.insert(channel, session);
        let fields = [
            Field::Ushort(channel),
            Field::Uint(0),
            Field::Uint(WINDOW),
            Field::Uint(WINDOW),
            Field::Uint(HANDLE_MAX),
        ];
        self.output.frame(channel, descriptor::BEGIN, &fields);
        Ok(())
    }

    pub(super) fn read_end(&mut self, channel: u16, frame: Value<'_>) -> Result<()> {
        let mut links: Vec<_> = self.session(channel)?.handles.values().copied().collect();
        links.retain(|it| self.links.contains_key(it));
        self.await_detach(Awaiting::End(channel), links, frame.fields::<1>()[0]);
        Ok(())
    }

    pub(super) fn end_session(&mut self, channel: u16) {
        let handles = self
            .session(channel)
            .map(|it| std::mem::take(&mut it.handles));
        for id in handles.unwrap_or_default().into_values() {
            self.remove_link(id);
            self.handle_count -= 1;
        }
        self.sessions.remove(&channel);
        self.output.frame(channel, descriptor::END, &[]);
    }

    pub(super) fn read_attach(&mut self, channel: u16, frame: Value<'_>) -> Result<()> {
        let [
            _,
            handle,
            role,
            mode,
            _,
            source,
            _,
            _,
            _,
            count,
            message_bytes,
        ] = frame.fields();
        let (id, handle, is_sending) = (self.next_link, handle.required_uint()?, role.flag()?);
        if handle > HANDLE_MAX || self.handle_count >= LINKS_MAX {
            return Err(Fault::limit(format!(
                "A connection may have {LINKS_MAX} links."
            )));
        }
        if self.session(channel)?.handles.insert(handle, id).is_some() {
            return Err(Fault::new(
                "amqp:session:handle-in-use",
                "A handle is attached twice.",
            ));
        }
        (self.next_link, self.handle_count) = (id + 1, self.handle_count + 1);
        let message_bytes = message_bytes.long()?.filter(|it| *it > 0);
        let link = Link {
            channel,
            handle,
            is_sending,
            delivery_count: count.uint()?.filter(|_| !is_sending).unwrap_or(0),
            is_presettled: mode.uint()? == Some(SETTLED_MODE),
            default_outcome: Outcome::parse(source.fields::<9>()[8])?.0,
            message_bytes_max: message_bytes
                .and_then(|it| it.try_into().ok())
                .unwrap_or(usize::MAX),
            ..Link::default()
        };
        let frame_copy = frame.raw.to_vec();
        self.awaiting = Some(Awaiting::Attach(Box::new(PendingAttach {
            id,
            link,
            frame: frame_copy,
        })));
        match Attach::parse(frame, is_sending) {
            Ok(attach) => self.events.push_back(Event::Attach(id, Box::new(attach))),
            Err(fault) => self.refuse_link(&fault),
        }
        Ok(())
    }

    /// Answers [`Event::Attach`]. `address` replaces that of a dynamic or missing terminus. Returns
    /// whether the connection is still open.
    pub(crate) fn accept_link(&mut self, address: Option<&str>) -> bool {
        let Some(id) = self.send_attach(true, address) else {
            return false;
        };
        self.restore_credit(id);
        true
    }

    /// Answers [`Event::Attach`].
    pub(crate) fn refuse_link(&mut self, fault: &Fault) {
        if let Some(id) = self.send_attach(false, None) {
            self.detach(id, true, Some(fault));
        }
    }

    fn send_attach(&mut self, is_accepted: bool, address: Option<&str>) -> Option<LinkId> {
        let Some(Awaiting::Attach(pending)) = self
            .awaiting
            .take_if(|it| matches!(it, Awaiting::Attach(_)))
        else {
            return None;
        };
        let PendingAttach { id, link, frame } = *pending;
        let frame = Value::take(&mut &frame[..]).expect("the frame was checked");
        let [name, _, _, send_mode, receive_mode, source, target] = frame.fields();
        let (own, code) = match link.is_sending {
            true => (source, descriptor::SOURCE),
            false => (target, descriptor::TARGET),
        };
        let mut fields = own.fields::<11>().map(|it| match it.is_null() {
            true => Field::Null,
            false => Field::Raw(it.raw),
        });
        let own = match address {
            _ if !is_accepted => Field::Null,
            None if !own.is_null() => Field::Raw(own.raw),
            _ => {
                fields[0] = address.map_or(Field::Null, Field::Str);
                Field::Described(code, &fields)
            }
        };
        let (source, target) = match link.is_sending {
            true => (own, Field::Raw(target.raw)),
            false => (Field::Raw(source.raw), own),
        };
        let fields = [
            Field::Raw(name.raw),
            Field::Uint(link.handle),
            Field::Bool(!link.is_sending),
            Field::Raw(send_mode.raw),
            // The port settles what it receives at once.
            if link.is_sending {
                Field::Raw(receive_mode.raw)
            } else {
                Field::Ubyte(0)
            },
            source,
            target,
            Field::Null,
            Field::Null,
            if link.is_sending {
                Field::Uint(0)
            } else {
                Field::Null
            },
            Field::Ulong(if link.is_sending {
                0
            } else {
                MESSAGE_BYTES_MAX as u64
            }),
            if link.is_sending {
                Field::Symbols(&["SHARED-SUBS"])
            } else {
                Field::Symbols(&["DELAYED_DELIVERY"])
            },
        ];
        self.output.frame(link.channel, descriptor::ATTACH, &fields);
        self.links.insert(id, link);
        Some(id)
    }

    pub(super) fn read_detach(&mut self, channel: u16, frame: Value<'_>) -> Result<()> {
        let [handle, closed, error] = frame.fields();
        let (link, is_closed) = (self.link_id(channel, handle)?, closed.flag()?);
        match self.links.contains_key(&link) {
            true => self.await_detach(Awaiting::Detach { link, is_closed }, vec![link], error),
            false => self.free_handle(channel, handle.required_uint()?),
        }
        Ok(())
    }

    /// Closes a link with an error.
    pub(crate) fn fail_link(&mut self, id: LinkId, fault: &Fault) {
        let is_answer = matches!(self.awaiting, Some(Awaiting::Detach { link, .. }) if link == id);
        if let Some((channel, handle)) = self.detach(id, true, Some(fault)).filter(|_| is_answer) {
            self.free_handle(channel, handle);
        }
    }

    /// Returns the channel and the handle, unless the link was already detached.
    pub(super) fn detach(
        &mut self,
        id: LinkId,
        is_closed: bool,
        fault: Option<&Fault>,
    ) -> Option<(u16, u32)> {
        let link = self.remove_link(id)?;
        let error = self.output.error(fault, &[]);
        let fields = [
            Field::Uint(link.handle),
            Field::Bool(is_closed || fault.is_some()),
            Field::Raw(&error),
        ];
        self.output.frame(link.channel, descriptor::DETACH, &fields);
        Some((link.channel, link.handle))
    }

    pub(super) fn free_handle(&mut self, channel: u16, handle: u32) {
        let Some(session) = self.sessions.get_mut(&channel) else {
            return;
        };
        for delivery in session.orphans.remove(&handle).unwrap_or_default() {
            session.unsettled.remove(&delivery);
        }
        self.handle_count -= usize::from(session.handles.remove(&handle).is_some());
    }

    fn remove_link(&mut self, id: LinkId) -> Option<Link> {
        let transaction = self.take_partial(id).and_then(|it| it.transaction);
        self.doom(transaction, &closed_link());
        let mut link = self.links.remove(&id)?;
        let session = self.sessions.get_mut(&link.channel)?;
        session.starved.remove(&id);
        session
            .orphans
            .insert(link.handle, std::mem::take(&mut link.unsettled));
        if link.is_sending && link.waiting > 0 {
            let bytes = |it: &VecDeque<Outgoing>| it.iter().map(|it| it.rest.len()).sum::<usize>();
            self.blocked_bytes -= bytes(&session.blocked);
            session.blocked.retain(|it| it.link != id);
            self.blocked_bytes += bytes(&session.blocked);
        }
        Some(link)
    }

    pub(super) fn read_flow(&mut self, channel: u16, frame: Value<'_>) -> Result<()> {
        let [
            next_incoming,
            window,
            _,
            _,
            handle,
            count,
            credit,
            _,
            drain,
            echo,
            properties,
        ] = frame.fields();
        let session = self.session(channel)?;
        let in_flight = session
            .next_outgoing
            .wrapping_sub(next_incoming.uint()?.unwrap_or(0));
        session.peer_window = window.required_uint()?.saturating_sub(in_flight);
        let id = (!handle.is_null())
            .then(|| self.link_id(channel, handle))
            .transpose()?;
        if let Some(id) = id
            && let Some(link) = self.links.get_mut(&id).filter(|it| it.is_sending)
        {
            if let Some(credit) = credit.uint()? {
                let in_flight = link.delivery_count.wrapping_sub(count.uint()?.unwrap_or(0));
                link.credit = credit.saturating_sub(in_flight);
            }
            link.is_draining = drain.flag()?;
            self.events.push_back(Event::Flow(id));
            if !properties.get("txn-id").is_null() {
                let why =
                    "Messages cannot be acquired in a transaction. Settle them in it instead.";
                self.violate(id, &Fault::unsupported(why));
            }
        }
        self.send_blocked(channel);
        let session = self.session(channel)?;
        if session.peer_window > 0 {
            let starved = std::mem::take(&mut session.starved);
            self.events.extend(starved.into_iter().map(Event::Flow));
        }
        if echo.flag()? {
            self.send_flow(channel, id, false);
        }
        Ok(())
    }

    /// Closes a link whose peer has broken a rule.
    pub(super) fn violate(&mut self, id: LinkId, fault: &Fault) {
        self.fail_link(id, fault);
        self.events.push_back(Event::LinkFailed(id));
    }

    pub(super) fn send_flow(&mut self, channel: u16, link: Option<LinkId>, is_drained: bool) {
        let Some(session) = self.sessions.get_mut(&channel) else {
            return;
        };
        session.used_window = 0;
        let mut fields = [Field::Null; 9];
        fields[..4].copy_from_slice(
            &[session.next_incoming, WINDOW, session.next_outgoing, WINDOW].map(Field::Uint),
        );
        if let Some(link) = link.and_then(|id| self.links.get(&id)) {
            // The peer has not seen the messages that wait for its window.
            let unsent = if link.is_sending { link.waiting } else { 0 };
            let (count, credit) = (
                link.delivery_count.wrapping_sub(unsent),
                link.credit.saturating_add(unsent),
            );
            fields[4..7].copy_from_slice(&[link.handle, count, credit].map(Field::Uint));
            fields[8] = Field::Bool(is_drained || link.is_draining);
        }
        self.output.frame(channel, descriptor::FLOW, &fields);
    }
}
