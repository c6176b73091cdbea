//! One connection with its sessions and links. Pure: the caller moves the bytes and keeps the time.
//!
//! [`Protocol::next_event`] reads no further frame while an event awaits its answer. The port never
//! begins a session or attaches a link, so it uses the peer's channel and handle numbers.

mod event;
mod frames;
mod handshake;
mod incoming;
mod links;
mod outgoing;
mod state;
mod terminus;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::{Buf, Bytes, BytesMut};
pub(crate) use event::{
    Event, LinkId, Outcome, Receipt, SaslCode, Settlement, Transfer, transaction_number,
};
use frames::{FRAME_BYTES_MAX, Output, Stage};
pub(crate) use handshake::IDLE_TIMEOUT_MS;
pub(crate) use incoming::Verdict;
use state::{Link, PendingAttach, Session};
pub(crate) use terminus::{Attach, Kind, Role, Terminus};

use crate::codec::{Field, Value, descriptor};
use crate::fault::{Fault, Result, condition};

/// The event that the caller has yet to answer.
#[derive(Debug)]
enum Awaiting {
    Sasl,
    Open,
    Attach(Box<PendingAttach>),
    Detach { link: LinkId, is_closed: bool },
    End(u16),
    Close,
}

/// The state of one connection.
#[derive(Debug)]
pub(crate) struct Protocol {
    stage: Stage,
    awaiting: Option<Awaiting>,
    input: BytesMut,
    output: Output,
    events: VecDeque<Event>,
    container: String,
    peer_idle_ms: u32,
    sessions: BTreeMap<u16, Session>,
    links: BTreeMap<LinkId, Link>,
    next_link: LinkId,
    handle_count: usize,
    /// The size of the messages that have arrived in part.
    partial_bytes: usize,
    /// Their transactions and links.
    partial_transactions: BTreeSet<(u64, LinkId)>,
    /// The size of the messages that wait for their session's window.
    blocked_bytes: usize,
}

impl Protocol {
    /// `container` is the broker's container id.
    pub(crate) fn new(container: String) -> Self {
        Self {
            stage: Stage::FirstHeader,
            awaiting: None,
            input: BytesMut::new(),
            output: Output::default(),
            events: VecDeque::new(),
            container,
            peer_idle_ms: 0,
            sessions: BTreeMap::new(),
            links: BTreeMap::new(),
            next_link: 0,
            handle_count: 0,
            partial_bytes: 0,
            partial_transactions: BTreeSet::new(),
            blocked_bytes: 0,
        }
    }

    pub(crate) fn receive(&mut self, bytes: &[u8]) {
        if !self.is_closed() {
            self.input.extend_from_slice(bytes);
        }
    }

    /// Returns whether the input may lack a whole frame.
    pub(crate) fn needs_input(&self) -> bool {
        self.input.len() < FRAME_BYTES_MAX
    }

    /// Returns the bytes to send.
    pub(crate) fn output(&mut self) -> &[u8] {
        self.output.unsent()
    }

    pub(crate) fn consume_output(&mut self, bytes: usize) {
        self.output.consume(bytes);
    }

