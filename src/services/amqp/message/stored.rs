//! Turns a record into a message, and gives selectors its fields.

use std::borrow::Cow;
use std::collections::BTreeMap;

use ottla_protocol::extension::{DEAD_LETTER_HEADER_PREFIX, DELIVER_AT_HEADER, EXPIRES_AT_HEADER};
use ottla_protocol::record::{Header, Record};

use super::envelope::{Envelope, is_ottla_header, section};
use super::{
    CREATION_TIME, EXPIRY_TIME, GROUP_ID, Message, PARTITION_KEY, PROPERTY_HEADERS, as_text, hex,
};
use crate::codec::{Field, Scalar, Value, descriptor};
use crate::selector::{JmsField, Operand};

const DEFAULT_PRIORITY: i64 = 4;

/// Where a record is delivered from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) partition: i32,
    /// The number of earlier deliveries that failed.
    pub(crate) failures: u32,
}

/// A record, read as a message.
pub(crate) struct Stored<'a> {
    record: &'a Record,
    envelope: Option<Envelope<'a>>,
}

fn raw(value: Value<'_>) -> Field<'_> {
    match value.is_null() {
        true => Field::Null,
        false => Field::Raw(value.raw),
    }
}

fn text_or_binary(bytes: &[u8]) -> Field<'_> {
    str::from_utf8(bytes).map_or(Field::Binary(bytes), Field::Str)
}

impl<'a> Stored<'a> {
    pub(crate) fn of(record: &'a Record) -> Self {
        let envelope = Envelope::of(record);
        Self { record, envelope }
    }

    /// Returns the hash of the sender's container id.
    pub(crate) fn origin(&self) -> Option<u64> {
        self.envelope.as_ref().map(|it| it.origin)
    }

