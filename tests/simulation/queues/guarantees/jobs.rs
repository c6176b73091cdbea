//! The kinds of jobs, and the outcome that each must have.

use ottla_protocol::extension::DELIVER_AT_HEADER;
use ottla_protocol::record::{Header, Record};

use crate::queues::history::{AckType, Schedule, WrittenRecord};
use crate::queues::now;
use crate::transactions::context::Context;

/// A TTL that only [`Job::Old`] exceeds.
pub const TTL_MS: &str = "600000";
const HOUR_MS: i64 = 3_600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    Healthy,
    /// Has the same key as all others of its kind. The other kinds have unique keys, so compaction
    /// never removes them.
    SameKey,
    /// Is due after the end of the run, unless the group ignores schedules.
    Scheduled,
    /// Has expired if the group has a TTL.
    Old,
    /// Workers reject it.
    Invalid,
    /// Workers release it every time.
    Failing,
    /// Crashes its worker.
    Poison,
}

impl Job {
    /// All kinds, indexed by the byte that is their records' value.
    const ALL: [Self; 7] = [
        Self::Healthy,
        Self::SameKey,
        Self::Scheduled,
        Self::Old,
        Self::Invalid,
        Self::Failing,
        Self::Poison,
    ];

    pub fn of(record: &Record) -> Self {
        Self::ALL[usize::from(record.value.as_ref().expect("a job has a value")[0])]
    }

    pub fn record(self, context: &Context, offset: i64) -> WrittenRecord {
        let key = match self {
            Self::SameKey => "same".to_owned(),
            _ => context.draw(u64::MAX).to_string(),
        };
        let due = (self == Self::Scheduled).then(|| now() + HOUR_MS + offset);
        let header = due.map(|due| Header {
            key: DELIVER_AT_HEADER.into(),
            value: Some(due.to_string().into()),
        });
        WrittenRecord {
            record: Record {
                offset,
                timestamp: now() - if self == Self::Old { HOUR_MS } else { 0 },
                key: Some(key.into()),
                value: Some(vec![self as u8].into()),
                headers: header.into_iter().collect(),
            },
            schedule: due.map_or(Schedule::None, Schedule::DeliverAt),
            committed_at: Some(now()),
        }
    }

    pub fn ack_type(self) -> AckType {
        match self {
            Self::Healthy | Self::SameKey | Self::Scheduled | Self::Old => AckType::Accept,
            Self::Invalid => AckType::Reject,
            Self::Failing | Self::Poison => AckType::Release,
        }
    }

    /// Returns the outcome of a finished job, or `None` if it must not finish without running.
    pub fn outcome(self, has_run: bool, has_dead_letters: bool) -> Option<&'static str> {
        let cause = match (self, has_run) {
            (Self::Invalid, true) => "rejected",
            (Self::Failing | Self::Poison, true) => "delivery_limit",
            (Self::Old, false) => "expired",
            (_, true) => return Some("accepted"),
            (Self::SameKey, false) => return Some("compacted"),
            (_, false) => return None,
        };
        Some(if has_dead_letters {
            "dead_lettered"
        } else {
            cause
        })
    }
}
