//! Commits, fetches, expires and deletes the offsets of a coordinator's groups.
//!
//! Offsets are kept only in the committed state ([`LastValues`]). The in-memory groups do not hold
//! a second copy.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_base::ids::{PartitionIndex, TopicId};
use ottla_protocol::consumer_protocol::CONSUMER;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;

use super::classic::{self, MemberIdentity};
use super::group::Group;
use super::record::{
    CommittedOffset, Key, Record, decode_key, offset_key, offsets_of, offsets_of_topic,
};
pub use super::response::ExpiryCursor;
use super::response::{Effects, GroupResponse};
use super::scoped::local_name;
use super::shard::GroupShard;
use super::{Now, Ticket};
use crate::last_values::LastValues;

/// The maximum number of offsets that one expiration pass deletes.
const EXPIRED_AT_ONCE_MAX: usize = 10_000;
/// The maximum number of offsets that one expiration pass scans, since the pass blocks other
/// requests.
const SCANNED_AT_ONCE_MAX: usize = 100_000;
/// The maximum total size of the records that one commit may write. Every key repeats the group ID,
/// so a small request can produce a large write.
const COMMIT_BYTES_MAX: usize = 8 << 20;
/// The approximate size of an offset record, excluding the group ID, topic name and metadata.
const OFFSET_BYTES: usize = 64;

/// An OffsetCommit request.
#[derive(Clone, Debug)]
pub struct OffsetCommit {
    /// Identifies the request so that the response can be routed back.
    pub ticket: Ticket,
    /// The member that is committing.
    pub member: MemberIdentity,
    /// The offsets to commit, by topic and partition. The caller has checked that the partitions
    /// exist.
    pub offsets: Vec<(Text, PartitionIndex, CommittedOffset)>,
    /// Whether the client supports member epochs and [`ErrorCode::GROUP_ID_NOT_FOUND`] (version 9
    /// and later).
    pub knows_member_epochs: bool,
}

impl OffsetCommit {
    pub(super) fn partitions(&self) -> impl Iterator<Item = (TopicId, i32)> {
        self.offsets
            .iter()
            .filter_map(|(_, partition, committed)| Some((committed.topic?, partition.0)))
    }

    pub(super) fn named_partitions(&self) -> impl Iterator<Item = (&Text, PartitionIndex)> {
        self.offsets
            .iter()
            .map(|(topic, partition, _)| (topic, *partition))
    }

    pub(super) fn check_size(&self, group: &Text) -> Result<(), ErrorCode> {
        let sizes = self.offsets.iter().map(|(topic, _, committed)| {
            OFFSET_BYTES + group.len() + topic.len() + committed.metadata.len()
        });
        if sizes.sum::<usize>() > COMMIT_BYTES_MAX {
            Err(ErrorCode::INVALID_COMMIT_OFFSET_SIZE)
        } else {
            Ok(())
        }
    }
}

/// Identifies the member that sent an OffsetFetch request.
#[derive(Clone, Debug)]
pub struct OffsetReader {
    /// The member ID, if the request has one.
    pub member_id: Option<Text>,
    /// The member epoch. Negative if the client is not a group member.
    pub epoch: i32,
}

impl GroupShard {
    /// Handles OffsetCommit. Either all offsets in the request are committed or none is.
    pub fn commit_offsets(&mut self, now: Now, id: &Text, commit: OffsetCommit, out: &mut Effects) {
        let OffsetCommit {
            ticket,
            ref member,
            ref offsets,
            knows_member_epochs,
        } = commit;
        let checked = self.with_group(id, |group, _| match group {
            Group::Classic(group) => group.check_commit(now, member),
            Group::Share(_) => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            Group::Streams(group) => {
                group.check_commit(member, knows_member_epochs, commit.named_partitions())
            }
            Group::Consumer(group) => {
                group.check_commit(member, knows_member_epochs, commit.partitions())
            }
        });
        let checked = match checked {
            Some(checked) => checked,
            None if member.generation < 0 && offsets.is_empty() => Ok(()),
            None if member.generation < 0 => commit.check_size(id).map(|()| {
                self.put(id, Group::Classic(classic::Group::new(id.clone(), now)));
            }),
            None if knows_member_epochs => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            None => Err(ErrorCode::ILLEGAL_GENERATION),
        };
        let checked = checked.and_then(|()| commit.check_size(id));

        if checked.is_ok() {
            for (topic, partition, committed) in offsets {
                let key = offset_key(id, topic, *partition);
                self.pending.supersede(&key, &mut out.records);
                out.records.push(Record {
                    key,
                    value: Some(committed.encode()),
                });
            }
        }
        out.respond(ticket, checked.err().unwrap_or(ErrorCode::NONE));
    }

