//! The figures that a table's metadata has.

use crate::catalog::Loaded;
use crate::progress::Progress;

/// The figures of one version of a table.
#[derive(Clone, Default)]
pub(crate) struct Totals {
    pub(crate) rows: i64,
    pub(crate) files: i64,
    pub(crate) bytes: i64,
    pub(crate) bad_records: i64,
    pub(crate) lost_offsets: i64,
    pub(crate) committed_at_ms: Option<i64>,
    pub(crate) metadata_location: Option<String>,
}

impl Totals {
    pub(crate) fn of(loaded: &Loaded, progress: &Progress) -> Self {
        let snapshot = loaded.metadata.current();
        let total = |key| snapshot.and_then(|it| it.total(key)).unwrap_or(0);
        Self {
            rows: total("total-records"),
            files: total("total-data-files"),
            bytes: total("total-files-size"),
            bad_records: progress.positions.values().map(|it| it.bad_records).sum(),
            lost_offsets: progress.positions.values().map(|it| it.lost_offsets).sum(),
            committed_at_ms: snapshot.map(|it| it.timestamp_ms),
            metadata_location: Some(loaded.metadata_location.clone()),
        }
    }
}
