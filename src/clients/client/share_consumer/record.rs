//! An acquired record, and what a member can do with it.

use ottla_protocol::batch::BatchHeader;
use ottla_protocol::record::Record;
use ottla_protocol::value::Text;

/// What a member does with a record, with its wire value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledge {
    /// The record was processed.
    Accept = 1,
    /// The record should be delivered again.
    Release = 2,
    /// The record cannot be processed.
    Reject = 3,
    /// The member needs more time.
    Renew = 4,
}

/// A record that a member holds.
#[derive(Clone, Debug)]
pub struct AcquiredRecord {
    /// The partition index.
    pub partition: i32,
    /// The header of the record's batch.
    pub batch: BatchHeader,
    /// The record.
    pub record: Record,
    /// The number of deliveries, including this one.
    pub deliveries: i16,
    pub(super) broker: i32,
    pub(super) holder: Option<Text>,
    pub(super) is_unread: bool,
}

impl AcquiredRecord {
    /// Returns who holds the record's lock, or `None` if the broker ties locks to share sessions.
    #[must_use]
    pub fn lock_holder(&self) -> Option<&str> {
        self.holder.as_deref()
    }

    /// Returns whether the key, value and headers are left out, so that only the lock remains.
    #[must_use]
    pub const fn is_unread(&self) -> bool {
        self.is_unread
    }

    /// Frees the key, value and headers. The record can still be acknowledged or undone.
    pub fn drop_contents(&mut self) {
        (self.record.key, self.record.value) = (None, None);
        (self.record.headers, self.is_unread) = (Vec::new(), true);
    }
}
