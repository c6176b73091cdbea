//! Remembers the age of each group's oldest unfinished record.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use ottla_protocol::value::Text;
use ottla_replica::Replica;
use ottla_replica::watermarks::Watermarks;

use crate::batches::{read_batch, split_batches};

/// The number of entries at which [`OldestRecords`] starts afresh, which drops obsolete ones.
const OLDEST_RECORDS_MAX: usize = 250_000;

/// The offset and timestamp of each group's oldest record, so that describing a group that makes no
/// progress does not read the log again.
#[derive(Default)]
pub(crate) struct OldestRecords(Mutex<BTreeMap<(PartitionId, Text), (i64, i64)>>);

impl OldestRecords {
    pub(crate) async fn timestamp(
        &self,
        replica: &Arc<Replica>,
        marks: Watermarks,
        group: &Text,
        offset: i64,
    ) -> Option<i64> {
        let key = (replica.id(), group.detached());
        let known = self.0.lock().get(&key).copied();
        if let Some((_, timestamp)) = known.filter(|it| it.0 == offset) {
            return Some(timestamp);
        }

        let read = read_batch(
            replica,
            marks,
            offset,
            true,
            ottla_replica::RepairWait::default(),
        )
        .await;
        replica.shrink_if_hibernating();
        let (header, _) = split_batches(read.ok()?.slices).next()?;
        let timestamp = match header.is_log_append_time() || header.has_delete_horizon() {
            true => header.max_timestamp,
            false => header.base_timestamp,
        };
        let mut known = self.0.lock();
        if known.len() >= OLDEST_RECORDS_MAX {
            known.clear();
        }
        known.insert(key, (offset, timestamp));
        Some(timestamp)
    }
}
