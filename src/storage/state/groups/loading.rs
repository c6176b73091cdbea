//! Loads a coordinator's groups from the committed records. Loading is incremental because there
//! may be millions of groups and offsets.

use std::collections::BTreeMap;
use std::fmt;

use ottla_protocol::value::Text;

use super::group::Group;
use super::pending::{PENDING_KEY, PendingOffsets};
use super::record::{GroupValue, Key, decode_key, offsets_of};
use super::scoped::Scoped;
use super::setup::Setup;
use super::share::SHARE_KEY;
use super::streams::record::{self as streams_record, STREAMS_KEY};
use super::{Now, classic, consumer, share, streams};
use crate::last_values::LastValues;
use crate::shard::Loading;

/// The number of bytes after which a loading step ends.
const STEP_BYTES: usize = 1 << 20;

/// The progress of loading a coordinator's groups. The committed records do not change during
/// loading.
pub struct GroupLoader {
    now: Now,
    groups: BTreeMap<Text, Group>,
    consumers: BTreeMap<Text, consumer::Group>,
    streams: BTreeMap<Text, streams::Group>,
    pub(super) pending: PendingOffsets,
    unreadable: Vec<String>,
    /// The key at which the next step starts.
    next: Vec<u8>,
}

impl fmt::Debug for GroupLoader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupLoading")
            .field("next", &self.next)
            .finish_non_exhaustive()
    }
}

impl Loading for GroupLoader {
    fn new(now: Now) -> Self {
        let (groups, consumers) = (BTreeMap::new(), BTreeMap::new());
        Self {
            now,
            groups,
            consumers,
            streams: BTreeMap::new(),
            pending: PendingOffsets::default(),
            unreadable: Vec::new(),
            next: Vec::new(),
        }
    }

    fn go_on(&mut self, values: &LastValues, records_max: usize) -> bool {
        let (mut count, mut bytes) = (0, 0);
        let mut records = values.from(&self.next);
        while let Some((key, value)) = records.next() {
            if count == records_max || bytes >= STEP_BYTES {
                self.next = key.to_vec();
                return true;
            }
            count += 1;
            bytes += key.len() + value.len();
            if let Some(behind) = self.read(key, value) {
                records = values.from(&behind);
            }
        }
        false
    }
}

impl GroupLoader {
    /// Loads one record. Returns a key to skip ahead to, or `None` to continue with the next
    /// record.
    fn read(&mut self, key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let now = self.now;
        match decode_key(key) {
            Ok(Key::Group(key)) => {
                let group = match GroupValue::decode(value) {
                    Ok(value) => classic::Group::stored(key.group.clone(), value, now),
                    Err(error) => {
                        self.unreadable.push(format!(
                            "group {}, which is loaded as an empty group: {error}",
                            key.group
                        ));
                        classic::Group::new(key.group.clone(), now)
                    }
                };
                self.groups.insert(key.group, Group::Classic(group));
            }
            Err(error) => self
                .unreadable
                .push(format!("a key of {} bytes: {error}", key.len())),
            Ok(Key::Offset(of)) => {
                // One offset is enough to show that the group exists. Skip the group's other
                // offsets, since there may be millions.
                self.ensure_group(&of.group);
                return Some(first_key_after(&key[..offsets_of(&of.group).len()]));
            }
            Ok(Key::Consumer { group, part }) => {
                let new = || consumer::Group::new(group.detached(), now);
                let stored = self.consumers.entry(group.detached()).or_insert_with(new);
                if let Err(error) = stored.restore_part(part, value) {
                    self.unreadable
                        .push(format!("a record of group {group}: {error}"));
                }
            }
            Ok(Key::Other(PENDING_KEY)) => {
                match self.pending.restore(key, value).map(|key| decode_key(&key)) {
                    Some(Ok(Key::Offset(of))) => self.ensure_group(&of.group),
                    _ => self
                        .unreadable
                        .push("a pending transactional offset".to_owned()),
                }
            }
            Ok(Key::Other(SHARE_KEY)) => match share::Group::load(key, value, now) {
                Ok((id, group)) => drop(self.groups.insert(id, Group::Share(group))),
                Err(error) => self.unreadable.push(format!("a share group: {error}")),
            },
            Ok(Key::Other(STREAMS_KEY)) => {
                if let Err(error) = self.read_streams_part(key, value) {
                    self.unreadable
                        .push(format!("a record of a streams group: {error}"));
                }
            }
            Ok(Key::Other(_)) => {}
        }
        None
    }

