//! The header that holds what a record's value and text headers lose of a message.
//!
//! | Bytes | Contents |
//! |---|---|
//! | 1 | The version, 1 |
//! | 4 | The CRC-32C of the value and the preceding headers |
//! | 8 | A hash of the sender's container id |
//! | 4 + n | The header, message annotations, properties and application properties |
//! | 4 + n | The start of the body, up to the value |
//! | The rest | The footer |

use bytes::{Buf, BufMut};
use crc_fast::{CrcAlgorithm, Digest};
use ottla_protocol::extension::DEAD_LETTER_HEADER_PREFIX;
use ottla_protocol::record::{Header, Record};

use super::Message;
use crate::codec::Value;

pub(super) const HEADER: &str = ottla_protocol::extension::AMQP_HEADER;
const VERSION: u8 = 1;

pub(super) struct Envelope<'a> {
    pub(super) origin: u64,
    pub(super) message: Message<'a>,
    pub(super) body_prefix: &'a [u8],
    pub(super) footer: &'a [u8],
    /// The headers that were added after the message was stored.
    pub(super) added: &'a [Header],
}

pub(super) fn is_ottla_header(header: &Header) -> bool {
    header.key.starts_with(b"ottla-")
}

/// Returns the encoding of a section, which is empty if the message lacks it.
pub(super) fn section(value: Value<'_>) -> &[u8] {
    value.descriptor.map_or(&[], |_| value.raw)
}

fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// Dead letters and redrives replace the broker's headers, so those are left out.
fn checksum(value: &[u8], headers: &[Header]) -> u32 {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    digest.update(value);
    let mut text = Vec::with_capacity(256);
    for header in headers {
        if !is_ottla_header(header) && !header.key.starts_with(DEAD_LETTER_HEADER_PREFIX.as_bytes())
        {
            for bytes in [&header.key[..], header.value.as_deref().unwrap_or_default()] {
                text.put_u32(length(bytes.len()));
                text.put_slice(bytes);
            }
        }
    }
    digest.update(&text);
    u32::try_from(digest.finalize()).expect("the CRC has 32 bits")
}

impl<'a> Envelope<'a> {
    pub(super) fn encode(
        message: &Message<'_>,
        body_prefix: &[u8],
        origin: u64,
        value: &[u8],
        headers: &[Header],
    ) -> Vec<u8> {
        let sections = [
            message.header,
            message.annotations,
            message.properties,
            message.application,
        ]
        .map(section);
        let bytes = sections.iter().map(|it| it.len()).sum();
        let mut out = Vec::with_capacity(bytes + 32);
        out.put_u8(VERSION);
        out.put_u32(checksum(value, headers));
        out.put_u64(origin);
        out.put_u32(length(bytes));
        sections.iter().for_each(|it| out.put_slice(it));
        out.put_u32(length(body_prefix.len()));
        out.put_slice(body_prefix);
        out.put_slice(section(message.footer));
        out
    }

    /// Returns `None` if the record has no envelope, or one that was written for other contents.
    pub(super) fn of(record: &'a Record) -> Option<Self> {
        let at = record
            .headers
            .iter()
            .rposition(|it| it.key == HEADER.as_bytes())?;
        let mut rest = record.headers[at].value.as_deref()?;
        let expected = (
            VERSION,
            checksum(record.value.as_deref()?, &record.headers[..at]),
        );
        if (rest.try_get_u8().ok()?, rest.try_get_u32().ok()?) != expected {
            return None;
        }
        let origin = rest.try_get_u64().ok()?;
        let mut part = || {
            let bytes = rest.try_get_u32().ok()? as usize;
            rest.split_off(..bytes)
        };
        let (sections, body_prefix) = (part()?, part()?);
        Some(Self {
            origin,
            message: Message::parse(sections).ok()?,
            body_prefix,
            footer: rest,
            added: &record.headers[at + 1..],
        })
    }
}