    /// Returns a group's committed offsets for the `wanted` partitions, or for all partitions if
    /// `wanted` is `None`.
    ///
    /// # Errors
    /// Returns an error code if the member is unknown or its epoch does not match.
    pub fn fetch(
        &self,
        id: &Text,
        reader: &OffsetReader,
        wanted: Option<&[(Text, Vec<i32>)]>,
        values: &LastValues,
    ) -> Result<Vec<(Text, PartitionIndex, Option<CommittedOffset>)>, ErrorCode> {
        let member = reader.member_id.as_ref();
        match self.groups.get(id) {
            Some(Group::Consumer(group)) => group.check_fetch(member, reader.epoch)?,
            Some(Group::Streams(group)) => group.check_fetch(member, reader.epoch)?,
            Some(Group::Classic(_) | Group::Share(_)) | None => {}
        }

        // An offset that cannot be decoded was written in an unknown format, and is treated as not
        // committed.
        let read = |value: &[u8]| CommittedOffset::decode(value).ok();
        let Some(wanted) = wanted else {
            let prefix = offsets_of(id);
            let all =
                values
                    .with_prefix(&prefix)
                    .filter_map(|(key, value)| match decode_key(key) {
                        Ok(Key::Offset(key)) => {
                            Some((key.topic, PartitionIndex(key.partition), read(value)))
                        }
                        _ => None,
                    });
            return Ok(all.collect());
        };

        let each = wanted.iter().flat_map(|(topic, partitions)| {
            partitions
                .iter()
                .map(move |partition| (topic.clone(), PartitionIndex(*partition)))
        });
        let found = each.map(|(topic, partition)| {
            let value = values
                .get(&offset_key(id, &topic, partition))
                .and_then(read);
            (topic, partition, value)
        });
        Ok(found.collect())
    }

    /// Runs one offset expiration pass over the keys after `after`. Returns the position at which
    /// the next pass must resume, or `None` if the scan is complete.
    ///
    /// The pass deletes offsets of deleted topics, expired offsets of empty groups, expired offsets
    /// of topics that their group no longer subscribes to, and groups with neither members nor
    /// offsets. `topic_id` resolves a topic name to its current ID.
    pub fn expire_offsets(
        &mut self,
        now: Now,
        after: &ExpiryCursor,
        values: &LastValues,
        topic_id: impl Fn(&str) -> Option<TopicId>,
        out: &mut Effects,
    ) -> ExpiryCursor {
        let mut subscribed: BTreeMap<Text, Option<BTreeSet<Text>>> = BTreeMap::new();
        let forgotten_before = out.records.len();
        let mut looked_at = 0;
        for (key, value) in values.after(after.as_deref()) {
            // Offset keys sort before all other keys, so the first other key ends the scan.
            let Ok(Key::Offset(offset)) = decode_key(key) else {
                break;
            };
            looked_at += 1;
            let Ok(committed) = CommittedOffset::decode(value) else {
                continue;
            };
            let Some(group) = self.groups.get(&offset.group) else {
                continue;
            };
            let mut is_read = |group: &Group| match group {
                Group::Consumer(group) => group.is_subscribed(&local_name(&offset.topic)),
                Group::Streams(group) => group.is_subscribed(&local_name(&offset.topic)),
                Group::Share(_) => false,
                Group::Classic(group) => {
                    let topics = subscribed
                        .entry(offset.group.detached())
                        .or_insert_with(|| group.subscribed());
                    topics
                        .as_ref()
                        .is_none_or(|topics| topics.contains(&local_name(&offset.topic)))
                }
            };
            // Do not expire an offset with a pending transactional commit, because it stays in
            // effect if the transaction aborts.
            if is_topic_deleted(&committed, topic_id(&offset.topic))
                || (self.is_expired(now, group, &committed, &mut is_read)
                    && !self.pending.has_any(key))
            {
                out.records.push(Record {
                    key: Bytes::copy_from_slice(key),
                    value: None,
                });
            }
            let forgotten = out.records.len() - forgotten_before;
            if forgotten >= EXPIRED_AT_ONCE_MAX || looked_at >= SCANNED_AT_ONCE_MAX {
                return Some(Bytes::copy_from_slice(key));
            }
        }

        // A group whose last offsets were deleted in this pass is deleted in the next pass.
        self.delete_groups_without_offsets(now, values, out);
        None
    }

