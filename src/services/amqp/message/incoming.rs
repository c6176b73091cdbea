//! Turns a message into a record.

use super::envelope::{self, Envelope};
use super::{EXPIRY_TIME, GROUP_ID, Message, PARTITION_KEY, PROPERTY_HEADERS, as_text};
use crate::codec::Value;
use crate::fault::{Fault, Result, condition};
use bytes::Bytes;
use ottla_protocol::extension::{DELIVER_AT_HEADER, EXPIRES_AT_HEADER};
use ottla_protocol::record::{Header, Record};
use ottla_state::group_config::YEAR_MS;
use std::borrow::Cow;

/// Each property becomes a header, which takes far more memory than its encoding may.
const PROPERTIES_MAX: usize = 1_000;

/// A message that is ready to be stored.
#[derive(Debug)]
pub(crate) struct Incoming {
    pub(crate) record: Record,
    pub(crate) is_delayed: bool,
    pub(crate) is_grouped: bool,
}

impl Message<'_> {
    /// Returns when the message is due, and when it expires.
    pub(super) fn schedule(&self, now: i64) -> Result<[Option<i64>; 2]> {
        let positive = |value: Value<'_>| Ok::<_, Fault>(value.long()?.filter(|it| *it > 0));
        let after = |value| Ok::<_, Fault>(positive(value)?.map(|ms| now.saturating_add(ms)));
        let due = positive(self.annotations.get("x-opt-delivery-time"))?
            .or(after(self.annotations.get("x-opt-delivery-delay"))?);
        if due > Some(now + YEAR_MS) {
            return Err(Fault::limit("A message may be delayed by 366 days."));
        }
        let expires = positive(self.properties.fields::<9>()[EXPIRY_TIME])?;
        Ok([
            due.filter(|it| *it > now),
            expires.or(after(self.header.fields::<3>()[2])?),
        ])
    }

    /// Converts the message. `payload` is what it was parsed from, and `origin` identifies its sender.
    pub(crate) fn to_record(self, payload: &Bytes, origin: u64, now: i64) -> Result<Incoming> {
        let text = |value| {
            as_text(value).map(|it| match it {
                Cow::Borrowed(bytes) => payload.slice_ref(bytes),
                Cow::Owned(bytes) => bytes.into(),
            })
        };
        let named = |name: &'static str, value| Header {
            key: Bytes::from_static(name.as_bytes()),
            value: Some(value),
        };
        let (mut headers, properties) = (Vec::new(), self.properties.fields::<11>());
        for (name, value) in self.application.entries() {
            let name = name.text().ok().flatten();
            let name = name.ok_or_else(|| {
                Fault::new(
                    condition::INVALID_FIELD,
                    "A property's name must be a string.",
                )
            })?;
            check_property(name)?;
            if headers.len() == PROPERTIES_MAX {
                return Err(Fault::limit(format!(
                    "A message may have {PROPERTIES_MAX} properties."
                )));
            }
            headers.push(Header {
                key: payload.slice_ref(name.as_bytes()),
                value: text(value),
            });
        }
        for (name, position) in PROPERTY_HEADERS {
            headers.extend(text(properties[position]).map(|it| named(name, it)));
        }
        let value = match self.only_body.plain_bytes() {
            Some(bytes) => bytes,
            // A null body is empty, and never a tombstone.
            None if self.only_body.is_null() && self.only_body.descriptor.is_some() => &[],
            None => self.body,
        };
        let prefix = &self.body[..self.body.len() - value.len()];
        let envelope = Envelope::encode(&self, prefix, origin, value, &headers);
        headers.push(named(envelope::HEADER, envelope.into()));
        let [due, expires] = self.schedule(now)?;
        for (name, time) in [(DELIVER_AT_HEADER, due), (EXPIRES_AT_HEADER, expires)] {
            headers.extend(time.map(|it| named(name, it.to_string().into())));
        }
        Ok(Incoming {
            record: Record {
                offset: 0,
                timestamp: now,
                key: text(self.annotations.get(PARTITION_KEY))
                    .or_else(|| text(properties[GROUP_ID])),
                value: Some(payload.slice_ref(value)),
                headers,
            },
            is_delayed: due.is_some(),
            is_grouped: !properties[GROUP_ID].is_null(),
        })
    }
}

/// Refuses the properties with which ActiveMQ's clients ask for something that would not happen.
fn check_property(name: &str) -> Result<()> {
    let instead = match name {
        "AMQ_SCHEDULED_DELAY" | "_AMQ_SCHED_DELIVERY" => {
            "Use setDeliveryDelay, or the annotation x-opt-delivery-time."
        }
        "AMQ_SCHEDULED_CRON" | "AMQ_SCHEDULED_PERIOD" | "AMQ_SCHEDULED_REPEAT" => {
            "Send each repetition with a delivery delay."
        }
        "_AMQ_DUPL_ID" => "Let consumers detect duplicates.",
        "_AMQ_LVQ_NAME" => "Use a compacted topic.",
        _ => return Ok(()),
    };
    Err(Fault::unsupported(format!(
        "The property {name} is not supported. {instead}"
    )))
}
