//! Frame headers, and the bytes that wait to be sent.

use super::event::Outcome;
use crate::codec::{Field, descriptor};
use crate::fault::{Fault, Result, condition};

pub(super) const FRAME_BYTES_MAX: usize = 128 << 10;
/// The limit before the connection is open.
const HANDSHAKE_FRAME_BYTES_MAX: usize = 8 << 10;
/// The size that every peer accepts.
pub(super) const FRAME_BYTES_MIN: usize = 512;
const HEADER_BYTES: usize = 8;

/// Returns a frame's size, the start of its body, and its channel.
pub(super) fn parse_header(header: [u8; 8], stage: Stage) -> Result<(usize, usize, u16)> {
    let [a, b, c, d, words, kind, high, low] = header;
    let (size, body_start) = (
        u32::from_be_bytes([a, b, c, d]) as usize,
        4 * usize::from(words),
    );
    let most = match stage {
        Stage::Frames => FRAME_BYTES_MAX,
        _ => HANDSHAKE_FRAME_BYTES_MAX,
    };
    let is_sasl = matches!(stage, Stage::SaslInit | Stage::SaslResponse);
    let why = if size > most {
        format!("A frame has {size} bytes, and the limit is {most}.")
    } else if !(HEADER_BYTES..=size).contains(&body_start) || kind != u8::from(is_sasl) {
        "A frame header is malformed.".to_owned()
    } else {
        return Ok((size, body_start, u16::from_be_bytes([high, low])));
    };
    Err(Fault::new(condition::FRAMING_ERROR, why))
}

/// Consecutive deliveries that are accepted with one frame.
#[derive(Clone, Copy, Debug)]
struct AcceptedRange {
    channel: u16,
    first: u32,
    last: u32,
}

#[derive(Debug)]
pub(super) struct Output {
    bytes: Vec<u8>,
    sent: usize,
    accepted: Option<AcceptedRange>,
    /// The largest frame that the peer accepts.
    pub(super) frame_bytes: usize,
}

impl Default for Output {
    fn default() -> Self {
        Self {
            bytes: Vec::new(),
            sent: 0,
            accepted: None,
            frame_bytes: FRAME_BYTES_MIN,
        }
    }
}

impl Output {
    pub(super) const fn len(&self) -> usize {
        self.bytes.len() - self.sent
    }

    pub(super) fn unsent(&mut self) -> &[u8] {
        self.flush_accepted();
        &self.bytes[self.sent..]
    }

    pub(super) fn consume(&mut self, bytes: usize) {
        self.sent += bytes;
        // What is moved is at most what was sent.
        if self.sent >= self.len() {
            self.bytes = self.bytes[self.sent..].to_vec();
            self.sent = 0;
        }
    }

    pub(super) fn protocol_header(&mut self, header: &[u8]) {
        self.bytes.extend(header);
    }

    pub(super) fn empty_frame(&mut self) {
        self.bytes.extend([0, 0, 0, 8, 2, 0, 0, 0]);
    }

    pub(super) fn frame(&mut self, channel: u16, code: u64, fields: &[Field<'_>]) {
        self.frame_with(channel, code, fields, &[]);
    }

    pub(super) fn frame_with(
        &mut self,
        channel: u16,
        code: u64,
        fields: &[Field<'_>],
        payload: &[u8],
    ) {
        self.flush_accepted();
        let (start, is_sasl) = (self.bytes.len(), code >= descriptor::SASL_MECHANISMS);
        self.bytes.reserve(payload.len() + 64);
        self.bytes.extend([0, 0, 0, 0, 2, u8::from(is_sasl)]);
        self.bytes.extend(channel.to_be_bytes());
        Field::Described(code, fields).write(&mut self.bytes);
        self.bytes.extend(payload);
        let size = u32::try_from(self.bytes.len() - start).expect("frames are limited");
        self.bytes[start..start + 4].copy_from_slice(&size.to_be_bytes());
    }

    /// Settles deliveries. `is_receiver` is the port's role on their links.
    pub(super) fn disposition(
        &mut self,
        channel: u16,
        is_receiver: bool,
        [first, last]: [u32; 2],
        state: Field<'_>,
    ) {
        let fields = [
            Field::Bool(is_receiver),
            Field::Uint(first),
            Field::Uint(last),
            Field::Bool(true),
            state,
        ];
        self.frame(channel, descriptor::DISPOSITION, &fields);
    }

    pub(super) fn accept(&mut self, channel: u16, delivery: u32) {
        match &mut self.accepted {
            Some(range)
                if range.channel == channel && range.last.checked_add(1) == Some(delivery) =>
            {
                range.last = delivery;
            }
            _ => {
                self.flush_accepted();
                self.accepted = Some(AcceptedRange {
                    channel,
                    first: delivery,
                    last: delivery,
                });
            }
        }
    }

    fn flush_accepted(&mut self) {
        if let Some(it) = self.accepted.take() {
            self.disposition(
                it.channel,
                true,
                [it.first, it.last],
                Outcome::Accepted.field(),
            );
        }
    }

    /// Encodes an error field that fits the peer's frames.
    pub(super) fn error(&self, fault: Option<&Fault>, info: &[Field<'_>]) -> Vec<u8> {
        let Some(fault) = fault else {
            return Field::Null.to_vec();
        };
        let (text, most) = (&fault.description, self.frame_bytes.min(2048) - 200);
        let fields = [
            Field::Symbol(fault.condition),
            Field::Str(&text[..text.floor_char_boundary(most)]),
            if info.is_empty() {
                Field::Null
            } else {
                Field::Map(info)
            },
        ];
        Field::Described(descriptor::ERROR, &fields).to_vec()
    }
}

/// What the connection reads next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    FirstHeader,
    SaslInit,
    SaslResponse,
    AmqpHeader,
    Open,
    Frames,
    /// Nothing more is read or written.
    Closed,
}
