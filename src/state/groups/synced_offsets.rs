//! Commits the offsets that a cluster link has read from its source.

use ottla_base::ids::{PartitionIndex, Timestamp};
use ottla_protocol::value::Text;

use super::classic;
use super::group::Group;
use super::record::{CommittedOffset, Record, offset_key};
use super::response::Effects;
use super::shard::GroupShard;
use crate::last_values::LastValues;
use crate::shard::Now;

/// The expiry time of a synced offset, which distinguishes it from a client's commit.
const NEVER: Option<Timestamp> = Some(Timestamp(i64::MAX));

impl GroupShard {
    /// Commits the offsets that have changed, unless the group has members or a client has
    /// committed the partition. Returns the topics in which an offset still differs. `values` must
    /// include all earlier commits. Without `out`, nothing changes.
    pub fn sync_offsets(
        &mut self,
        now: Now,
        id: &Text,
        offsets: Vec<(Text, PartitionIndex, CommittedOffset)>,
        values: &LastValues,
        mut out: Option<&mut Effects>,
    ) -> Vec<Text> {
        if out.is_some() && !self.groups.contains_key(id) {
            self.put(id, Group::Classic(classic::Group::new(id.clone(), now)));
        }
        let is_in_use = self
            .groups
            .get(id)
            .is_some_and(|it| matches!(it, Group::Share(_)) || !it.is_empty());

        let mut skipped = Vec::new();
        for (topic, partition, mut synced) in offsets {
            let key = offset_key(id, &topic, partition);
            let present = values
                .get(&key)
                .and_then(|it| CommittedOffset::decode(it).ok());
            if present
                .as_ref()
                .is_some_and(|it| it.offset == synced.offset && it.metadata == synced.metadata)
            {
                continue;
            }
            if is_in_use
                || self.pending.has_any(&key)
                || present.is_some_and(|it| it.expires != NEVER)
            {
                skipped.push(topic);
            } else if let Some(out) = &mut out {
                synced.expires = NEVER;
                out.records.push(Record {
                    key,
                    value: Some(synced.encode()),
                });
            }
        }
        skipped.dedup();
        skipped
    }
}
