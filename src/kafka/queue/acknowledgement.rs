//! Validates the acknowledgements of one partition, and converts them to ranges of one type each.

use std::ops::Range;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::share_fetch::AcknowledgementBatch;

use crate::error::QueueError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckType {
    /// The offset has no record.
    Gap,
    Accept,
    /// With the delay in milliseconds, if the holder chose one.
    Release(Option<i64>),
    Reject,
    Renew,
    /// No worker has seen the record, so its delivery is not counted.
    Undo,
}

impl AckType {
    /// Parses one of Kafka's acknowledge types.
    pub(crate) fn parse(code: i8, may_renew: bool) -> Result<Self, QueueError> {
        match code {
            0 => Ok(Self::Gap),
            1 => Ok(Self::Accept),
            2 => Ok(Self::Release(None)),
            3 => Ok(Self::Reject),
            4 if may_renew => Ok(Self::Renew),
            4 => Err(invalid("Renewing a lock needs IsRenewAck.")),
            _ => Err(invalid("Unknown acknowledge type.")),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Acknowledgement {
    pub(crate) offsets: Range<i64>,
    pub(crate) kind: AckType,
}

/// The maximum number of ranges. A member cannot hold more records than this.
const RANGES_MAX: usize = 50_000;

pub(crate) fn invalid(message: &str) -> QueueError {
    QueueError::new(ErrorCode::INVALID_REQUEST, message)
}

/// Returns the acknowledged ranges in offset order. `may_renew` is the request's `IsRenewAck`.
pub(crate) fn parse(
    batches: &[AcknowledgementBatch],
    may_renew: bool,
) -> Result<Vec<Acknowledgement>, QueueError> {
    let mut parsed: Vec<Acknowledgement> = Vec::new();
    let mut previous_last = -1;
    for batch in batches {
        let (first, last, types) = (
            batch.first_offset,
            batch.last_offset,
            &batch.acknowledge_types,
        );
        if first < 0 || first > last || last == i64::MAX || first < previous_last {
            return Err(invalid(
                "Acknowledged ranges must be in ascending order and must not overlap.",
            ));
        }
        if first == previous_last {
            let why = format!("Offset {first} is acknowledged twice.");
            return Err(QueueError::new(ErrorCode::INVALID_RECORD_STATE, why));
        }
        if types.len() != 1 && i64::try_from(types.len()) != Ok(last - first + 1) {
            return Err(invalid(
                "A range needs one acknowledge type, or one for each offset.",
            ));
        }
        previous_last = last;

        for (offset, code) in (first..=last).zip(types) {
            let kind = AckType::parse(*code, may_renew)?;
            let end = 1 + if types.len() == 1 { last } else { offset };
            match parsed.last_mut() {
                Some(last) if last.kind == kind && last.offsets.end == offset => {
                    last.offsets.end = end
                }
                _ => parsed.push(Acknowledgement {
                    offsets: offset..end,
                    kind,
                }),
            }
            if parsed.len() > RANGES_MAX {
                return Err(invalid(
                    "More records are acknowledged than a member can hold.",
                ));
            }
        }
    }
    Ok(parsed)
}
