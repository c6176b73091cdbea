//! The sections of a message, and its form as a Kafka record.

mod envelope;
mod incoming;
mod stored;

pub(crate) use incoming::Incoming;
use std::borrow::Cow;
use std::fmt::Write as _;

use bytes::Bytes;
use ottla_protocol::record::{Header, Record};
pub(crate) use stored::{Position, Stored};

use crate::codec::{Scalar, Value, descriptor};
use crate::fault::{Fault, Result};

/// The fields of the properties section that are also text headers, with their positions.
const PROPERTY_HEADERS: [(&str, usize); 5] = [
    ("message-id", 0),
    ("correlation-id", 5),
    ("reply-to", 4),
    ("subject", 3),
    ("content-type", 6),
];
const TO: usize = 2;
const EXPIRY_TIME: usize = 8;
const CREATION_TIME: usize = 9;
const GROUP_ID: usize = 10;
const PARTITION_KEY: &str = "x-opt-partition-key";

/// The sections of a message. An absent one is null.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Message<'a> {
    header: Value<'a>,
    annotations: Value<'a>,
    properties: Value<'a>,
    application: Value<'a>,
    /// The body, if it is one section.
    pub(crate) only_body: Value<'a>,
    body: &'a [u8],
    footer: Value<'a>,
}

/// Returns the memory that a record takes, which exceeds its size in a batch.
pub(crate) fn record_bytes(record: &Record) -> usize {
    let size = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter();
    let headers = headers.map(|it| size_of::<Header>() + it.key.len() + size(&it.value));
    size_of::<Record>() + size(&record.key) + size(&record.value) + headers.sum::<usize>()
}

/// Copies a record that is kept for long, so that it does not keep a larger buffer alive.
pub(crate) fn detached(mut record: Record) -> Record {
    let headers = record.headers.iter_mut();
    let headers = headers.flat_map(|it| std::iter::once(&mut it.key).chain(&mut it.value));
    for bytes in headers.chain(&mut record.key).chain(&mut record.value) {
        *bytes = Bytes::copy_from_slice(bytes);
    }
    record
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a string accepts any text");
        text
    })
}

/// Returns a value as a Kafka consumer sees it.
fn as_text(value: Value<'_>) -> Option<Cow<'_, [u8]>> {
    let text = match value.scalar() {
        Scalar::Null => return None,
        Scalar::Text(text) => return Some(text.as_bytes().into()),
        Scalar::Binary(bytes) => return Some(bytes.into()),
        Scalar::Other => return Some(value.raw.into()),
        Scalar::Bool(flag) => flag.to_string(),
        Scalar::Unsigned(number) => number.to_string(),
        Scalar::Signed(number) | Scalar::Timestamp(number) => number.to_string(),
        Scalar::Float(number) => format!("{number:?}"),
        Scalar::Double(number) => format!("{number:?}"),
        Scalar::Char(letter) => letter.to_string(),
        Scalar::Uuid(bytes) => [0..4, 4..6, 6..8, 8..10, 10..16]
            .map(|it| hex(&bytes[it]))
            .join("-"),
    };
    Some(text.into_bytes().into())
}

impl<'a> Message<'a> {
    pub(crate) fn parse(payload: &'a [u8]) -> Result<Self> {
        let mut message = Self {
            header: Value::NULL,
            annotations: Value::NULL,
            properties: Value::NULL,
            application: Value::NULL,
            only_body: Value::NULL,
            body: &[],
            footer: Value::NULL,
        };
        let (mut rest, mut previous) = (payload, 0);
        while !rest.is_empty() {
            let section = Value::take(&mut rest)?;
            let code = section.descriptor.unwrap_or_default();
            let has_type = match code {
                descriptor::HEADER | descriptor::PROPERTIES | descriptor::SEQUENCE => {
                    section.is_list()
                }
                descriptor::DATA => section.binary().is_ok(),
                descriptor::VALUE => true,
                descriptor::DELIVERY_ANNOTATIONS..=descriptor::FOOTER => {
                    section.is_map() || section.is_null()
                }
                _ => false,
            };
            let is_body = (descriptor::DATA..=descriptor::VALUE).contains(&code);
            let is_in_order = match is_body && !message.body.is_empty() {
                true => code == previous && code != descriptor::VALUE,
                false => code > previous,
            };
            if !has_type || !is_in_order {
                return Err(Fault::malformed(
                    "A message has an unknown section, or sections out of order.",
                ));
            }
            match code {
                descriptor::HEADER => message.header = section,
                descriptor::MESSAGE_ANNOTATIONS => message.annotations = section,
                descriptor::PROPERTIES => message.properties = section,
                descriptor::APPLICATION_PROPERTIES => message.application = section,
                descriptor::FOOTER => message.footer = section,
                _ if is_body => {
                    let end = payload.len() - rest.len();
                    message.only_body = if code == previous {
                        Value::NULL
                    } else {
                        section
                    };
                    message.body = &payload[end - section.raw.len() - message.body.len()..end];
                }
                _ => {}
            }
            previous = code;
        }
        Ok(message)
    }

    /// Returns the address of a message on a link without a target, and whether it is a topic.
    pub(crate) fn destination(&self) -> Result<(Option<&'a str>, Option<bool>)> {
        let kind = self.annotations.get("x-opt-jms-dest").long().ok().flatten();
        Ok((
            self.properties.fields::<3>()[TO].text()?,
            kind.map(|it| it % 2 == 1),
        ))
    }
}

#[cfg(test)]
mod tests;