    fn header(&self, name: &str) -> Option<&'a str> {
        let header = self
            .record
            .headers
            .iter()
            .rfind(|it| it.key == name.as_bytes())?;
        str::from_utf8(header.value.as_deref()?).ok()
    }

    pub(crate) fn due(record: &'a Record) -> Option<i64> {
        Self {
            record,
            envelope: None,
        }
        .header(DELIVER_AT_HEADER)?
        .trim()
        .parse()
        .ok()
    }

    /// A dead letter keeps its headers, but must not expire again.
    pub(crate) fn expires(&self) -> Option<i64> {
        let expires = self.header(EXPIRES_AT_HEADER)?.trim().parse().ok();
        let is_dead_letter = |it: &Header| it.key.starts_with(DEAD_LETTER_HEADER_PREFIX.as_bytes());
        expires.filter(|_| !self.untyped().iter().any(is_dead_letter))
    }

    fn untyped(&self) -> &'a [Header] {
        self.envelope
            .as_ref()
            .map_or(&self.record.headers, |it| it.added)
    }

    /// Iterates over the headers that become properties, and that the envelope does not have.
    fn text_properties(&self) -> impl Iterator<Item = (&'a str, Option<&'a [u8]>)> {
        let is_field = |name: &str| {
            PROPERTY_HEADERS
                .iter()
                .any(|it| it.0 == name && self.header(name).is_some())
        };
        let headers = self.untyped().iter().filter(|it| !is_ottla_header(it));
        let named =
            headers.filter_map(|it| Some((str::from_utf8(&it.key).ok()?, it.value.as_deref())));
        let fields = PROPERTY_HEADERS
            .map(|it| Some(it.0).filter(|it| self.envelope.is_none() && is_field(it)));
        named.filter(move |it| !fields.contains(&Some(it.0)))
    }

    /// Encodes the message.
    pub(crate) fn encode(&self, position: Position, now: i64) -> Vec<u8> {
        let value = self.record.value.as_deref();
        let mut out = Vec::with_capacity(value.map_or(0, <[u8]>::len) + 512);
        let message = self.envelope.as_ref().map(|it| it.message);
        let expires = self.expires();
        let [durable, priority, _, _, failures] =
            message.map_or(Value::NULL, |it| it.header).fields();
        let failures = failures.uint().ok().flatten().unwrap_or(0);
        let ttl = expires.and_then(|at| u32::try_from(at.saturating_sub(now).max(1)).ok());
        let header = [
            message.map_or(Field::Bool(true), |_| raw(durable)),
            raw(priority),
            ttl.map_or(Field::Null, Field::Uint),
            Field::Null,
            Field::Uint(failures.saturating_add(position.failures)),
        ];
        Field::Described(descriptor::HEADER, &header).write(&mut out);
        let Some(envelope) = &self.envelope else {
            self.write_kafka_fields(position, &mut out);
            self.write_application_properties(Value::NULL, &mut out);
            match value {
                Some(bytes) => {
                    Field::Section(descriptor::DATA, &Field::Binary(bytes)).write(&mut out)
                }
                None => Field::Section(descriptor::VALUE, &Field::Null).write(&mut out),
            }
            return out;
        };
        let Message {
            annotations,
            properties,
            application,
            ..
        } = envelope.message;
        out.extend(section(annotations));
        let mut fields = properties.fields::<13>();
        if expires.is_none() && fields[EXPIRY_TIME].long().ok().flatten() > Some(0) {
            // The client would drop this dead letter or redriven message as expired.
            fields[EXPIRY_TIME] = Value::NULL;
            Field::Described(descriptor::PROPERTIES, &fields.map(raw)).write(&mut out);
        } else {
            out.extend(section(properties));
        }
        self.write_application_properties(application, &mut out);
        for part in [
            envelope.body_prefix,
            value.unwrap_or_default(),
            envelope.footer,
        ] {
            out.extend(part);
        }
        out
    }

    fn write_kafka_fields(&self, position: Position, out: &mut Vec<u8>) {
        let key = self.record.key.as_deref().map(text_or_binary);
        let annotations = [
            Field::Symbol("x-opt-partition"),
            Field::Int(position.partition),
            Field::Symbol("x-opt-offset"),
            Field::Long(self.record.offset),
            Field::Symbol(PARTITION_KEY),
            key.unwrap_or(Field::Null),
        ];
        let annotations = Field::Map(&annotations[..if key.is_some() { 6 } else { 4 }]);
        Field::Section(descriptor::MESSAGE_ANNOTATIONS, &annotations).write(out);
        let mut fields = [Field::Null; 11];
        for (name, at) in PROPERTY_HEADERS {
            fields[at] = match self.header(name) {
                Some(text) if name == "content-type" && text.is_ascii() => Field::Symbol(text),
                Some(text) if name != "content-type" => Field::Str(text),
                _ => Field::Null,
            };
        }
        fields[EXPIRY_TIME] = self.expires().map_or(Field::Null, Field::Timestamp);
        if self.record.timestamp >= 0 {
            fields[CREATION_TIME] = Field::Timestamp(self.record.timestamp);
        }
        if let Some(text @ Field::Str(_)) = key {
            fields[GROUP_ID] = text;
        }
        Field::Described(descriptor::PROPERTIES, &fields).write(out);
    }

    /// Of headers with the same name, the last one counts.
    fn write_application_properties(&self, typed: Value<'_>, out: &mut Vec<u8>) {
        let added: BTreeMap<_, _> = self.text_properties().collect();
        if added.is_empty() {
            return out.extend(section(typed));
        }
        let is_kept = |name: Value<'_>| {
            !name
                .text()
                .is_ok_and(|it| it.is_some_and(|it| added.contains_key(it)))
        };
        let kept = typed
            .entries()
            .filter(|it| is_kept(it.0))
            .flat_map(|it| [raw(it.0), raw(it.1)]);
        let added = added.iter().flat_map(|(name, value)| {
            [Field::Str(name), value.map_or(Field::Null, text_or_binary)]
        });
        let entries: Vec<_> = kept.chain(added).collect();
        Field::Section(descriptor::APPLICATION_PROPERTIES, &Field::Map(&entries)).write(out);
    }

    /// Iterates over the application properties. A later one overrides an earlier one.
    pub(crate) fn properties(&self) -> impl Iterator<Item = (&'a str, Operand<'a>)> {
        let typed = self
            .envelope
            .as_ref()
            .map_or(Value::NULL, |it| it.message.application);
        let typed = typed
            .entries()
            .filter_map(|(name, value)| Some((name.text().ok()??, operand(value))));
        let untyped = self.text_properties().map(|(name, value)| {
            let text = value.map(|it| str::from_utf8(it).map_or(Operand::Opaque, Operand::Untyped));
            (name, text.unwrap_or(Operand::Null))
        });
        typed.chain(untyped)
    }

    /// Returns a JMS header as Qpid JMS shows it.
    pub(crate) fn jms_field(&self, field: JmsField) -> Operand<'a> {
        let message = self.envelope.as_ref().map(|it| it.message);
        let [durable, priority] = message.map_or(Value::NULL, |it| it.header).fields();
        let fields = message
            .map_or(Value::NULL, |it| it.properties)
            .fields::<12>();
        let text = |it: Option<&'a str>| it.map_or(Operand::Null, |it| Operand::Text(it.into()));
        let number =
            |it: Value<'_>, default| Operand::Long(it.long().ok().flatten().unwrap_or(default));
        let property = |at: usize| match PROPERTY_HEADERS
            .iter()
            .find(|it| it.1 == at && message.is_none())
        {
            Some((name, _)) => text(self.header(name)),
            None => jms_id(fields[at]),
        };
        match field {
            JmsField::DeliveryMode if message.is_none() || durable.flag() == Ok(true) => {
                text(Some("PERSISTENT"))
            }
            JmsField::DeliveryMode => text(Some("NON_PERSISTENT")),
            JmsField::Priority => number(priority, DEFAULT_PRIORITY),
            JmsField::MessageId => match property(0) {
                Operand::Text(id) if !id.starts_with("ID:") => {
                    Operand::Text(format!("ID:AMQP_NO_PREFIX:{id}").into())
                }
                id => id,
            },
            JmsField::CorrelationId => property(5),
            JmsField::Type => property(3),
            JmsField::Timestamp => number(
                fields[CREATION_TIME],
                message.map_or(self.record.timestamp, |_| 0),
            ),
            JmsField::Expiration => Operand::Long(self.expires().unwrap_or(0)),
            JmsField::GroupId if message.is_some() => property(GROUP_ID),
            JmsField::GroupId => text(
                self.record
                    .key
                    .as_deref()
                    .and_then(|it| str::from_utf8(it).ok()),
            ),
            JmsField::GroupSequence => operand(fields[11]),
            JmsField::UserId => text(
                fields[1]
                    .plain_bytes()
                    .and_then(|it| str::from_utf8(it).ok()),
            ),
        }
    }
}