    fn read_streams_part(
        &mut self,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), Box<dyn std::error::Error>> {
        let key = streams_record::decode_key(key)?;
        let new = || streams::Group::new(key.group.detached(), self.now);
        let group = self.streams.entry(key.group.detached()).or_insert_with(new);
        group.restore_part(&key, value)
    }

    fn ensure_group(&mut self, group: &Text) {
        let id = group.detached();
        self.groups
            .entry(id.clone())
            .or_insert_with(|| Group::Classic(classic::Group::new(id, self.now)));
    }

    /// Finishes loading. Returns the groups and a description of each unreadable record. Unreadable
    /// records stay in storage, and their groups start without members.
    pub(super) fn end(self, setup: &Setup) -> (BTreeMap<Text, Group>, Vec<String>) {
        let Self {
            now,
            mut groups,
            consumers,
            streams,
            unreadable,
            ..
        } = self;
        let has_members =
            |group: &Group| matches!(group, Group::Classic(group) if !group.is_vacant());
        for (id, mut group) in consumers {
            // Both forms of a group exist if a migration was only partly committed. Prefer the
            // classic group, which is a single record and therefore complete.
            if !groups.get(&id).is_some_and(has_members) {
                let limits = setup.limits.with_config(&setup.topics.group_config(&id));
                group.finish_restore(now, limits.consumer_session_ms);
                groups.insert(id, Group::Consumer(group));
            }
        }
        for (id, mut group) in streams {
            // As above, a change of the group's type may have been committed only in part.
            if groups.get(&id).is_none_or(Group::is_empty) {
                group.finish_restore(now, &Scoped::new(&setup.topics, &id));
                groups.insert(id, Group::Streams(group));
            }
        }
        for (id, group) in &mut groups {
            if let Group::Share(group) = group {
                group.restart_sessions(now.moment.after(setup.topics.group_config(id).session_ms));
            }
        }
        (groups, unreadable)
    }
}

/// Returns the smallest key that sorts after every key starting with `prefix`. Such a key exists
/// because the version at the start of a key is never all `0xff` bytes.
fn first_key_after(prefix: &[u8]) -> Vec<u8> {
    let last = prefix
        .iter()
        .rposition(|byte| *byte != u8::MAX)
        .expect("a key starts with a version");
    let mut behind = prefix[..=last].to_vec();
    behind[last] += 1;
    behind
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_base::ids::{Offset, PartitionIndex, Timestamp};

    use super::super::Moment;
    use super::super::record::{CommittedOffset, offset_key};
    use super::super::test_topics::TestTopics;
    use super::*;

    const NOW: Now = Now {
        moment: Moment(0),
        wall: Timestamp(0),
    };

    #[test]
    fn the_number_of_loading_steps_depends_on_groups_not_on_offsets() {
        let value = CommittedOffset {
            offset: Offset(1),
            leader_epoch: -1,
            metadata: Text::default(),
            at: Timestamp(0),
            expires: None,
            topic: None,
        };
        // One group ID ends with the highest code point and is also a prefix of another group ID.
        let ids = ["a", "a\u{10ffff}", "a\u{10ffff}b", "b", "group"].map(Text::from);
        let mut values = LastValues::default();
        for id in &ids {
            for partition in 0..1_000 {
                let key = offset_key(id, &Text::from("t"), PartitionIndex(partition));
                values.put(&key, Some(&value.encode()));
            }
        }
        let mut loading = GroupLoader::new(NOW);
        let mut steps = 1;
        while loading.go_on(&values, 2) {
            steps += 1;
        }
        assert_eq!(steps, 3, "each step loads two groups");
        let (groups, unreadable) = loading.end(&Setup {
            limits: Default::default(),
            topics: Arc::new(TestTopics::default()),
        });
        assert_eq!(
            (groups.into_keys().collect(), unreadable),
            (ids.to_vec(), Vec::new())
        );
    }
}
