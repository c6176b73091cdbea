//! What one broker's tables send to another's. Their JSON is part of cluster version 17.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::columns::Columns;
use crate::error::Error;
use crate::iceberg::manifest::DataFile;
use crate::progress::Position;

/// Some partitions, each with its position if the table has one.
pub(crate) type Positions = BTreeMap<i32, Option<Position>>;

#[derive(Deserialize, Serialize)]
pub(crate) enum Request {
    /// Tells the committer that there are new records.
    Due,
    /// Starts an export or waits for it, and returns an [`Poll`].
    Export(Box<Assignment>),
    /// Returns a [`Verdict`] for each partition.
    Check {
        positions: Positions,
        purpose: Check,
    },
    /// Returns once the broker runs no round.
    Finish,
    /// Returns the committer's `TableStatus`.
    Describe,
    /// Returns the committer's `Expired`.
    Expire { before_ms: i64, validate_only: bool },
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Message {
    pub(crate) table: String,
    pub(crate) since: u64,
    /// The receiver first applies the metadata up to this index.
    pub(crate) metadata_version: u64,
    pub(crate) request: Request,
}

/// What a check of the partitions is for.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum Check {
    /// The table cannot be read, so the lag is that of the logs' own positions.
    Lag,
    Judge,
    /// The logs also take note of the positions.
    Record,
}

/// How a partition's log relates to the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum Verdict {
    /// The table lacks `offsets`. Of those, `lost` are deleted.
    Continues {
        offsets: i64,
        lost: i64,
        lag_ms: i64,
    },
    Stops(Stop),
    Unavailable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum Stop {
    /// The table has offsets that came from another log.
    Diverged,
    /// The table has had a later offset.
    Behind,
    /// Compaction has removed records that the table lacks.
    Compacted,
}

#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Assignment {
    /// A random number. The committer repeats the request until it has the result.
    pub(crate) attempt: u64,
    pub(crate) round: u64,
    /// The table's URL, which all brokers must agree on.
    pub(crate) location: String,
    pub(crate) uuid: String,
    pub(crate) is_append: bool,
    pub(crate) schema_id: i32,
    pub(crate) columns: Columns,
    pub(crate) positions: Positions,
}

#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct Exported {
    pub(crate) files: Vec<DataFile>,
    /// The positions after those files, for the partitions that have advanced.
    pub(crate) positions: BTreeMap<i32, Position>,
    pub(crate) verdicts: BTreeMap<i32, Verdict>,
    /// The columns that later records need. Only the committer changes the schema.
    pub(crate) proposal: Option<Columns>,
    pub(crate) has_more: bool,
    /// The first failure of a partition. The others have continued.
    pub(crate) problem: Option<Error>,
    pub(crate) last_error: Option<String>,
}

#[derive(Deserialize, Serialize)]
pub(crate) enum Poll {
    /// The export has taken this many steps. It has none while it waits for its turn.
    Running(u64),
    Done(Box<Exported>),
}