    /// Returns the size of what the peer has yet to read.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.output.len() + self.blocked_bytes
    }

    /// Returns the size of the output.
    pub(crate) const fn unsent_bytes(&self) -> usize {
        self.output.len()
    }

    /// Returns the memory that the peer makes the connection hold, apart from its backlog.
    pub(crate) fn held_bytes(&self) -> usize {
        self.partial_bytes + self.input.len() + 256 * self.sessions.len()
    }

    pub(crate) fn is_open(&self) -> bool {
        self.stage == Stage::Frames
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.stage == Stage::Closed
    }

    pub(crate) const fn awaits_answer(&self) -> bool {
        self.awaiting.is_some()
    }

    /// Returns the silence after which the peer closes the connection, or 0.
    pub(crate) const fn peer_idle_ms(&self) -> u32 {
        self.peer_idle_ms
    }

    pub(crate) fn send_heartbeat(&mut self) {
        if self.is_open() {
            self.output.empty_frame();
        }
    }

    /// Returns the next event. After an error, the caller must [close](Protocol::close).
    pub(crate) fn next_event(&mut self) -> Result<Option<Event>> {
        while self.events.is_empty() && self.awaiting.is_none() && self.read_next()? {}
        if self.input.is_empty() {
            // An idle connection keeps no buffer.
            self.input = BytesMut::new();
        }
        let event = self.events.pop_front();
        if event.is_none() {
            self.events.shrink_to(4);
        }
        Ok(event)
    }

    /// Returns whether the input had a header or a frame.
    fn read_next(&mut self) -> Result<bool> {
        let Some(front) = self.input.first_chunk::<8>().copied() else {
            return Ok(false);
        };
        if matches!(self.stage, Stage::FirstHeader | Stage::AmqpHeader) {
            self.input.advance(front.len());
            return self.read_header(front).map(|()| true);
        }
        let (size, body_start, channel) = frames::parse_header(front, self.stage)?;
        if self.input.len() < size {
            return Ok(false);
        }
        let body = self.input.split_to(size).freeze().split_off(body_start);
        if !body.is_empty() {
            self.read_frame(channel, &body)?;
        }
        Ok(true)
    }

    fn read_frame(&mut self, channel: u16, body: &Bytes) -> Result<()> {
        let mut rest = &body[..];
        let frame = Value::take(&mut rest)?;
        let code = frame.descriptor.filter(|_| frame.is_list());
        match (self.stage, code.unwrap_or_default()) {
            (Stage::SaslInit, descriptor::SASL_INIT) => self.read_sasl_init(frame),
            (Stage::SaslResponse, descriptor::SASL_RESPONSE) => self.read_sasl_response(frame),
            (Stage::Open, descriptor::OPEN) => self.read_open(frame),
            (Stage::Frames, descriptor::BEGIN) => self.read_begin(channel, frame),
            (Stage::Frames, descriptor::ATTACH) => self.read_attach(channel, frame),
            (Stage::Frames, descriptor::FLOW) => self.read_flow(channel, frame),
            (Stage::Frames, descriptor::TRANSFER) => {
                self.read_transfer(channel, frame, body.slice_ref(rest))
            }
            (Stage::Frames, descriptor::DISPOSITION) => self.read_disposition(channel, frame),
            (Stage::Frames, descriptor::DETACH) => self.read_detach(channel, frame),
            (Stage::Frames, descriptor::END) => self.read_end(channel, frame),
            (Stage::Frames, descriptor::CLOSE) => {
                let links = self.links.keys().copied().collect();
                self.await_detach(Awaiting::Close, links, frame.fields::<1>()[0]);
                Ok(())
            }
            _ => Err(Fault::new(
                condition::FRAMING_ERROR,
                "A frame is unknown, or not allowed at this point.",
            )),
        }
    }

    fn await_answer(&mut self, awaiting: Awaiting, event: Event) {
        self.awaiting = Some(awaiting);
        self.events.push_back(event);
    }

    fn await_detach(&mut self, awaiting: Awaiting, links: Vec<LinkId>, error: Value<'_>) {
        let event = Event::Detach {
            links,
            is_closed: matches!(
                awaiting,
                Awaiting::Detach {
                    is_closed: true,
                    ..
                }
            ),
            has_error: !error.is_null(),
        };
        self.await_answer(awaiting, event);
    }

    /// Answers [`Event::Detach`]. Only the detach of a single link can report a fault.
    pub(crate) fn finish_detach(&mut self, fault: Option<&Fault>) {
        match self.awaiting.take() {
            Some(Awaiting::Detach { link, is_closed }) => {
                if let Some((channel, handle)) = self.detach(link, is_closed, fault) {
                    self.free_handle(channel, handle);
                }
            }
            Some(Awaiting::End(channel)) => self.end_session(channel),
            Some(Awaiting::Close) => self.close(None),
            other => self.awaiting = other,
        }
    }

    /// Closes the connection. The caller must still send the output.
    pub(crate) fn close(&mut self, fault: Option<&Fault>) {
        match self.stage {
            Stage::Open => self.refuse_open(fault, &[]),
            Stage::Frames => self.send_close(fault, &[]),
            _ => {}
        }
        self.stop();
    }

    fn send_close(&mut self, fault: Option<&Fault>, info: &[Field<'_>]) {
        let error = self.output.error(fault, info);
        self.output
            .frame(0, descriptor::CLOSE, &[Field::Raw(&error)]);
    }

    fn stop(&mut self) {
        (self.stage, self.awaiting) = (Stage::Closed, None);
        (self.partial_bytes, self.blocked_bytes) = (0, 0);
        self.input = BytesMut::new();
        self.events.clear();
        self.sessions.clear();
        self.links.clear();
    }
}

#[cfg(test)]
mod tests;
