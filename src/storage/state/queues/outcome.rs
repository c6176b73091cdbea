//! The ways in which a share group finishes a record, and how many records ended in each.

use super::runs::DeadLetterCause;

/// How a record was finished. The codes are persisted and must never be reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A member accepted it.
    Accepted = 0,
    /// Its dead letter was written.
    DeadLettered = 1,
    /// It is not meant for the group: a transaction marker, an aborted record, or a dead letter
    /// that was redriven for another group.
    Skipped = 2,
    /// A member rejected it. Like the next four, this means that there was no dead-letter topic.
    Rejected = 3,
    /// It reached the delivery count limit.
    DeliveryLimit = 4,
    /// It expired.
    Expired = 5,
    /// It has a malformed schedule header.
    InvalidSchedule = 6,
    /// Its batch cannot be parsed.
    Unreadable = 7,
    /// Retention, DeleteRecords or a repair removed it.
    Deleted = 8,
    /// Compaction removed it.
    Compacted = 9,
}

impl Outcome {
    /// All outcomes, indexed by their codes.
    pub const ALL: [Self; 10] = [
        Self::Accepted,
        Self::DeadLettered,
        Self::Skipped,
        Self::Rejected,
        Self::DeliveryLimit,
        Self::Expired,
        Self::InvalidSchedule,
        Self::Unreadable,
        Self::Deleted,
        Self::Compacted,
    ];

    /// Returns the name that the admin API, JSON output and metrics use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::DeadLettered => "dead_lettered",
            Self::Skipped => "skipped",
            Self::Rejected => "rejected",
            Self::DeliveryLimit => "delivery_limit",
            Self::Expired => "expired",
            Self::InvalidSchedule => "invalid_schedule",
            Self::Unreadable => "unreadable",
            Self::Deleted => "deleted",
            Self::Compacted => "compacted",
        }
    }

    /// Returns whether a record for the group ended without an accept or a dead letter.
    #[must_use]
    pub const fn is_discard(self) -> bool {
        !matches!(self, Self::Accepted | Self::DeadLettered | Self::Skipped)
    }
}

/// The outcome of a failed record that gets no dead letter.
impl From<DeadLetterCause> for Outcome {
    fn from(cause: DeadLetterCause) -> Self {
        match cause {
            DeadLetterCause::Rejected => Self::Rejected,
            DeadLetterCause::DeliveryLimit => Self::DeliveryLimit,
            DeadLetterCause::Expired => Self::Expired,
            DeadLetterCause::InvalidSchedule => Self::InvalidSchedule,
            DeadLetterCause::Unreadable => Self::Unreadable,
        }
    }
}

/// The number of finished records, indexed by the codes of their outcomes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutcomeCounts(pub [i64; Outcome::ALL.len()]);

impl OutcomeCounts {
    pub(super) const fn add(&mut self, outcome: Outcome, records: i64) {
        let count = &mut self.0[outcome as usize];
        *count = count.saturating_add(records);
    }
}