    /// Deletes the offsets of a deleted topic without scanning the offsets of other topics. Returns
    /// the last key visited if the per-pass limit was reached.
    pub fn forget_topic(
        &self,
        topic: &Text,
        values: &LastValues,
        topic_id: impl Fn(&str) -> Option<TopicId>,
        out: &mut Effects,
    ) -> ExpiryCursor {
        let forgotten_before = out.records.len();
        for group in self.groups.keys() {
            for (key, value) in values.with_prefix(&offsets_of_topic(group, topic)) {
                if CommittedOffset::decode(value)
                    .is_ok_and(|committed| is_topic_deleted(&committed, topic_id(topic)))
                {
                    out.records.push(Record {
                        key: Bytes::copy_from_slice(key),
                        value: None,
                    });
                }
                if out.records.len() - forgotten_before >= EXPIRED_AT_ONCE_MAX {
                    return Some(Bytes::copy_from_slice(key));
                }
            }
        }
        None
    }

    fn delete_groups_without_offsets(&mut self, now: Now, values: &LastValues, out: &mut Effects) {
        let is_over = |(id, group): &(&Text, &Group)| {
            let has_been_long =
                now.wall.0.saturating_sub(group.since().0) >= self.limits.offsets_kept_ms;
            let has_offsets = || values.with_prefix(&offsets_of(id)).next().is_some();
            // A share group keeps its delivery state until it is deleted.
            !matches!(group, Group::Share(_))
                && group.is_empty()
                // Its first member may be between two JoinGroup requests.
&& !matches!(group, Group::Classic(it) if !it.is_vacant())
&& (has_been_long || group.is_simple())
                && !has_offsets()
                && !self.pending.has_any(&offsets_of(id))
        };
        let over: Vec<Text> = self
            .groups
            .iter()
            .filter(is_over)
            .map(|(id, _)| id.clone())
            .collect();
        for id in over {
            self.delete_group_records(&id, values, out);
        }
    }

    /// Returns whether an offset's retention period has elapsed.
    fn is_expired(
        &self,
        now: Now,
        group: &Group,
        committed: &CommittedOffset,
        is_read: &mut dyn FnMut(&Group) -> bool,
    ) -> bool {
        if let Some(expires) = committed.expires {
            return group.is_empty() && expires <= now.wall;
        }
        // An offset that is younger than the retention period is always kept, regardless of the
        // group's state.
        if now.wall.0.saturating_sub(committed.at.0) < self.limits.offsets_kept_ms {
            return false;
        }

        let is_settled = match group {
            Group::Classic(group) => group.state() == classic::State::Stable,
            Group::Consumer(_) | Group::Share(_) | Group::Streams(_) => true,
        };
        let since = if group.is_empty() {
            // For a group that never had members, retention is measured from the commit.
            if group.is_simple() {
                committed.at
            } else {
                committed.at.max(group.since())
            }
        } else if is_settled && !is_read(group) {
            committed.at
        } else {
            return false;
        };
        now.wall.0.saturating_sub(since.0) >= self.limits.offsets_kept_ms
    }

    /// Handles OffsetDelete, which deletes offsets only for topics that the group does not
    /// subscribe to. The response has an error code for each topic.
    pub fn delete_offsets(
        &mut self,
        id: &Text,
        topics: &[(Text, Vec<PartitionIndex>)],
        values: &LastValues,
        ticket: Ticket,
        out: &mut Effects,
    ) {
        let is_read: Box<dyn Fn(&Text) -> bool> = match self.groups.get(id) {
            None | Some(Group::Share(_)) => {
                return out.respond(
                    ticket,
                    GroupResponse::Deleted(Err(ErrorCode::GROUP_ID_NOT_FOUND)),
                );
            }
            Some(Group::Classic(group)) => match group.subscribed() {
                // Consumers whose subscriptions are not known may be reading any topic.
                None if group.protocol_type().is_some_and(|it| *it == CONSUMER) => {
                    Box::new(|_| true)
                }
                None => {
                    return out.respond(
                        ticket,
                        GroupResponse::Deleted(Err(ErrorCode::NON_EMPTY_GROUP)),
                    );
                }
                Some(topics) => Box::new(move |topic| topics.contains(topic)),
            },
            Some(Group::Consumer(group)) => Box::new(|topic| group.is_subscribed(topic)),
            Some(Group::Streams(group)) => Box::new(|topic| group.is_subscribed(topic)),
        };

        let mut codes = Vec::with_capacity(topics.len());
        for (topic, partitions) in topics {
            if is_read(&local_name(topic)) {
                codes.push(ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC);
                continue;
            }
            let keys = partitions
                .iter()
                .map(|partition| offset_key(id, topic, *partition));
            keys.clone()
                .for_each(|key| self.pending.supersede(&key, &mut out.records));
            let there = keys.filter(|key| values.get(key).is_some());
            out.records
                .extend(there.map(|key| Record { key, value: None }));
            codes.push(ErrorCode::NONE);
        }
        out.respond(ticket, GroupResponse::Deleted(Ok(codes)));
    }
}

