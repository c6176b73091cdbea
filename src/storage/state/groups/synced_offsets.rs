//! Commits the offsets that a cluster link has read from its source.

use ottla_base::ids::PartitionIndex;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;

use super::classic;
use super::consumer::GroupError;
use super::group::Group;
use super::record::{CommittedOffset, Record, offset_key};
use super::response::Effects;
use super::shard::GroupShard;
use crate::shard::Now;

impl GroupShard {
    /// Fails for a group that a link may have created. Members that come from its source join again
    /// after this error, whereas GROUP_ID_NOT_FOUND is fatal to them.
    pub(super) fn check_had_members(&self, id: &Text) -> Result<(), GroupError> {
        match self.groups.get(id) {
            Some(Group::Classic(it)) if it.protocol_type().is_none() => Err(GroupError {
                code: ErrorCode::UNKNOWN_MEMBER_ID,
                message: format!("Group {id} has offsets, but no members."),
            }),
            _ => Ok(()),
        }
    }

    /// Commits the offsets that have changed, unless a member reads the topic or a client has
    /// committed the partition. Returns the topics in which an offset still differs. `present` must
    /// include all earlier commits. Without `out`, nothing changes.
    pub fn sync_offsets(
        &mut self,
        now: Now,
        id: &Text,
        offsets: Vec<(Text, PartitionIndex, CommittedOffset)>,
        present: impl Fn(&Text, PartitionIndex) -> Option<CommittedOffset>,
        mut out: Option<&mut Effects>,
    ) -> Vec<Text> {
        if out.is_some() && !self.groups.contains_key(id) {
            self.put(id, Group::Classic(classic::Group::new(id.clone(), now)));
        }
        let is_read: Box<dyn Fn(&Text) -> bool> = match self.groups.get(id) {
            Some(Group::Share(_)) => Box::new(|_| true),
            Some(group) if group.is_empty() => Box::new(|_| false),
            Some(Group::Classic(group)) => {
                let topics = group.subscribed();
                Box::new(move |topic| topics.as_ref().is_none_or(|it| it.contains(topic)))
            }
            Some(Group::Consumer(group)) => Box::new(|topic| group.is_subscribed(topic)),
            Some(Group::Streams(group)) => Box::new(|topic| group.is_subscribed(topic)),
            None => Box::new(|_| false),
        };

        let mut skipped = Vec::new();
        for (topic, partition, synced) in offsets {
            let key = offset_key(id, &topic, partition);
            let present = present(&topic, partition);
            if present
                .as_ref()
                .is_some_and(|it| it.offset == synced.offset && it.metadata == synced.metadata)
            {
                continue;
            }
            if is_read(&super::scoped::local_name(&topic))
                || self.pending.has_any(&key)
                || present.is_some_and(|it| !it.is_synced())
            {
                skipped.push(topic);
            } else if let Some(out) = &mut out {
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
