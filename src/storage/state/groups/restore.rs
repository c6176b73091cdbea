//! Selects what a cluster restore takes from the backup of a `__consumer_offsets` partition.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{Offset, PartitionIndex, Timestamp, TopicId};

use super::record::{CommittedOffset, Key, Record, decode_key, offset_key};
use super::share::{self, SHARE_KEY};
use crate::last_values::LastValues;
use crate::shard::{Moment, Now};

/// A topic whose partitions have been restored.
#[derive(Clone, Debug)]
pub struct RestoredTopic {
    /// The topic's id.
    pub id: TopicId,
    /// The log start offset and the log end offset of each partition.
    pub offsets: BTreeMap<PartitionIndex, Range<Offset>>,
}

/// Returns the committed offsets of `topics`, and the share groups without their members.
///
/// A consumer group needs no record of its own: one that has only offsets is loaded as an empty
/// group, which members of either protocol can join. Its retention starts again at `now`.
#[must_use]
pub fn restored_records(
    values: &LastValues,
    topics: &BTreeMap<String, RestoredTopic>,
    now: Timestamp,
    flaws: Flaws,
) -> Vec<Record> {
    let restore = |(key, value): (&[u8], &[u8])| match decode_key(key).ok()? {
        Key::Offset(of) => {
            let (name, partition): (&str, _) = (&of.topic, PartitionIndex(of.partition));
            let (topic, old) = (topics.get(name)?, CommittedOffset::decode(value).ok()?);
            let is_same_topic = old.topic.is_none_or(|id| id == topic.id);
            let kept = topic.offsets.get(&partition).filter(|_| is_same_topic)?;
            // A negative offset means that the group has no position.
            let is_exempt = old.offset.0 < 0 || flaws.has(Flaw::RestoredOffsetsNotClamped);
            let restored = CommittedOffset {
                offset: match is_exempt {
                    true => old.offset,
                    false => old.offset.max(kept.start).min(kept.end),
                },
                // The restored partition's epochs start again.
                leader_epoch: -1,
                metadata: old.metadata,
                at: now,
                expires: None,
                topic: Some(topic.id),
            };
            Some(Record {
                key: offset_key(&of.group, &of.topic, partition),
                value: Some(restored.encode()),
            })
        }
        Key::Other(SHARE_KEY) => {
            let now = Now {
                moment: Moment(0),
                wall: now,
            };
            let (id, _) = share::Group::load(key, value, now).ok()?;
            Some(share::Group::new(id, now).store())
        }
        Key::Group(_) | Key::Consumer { .. } | Key::Other(_) => None,
    };
    values.after(None).filter_map(restore).collect()
}

#[cfg(test)]
mod tests {
    use ottla_protocol::value::Text;

    use super::super::pending::PENDING_KEY;
    use super::super::record::{GroupPart, encode, group_key, part_key};
    use super::super::share::{ShareGroupValue, ShareMember};
    use super::*;

    const TOPIC: TopicId = TopicId([1; 16]);
    const NOW: Timestamp = Timestamp(1_000);

    fn restore(values: &LastValues, flaws: Flaws) -> Vec<Record> {
        let offsets = BTreeMap::from([(PartitionIndex(0), Offset(10)..Offset(20))]);
        let topics = BTreeMap::from([("t".to_owned(), RestoredTopic { id: TOPIC, offsets })]);
        restored_records(values, &topics, NOW, flaws)
    }

    fn committed(topic: &str, partition: i32, id: Option<TopicId>, offset: i64) -> LastValues {
        let value = CommittedOffset {
            offset: Offset(offset),
            leader_epoch: 7,
            metadata: Text::from("m"),
            at: Timestamp(1),
            expires: id.is_none().then_some(Timestamp(2)),
            topic: id,
        };
        let key = offset_key(
            &Text::from("g"),
            &Text::from(topic),
            PartitionIndex(partition),
        );
        let mut values = LastValues::default();
        values.put(&key, Some(&value.encode()));
        values
    }

    fn only_offset(records: &[Record]) -> CommittedOffset {
        assert_eq!(records.len(), 1);
        CommittedOffset::decode(records[0].value.as_ref().unwrap()).unwrap()
    }

    #[test]
    fn offsets_are_limited_to_the_restored_records_and_start_a_new_retention() {
        for (old, new) in [(-1, -1), (3, 10), (15, 15), (20, 20), (21, 20)] {
            for id in [None, Some(TOPIC)] {
                let expected = CommittedOffset {
                    offset: Offset(new),
                    leader_epoch: -1,
                    metadata: Text::from("m"),
                    at: NOW,
                    expires: None,
                    topic: Some(TOPIC),
                };
                let records = restore(&committed("t", 0, id, old), Flaws::default());
                assert_eq!(only_offset(&records), expected);
            }
        }
        let flaws = Flaws::plant(Flaw::RestoredOffsetsNotClamped);
        let records = restore(&committed("t", 0, None, 21), flaws);
        assert_eq!(only_offset(&records).offset, Offset(21));
    }

    #[test]
    fn offsets_of_partitions_that_were_not_restored_are_dropped() {
        let earlier_topic = Some(TopicId([2; 16]));
        for (topic, partition, id) in [("u", 0, None), ("t", 1, None), ("t", 0, earlier_topic)] {
            let values = committed(topic, partition, id, 15);
            assert!(restore(&values, Flaws::default()).is_empty());
        }
    }

    #[test]
    fn members_and_pending_offsets_are_dropped_but_share_groups_stay() {
        let (group, mut values) = (Text::from("g"), LastValues::default());
        values.put(&group_key(&group), Some(b"members"));
        values.put(&part_key(&group, &GroupPart::Epoch), Some(b"epoch"));
        values.put(&PENDING_KEY.to_be_bytes(), Some(b"offset"));
        let share_group = |epoch, members| encode(0, 0, &ShareGroupValue { epoch, members });
        let with_member = share_group(4, vec![ShareMember::default()]);
        values.put(&share::key(&group), Some(&with_member));

        let records = restore(&values, Flaws::default());
        let records: Vec<_> = records.into_iter().map(|it| (it.key, it.value)).collect();
        assert_eq!(
            records,
            [(share::key(&group), Some(share_group(0, Vec::new())))]
        );
    }
}