/// Returns whether the topic that an offset was committed for has been deleted. `now` is the ID of
/// the topic that currently has that name.
fn is_topic_deleted(committed: &CommittedOffset, now: Option<TopicId>) -> bool {
    now.is_none() || committed.topic.is_some_and(|id| Some(id) != now)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use ottla_base::ids::{Offset, Timestamp};

    use super::super::test_topics::TestTopics;
    use super::super::{Limits, Moment};
    use super::*;

    const NOW: Now = Now {
        moment: Moment(0),
        wall: Timestamp(0),
    };

    #[test]
    fn deleting_a_topic_scans_only_its_own_committed_offsets() {
        let mut values = LastValues::default();
        let committed = CommittedOffset {
            offset: Offset(1),
            leader_epoch: -1,
            metadata: Text::default(),
            at: Timestamp(0),
            expires: None,
            topic: None,
        };
        for group in 0..50 {
            for (topic, partitions) in [
                ("stays", 100),
                ("gone", if group < 3 { 4 } else { 0 }),
                ("gone too", 1),
            ] {
                for partition in 0..partitions {
                    let key = offset_key(
                        &format!("g{group}").into(),
                        &topic.into(),
                        PartitionIndex(partition),
                    );
                    values.put(&key, Some(&committed.encode()));
                }
            }
        }
        let mut shard = GroupShard::load(&values, Limits::default(), NOW, TestTopics::new(&[])).0;
        let looked_at = Cell::new(0);
        let topic_id = |name: &str| {
            looked_at.set(looked_at.get() + 1);
            (name == "stays").then_some(TopicId([1; 16]))
        };
        let mut out = Effects::default();
        assert_eq!(
            shard.forget_topic(&"gone".into(), &values, topic_id, &mut out),
            None
        );
        assert_eq!((looked_at.take(), out.records.len()), (12, 12));
        for record in out.records {
            values.put(&record.key, record.value.as_deref());
        }
        let mut out = Effects::default();
        assert_eq!(
            shard.forget_topic(&"stays".into(), &values, topic_id, &mut out),
            None
        );
        assert_eq!(out.records, [], "the offsets of an existing topic are kept");
        looked_at.set(0);
        assert_eq!(
            shard.expire_offsets(NOW, &None, &values, topic_id, &mut out),
            None
        );
        assert_eq!(
            (looked_at.take(), out.records.len()),
            (50 * 101, 50),
            "expiration scans all offsets"
        );
    }

    #[test]
    fn an_oversized_commit_does_not_create_a_group() {
        let values = LastValues::default();
        let mut shard = GroupShard::load(&values, Limits::default(), NOW, TestTopics::new(&[])).0;
        let committed = CommittedOffset {
            offset: Offset(1),
            leader_epoch: -1,
            metadata: "m".repeat(4096).into(),
            at: NOW.wall,
            expires: None,
            topic: None,
        };
        let commit = OffsetCommit {
            ticket: Ticket(1),
            member: MemberIdentity {
                member_id: Text::default(),
                instance_id: None,
                generation: -1,
            },
            offsets: (0..2048)
                .map(|at| ("t".into(), PartitionIndex(at), committed.clone()))
                .collect(),
            knows_member_epochs: true,
        };
        let mut out = Effects::default();
        shard.commit_offsets(NOW, &"g".into(), commit, &mut out);

        let rejected = GroupResponse::Code(ErrorCode::INVALID_COMMIT_OFFSET_SIZE);
        assert_eq!(out.answers, [(Ticket(1), rejected)]);
        assert_eq!(shard.list(), []);
    }
}