fn jms_id(value: Value<'_>) -> Operand<'_> {
    let text = as_text(value).unwrap_or_default();
    Operand::Text(Cow::Owned(match value.scalar() {
        Scalar::Unsigned(number) => format!("ID:AMQP_ULONG:{number}"),
        Scalar::Uuid(_) => format!("ID:AMQP_UUID:{}", String::from_utf8_lossy(&text)),
        Scalar::Binary(bytes) => format!("ID:AMQP_BINARY:{}", hex(bytes).to_uppercase()),
        _ => return operand(value),
    }))
}

fn operand(value: Value<'_>) -> Operand<'_> {
    match value.scalar() {
        Scalar::Null => Operand::Null,
        Scalar::Bool(flag) => Operand::Bool(flag),
        Scalar::Unsigned(number) => number
            .try_into()
            .map_or(Operand::Double(number as f64), Operand::Long),
        Scalar::Signed(number) | Scalar::Timestamp(number) => Operand::Long(number),
        Scalar::Float(number) => Operand::Double(number.into()),
        Scalar::Double(number) => Operand::Double(number),
        Scalar::Text(text) => Operand::Text(text.into()),
        Scalar::Char(_) | Scalar::Uuid(_) => Operand::Text(
            String::from_utf8_lossy(&as_text(value).unwrap_or_default())
                .into_owned()
                .into(),
        ),
        Scalar::Binary(_) | Scalar::Other => Operand::Opaque,
    }
}
