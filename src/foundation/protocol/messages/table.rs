//! OttlaTable, the part of Ottla's admin API that manages Iceberg tables.

use bytes::Bytes;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// Describes or changes a table.
    request OttlaTable OttlaTableRequest -> OttlaTableResponse {
        /// A [`TableAction`].
        action: i8 [0..],
        /// The table's name.
        table: Text [0..] [is Topic],
        /// The timestamp before which rows expire.
        before_ms: i64 [0..],
        /// Whether a change is only checked.
        validate_only: bool [0..],
    }

    /// The response to [`OttlaTableRequest`].
    response OttlaTable OttlaTableResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The result as JSON.
        result: Bytes [0..] [is Message],
    }
}

/// What an [`OttlaTableRequest`] asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableAction {
    /// The names of the tables that the client may describe.
    Names = 0,
    /// The status of each of those tables.
    List = 1,
    /// A table's status.
    Describe = 2,
    /// A table's Iceberg metadata.
    Load = 3,
    /// Fills a table again from its topic.
    Rebuild = 4,
    /// Disables a table, and deletes its files.
    Drop = 5,
    /// Removes some of a table's old rows.
    Expire = 6,
}

impl TableAction {
    /// Returns the action with this code.
    #[must_use]
    pub fn of(code: i8) -> Option<Self> {
        use TableAction::{Describe, Drop, Expire, List, Load, Names, Rebuild};
        let all = [Names, List, Describe, Load, Rebuild, Drop, Expire];
        all.into_iter().find(|it| *it as i8 == code)
    }
}
