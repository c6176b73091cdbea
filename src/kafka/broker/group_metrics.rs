//! Collects consumer group metrics on each scrape of `/metrics`.
//!
//! Collection never blocks a coordinator or wakes a hibernating partition. Each coordinator counts
//! its groups and members between two batches of requests. Offsets are read from the committed
//! state. Lag is computed from the published high watermarks, which come from local replicas where
//! possible and from other brokers otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_controller::ControllerHandle;
use ottla_coordinator::{GroupCoordinators, Work};
use ottla_metrics::{GroupPosition, GroupStats, Metrics};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_raft::Node;
use ottla_replica::ReplicaSet;
use ottla_replica::watermarks::Watermarks;
use ottla_state::groups::record::{CommittedOffset, Key, decode_key};
use ottla_state::groups::shard::GroupShard;
use ottla_state::groups::{classic, consumer};
use ottla_state::last_values::LastValues;
use tokio::sync::{Mutex, oneshot};
use tokio::time::timeout;

use crate::partitions::Partitions;
use crate::remote_offsets::RemoteOffsets;

/// The maximum number of (group, topic) pairs exported. The first pairs by name are chosen, so that
/// the selection is stable.
const MAX_EXPORTED_PAIRS: usize = 1000;
/// Groups with longer names are not exported, because every series repeats the name. Client names
/// have the same limit.
const NAME_BYTES_MAX: usize = 255;
/// The number of keys read each time the coordinator's state is locked.
const KEYS_PER_STEP: usize = 1024;
/// The smallest key that sorts after all offset commit keys.
const OFFSET_KEYS_END: [u8; 2] = [0, 2];
/// The group states that are exported even if no group is in them.
const STATES: [&str; 6] = [
    classic::State::Empty.name(),
    classic::State::Preparing.name(),
    classic::State::Completing.name(),
    classic::State::Stable.name(),
    consumer::State::Assigning.name(),
    consumer::State::Reconciling.name(),
];
/// How long to wait for a coordinator to count its groups. On timeout, its previous counts are
/// exported.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);

/// Collects the consumer group metrics.
pub(super) struct GroupMetricsCollector {
    pub(super) coordinators: Arc<GroupCoordinators>,
    pub(super) controller: Arc<ControllerHandle>,
    pub(super) replicas: Arc<ReplicaSet>,
    pub(super) metrics: Arc<Metrics>,
    node: Arc<Node>,
    remote: Mutex<RemoteOffsets>,
    /// The previous counts of each coordinator. The lock also serializes concurrent scrapes, so
    /// that only one offset scan runs at a time.
    pub(super) last: Mutex<BTreeMap<PartitionId, GroupCounts>>,
}

impl GroupMetricsCollector {
    pub(super) fn of(partitions: &Partitions) -> Self {
        Self {
            coordinators: Arc::clone(&partitions.coordinators),
            controller: Arc::clone(&partitions.controller),
            replicas: Arc::clone(&partitions.replicas),
            metrics: Arc::clone(&partitions.metrics),
            node: Arc::clone(&partitions.node),
            remote: Mutex::default(),
            last: Mutex::default(),
        }
    }

    pub(super) async fn count(&self) {
        let mut last = self.last.lock().await;
        let mut census = BTreeMap::new();
        for id in self.coordinators.ids() {
            let counted = GroupCounts::query(&self.coordinators, id).await;
            census.extend(
                counted
                    .or_else(|| last.remove(&id))
                    .map(|counted| (id, counted)),
            );
        }
        let states = STATES.map(|name| (name.to_owned(), 0)).into();
        let mut figures = GroupStats {
            states,
            ..self.positions().await
        };
        for (state, count) in census.values().flat_map(|census| &census.states) {
            *figures.states.entry((*state).to_owned()).or_default() += count;
        }
        figures.members = census.values().map(|census| census.members).sum();
        *last = census;
        self.metrics.show_groups(figures);
    }

    /// Returns the committed offsets and lag of all groups. The state and member counts are left
    /// empty.
    pub(super) async fn positions(&self) -> GroupStats {
        let mut remote = self.remote.lock().await;
        remote.refresh(&self.node, &self.controller).await;
        let (figures, needed) = self.scan_offsets(&remote).await;
        if !remote.track(&needed) {
            return figures;
        }
        remote.refresh(&self.node, &self.controller).await;
        self.scan_offsets(&remote).await.0
    }

    /// Returns whether the local replica has an up-to-date log, that is, it is neither
    /// lagging nor being rebuilt.
    fn is_in_sync(&self, id: PartitionId) -> bool {
        let me = self.node.me();
        !self.node.behind(id).contains(&me)
            && self
                .controller
                .read(|controller| controller.holders(id).contains(&me))
    }

    /// Scans all committed offsets. Returns the group positions, and the partitions whose high
    /// watermarks must be fetched from other brokers.
    async fn scan_offsets(&self, remote: &RemoteOffsets) -> (GroupStats, BTreeSet<PartitionId>) {
        let (mut walk, mut needed) = (OffsetScan::new(MAX_EXPORTED_PAIRS), BTreeSet::new());
        for id in self.coordinators.ids() {
            let Some(replica) = self.replicas.get(id) else {
                continue;
            };
            walk.begin();
            let mut marks = |id: PartitionId| {
                let id = PartitionId {
                    topic: self.controller.source_of(id.topic),
                    ..id
                };
                let replica = self.replicas.get(id);
                if let Some(replica) = replica.as_ref().filter(|_| self.is_in_sync(id)) {
                    let mut marks = replica.watermarks();
                    if marks.term.is_none() {
                        // A follower's high watermark lags by up to two seconds. Its log end only
                        // differs from the leader's high watermark by the writes in flight.
                        marks.high_watermark = replica.log().state().log_end_offset;
                    }
                    return Some(marks);
                }
                let local = replica.map(|replica| replica.watermarks());
                needed.insert(id);
                let of_peer = remote.get(id).map(|it| Watermarks {
                    log_start: it.start,
                    high_watermark: it.end,
                    ..Default::default()
                });
                of_peer
                    .into_iter()
                    .chain(local)
                    .max_by_key(|marks| marks.high_watermark)
            };
            let topic = |name: &str| self.controller.readable_id(name);
            let mut goes_on = true;
            while goes_on {
                let machine = replica.machine();
                goes_on = {
                    let machine = machine.lock();
                    machine.values().is_some_and(|values| {
                        walk.scan_next(values, KEYS_PER_STEP, topic, &mut marks)
                    })
                };
                tokio::task::yield_now().await;
            }
        }
        (walk.figures(), needed)
    }
}

/// The number of groups in each state and the number of members, for one coordinator.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupCounts {
    states: BTreeMap<&'static str, u64>,
    members: u64,
}

impl GroupCounts {
    /// Requests the group counts from a coordinator. Returns `None` if the coordinator has stopped
    /// or does not respond in time.
    async fn query(coordinators: &GroupCoordinators, id: PartitionId) -> Option<Self> {
        let (tell, told) = oneshot::channel();
        let work: Work<GroupShard> = Box::new(move |turn, ticket| {
            // The send fails if the caller has already timed out.
            let _ = tell.send(Self::of(turn.shard));
            turn.out.respond(ticket, ErrorCode::NONE);
        });
        let asked = async {
            // Ignore the result: the counts are useful even if the coordinator fails to commit its
            // current batch.
            drop(coordinators.call(id, false, work).await);
            told.await.ok()
        };
        timeout(COUNT_TIMEOUT, asked).await.ok().flatten()
    }

    fn of(shard: &GroupShard) -> Self {
        let mut census = Self::default();
        for (state, members) in shard.sizes() {
            *census.states.entry(state).or_default() += 1;
            census.members += u64::try_from(members).expect("a count fits in u64");
        }
        census
    }
}

/// An incremental scan over the committed offsets of all coordinators.
#[derive(Debug)]
struct OffsetScan {
    shown_max: usize,
    shown: BTreeMap<(Text, Text), GroupPosition>,
    left_out: u64,
    /// The last key scanned.
    at: Option<Box<[u8]>>,
    pair: Option<GroupTopicTotals>,
}

/// The (group, topic) pair that the scan is currently accumulating.
#[derive(Debug)]
struct GroupTopicTotals {
    /// The key prefix shared by all committed offsets of this pair.
    prefix: Box<[u8]>,
    /// The group name, topic name and topic id, or `None` if the pair is not exported.
    shown: Option<(Text, Text, TopicId)>,
    position: GroupPosition,
}

impl OffsetScan {
    fn new(shown_max: usize) -> Self {
        Self {
            shown_max,
            shown: BTreeMap::new(),
            left_out: 0,
            at: None,
            pair: None,
        }
    }

    /// Resets the scan position before scanning the next coordinator.
    fn begin(&mut self) {
        (self.at, self.pair) = (None, None);
    }

    /// Scans up to `keys_max` more keys. Returns `false` when no keys remain.
    fn scan_next(
        &mut self,
        values: &LastValues,
        keys_max: usize,
        topic: impl Fn(&str) -> Option<TopicId>,
        mut marks: impl FnMut(PartitionId) -> Option<Watermarks>,
    ) -> bool {
        let mut last = None;
        let from = self.at.take();
        for (key, value) in values.after(from.as_deref()).take(keys_max) {
            if key >= &OFFSET_KEYS_END[..] {
                last = None;
                break;
            }
            last = Some(key);
            let Some((prefix, partition)) = key.split_last_chunk::<4>() else {
                continue;
            };
            if self
                .pair
                .as_ref()
                .is_none_or(|pair| *pair.prefix != *prefix)
            {
                self.end_pair();
                let Ok(Key::Offset(of)) = decode_key(key) else {
                    continue;
                };
                self.pair = Some(self.pair(prefix, of.group, of.topic, &topic));
            }
            let pair = self.pair.as_mut().expect("the pair was set above");
            pair.add(
                PartitionIndex(i32::from_be_bytes(*partition)),
                value,
                &mut marks,
            );
        }
        self.at = last.map(Into::into);
        if self.at.is_none() {
            self.end_pair();
        }
        self.at.is_some()
    }

    fn pair(
        &mut self,
        prefix: &[u8],
        group: Text,
        topic: Text,
        id: impl Fn(&str) -> Option<TopicId>,
    ) -> GroupTopicTotals {
        let id = id(&topic);
        let names = (group, topic);
        let is_full = self.shown.len() >= self.shown_max;
        let is_past = is_full
            && self
                .shown
                .last_key_value()
                .is_none_or(|(last, _)| *last < names);
        // Skip deleted topics without counting them as omitted, because their offsets expire soon.
        let fits = id.is_some()
            && !is_past
            && ottla_base::namespace::local(&names.0).len() <= NAME_BYTES_MAX;
        self.left_out += u64::from(id.is_some() && !fits);
        let shown = id.filter(|_| fits).map(|id| (names.0, names.1, id));
        GroupTopicTotals {
            prefix: prefix.into(),
            shown,
            position: GroupPosition::default(),
        }
    }

    /// Finishes the current (group, topic) pair and stores its totals.
    fn end_pair(&mut self) {
        let Some(GroupTopicTotals {
            shown: Some((group, topic, _)),
            position,
            ..
        }) = self.pair.take()
        else {
            return;
        };
        if position.partitions == 0 {
            return;
        }
        self.shown.insert((group, topic), position);
        if self.shown.len() > self.shown_max {
            self.shown.pop_last();
            self.left_out += 1;
        }
    }

    fn figures(self) -> GroupStats {
        let named = |((group, topic), position): ((Text, Text), _)| {
            ((group.to_string(), topic.to_string()), position)
        };
        let positions = self.shown.into_iter().map(named).collect();
        GroupStats {
            positions,
            left_out: self.left_out,
            ..Default::default()
        }
    }
}

impl GroupTopicTotals {
    fn add(
        &mut self,
        partition: PartitionIndex,
        value: &[u8],
        mut marks: impl FnMut(PartitionId) -> Option<Watermarks>,
    ) {
        let Some((_, _, topic)) = self.shown else {
            return;
        };
        let Ok(committed) = CommittedOffset::decode(value) else {
            return;
        };
        // Skip offsets committed for a deleted topic that had the same name.
        if committed.topic.is_some_and(|of| of != topic) {
            return;
        }
        let (Ok(offset), Some(marks)) = (
            u64::try_from(committed.offset.0),
            marks(PartitionId { topic, partition }),
        ) else {
            return;
        };
        let from = committed.offset.max(marks.log_start);
        let lag = u64::try_from(marks.high_watermark.0.saturating_sub(from.0)).unwrap_or(0);
        let position = &mut self.position;
        position.partitions += 1;
        position.committed = position.committed.saturating_add(offset);
        position.lag = position.lag.saturating_add(lag);
        position.lag_max = position.lag_max.max(lag);
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{Offset, Timestamp};
    use ottla_state::groups::record::{group_key, offset_key};

    use super::*;

    const TOPIC: TopicId = TopicId([1; 16]);

    fn put(
        values: &mut LastValues,
        group: &str,
        topic: &str,
        partition: i32,
        offset: i64,
        of: Option<TopicId>,
    ) {
        let committed = CommittedOffset {
            offset: Offset(offset),
            leader_epoch: -1,
            metadata: Text::default(),
            at: Timestamp(0),
            expires: None,
            topic: of,
        };
        let key = offset_key(&group.into(), &topic.into(), PartitionIndex(partition));
        values.put(&key, Some(&committed.encode()));
    }

    /// Returns watermarks for offsets 100 to 1000 for every partition except 9, which has no local
    /// replica.
    fn marks(id: PartitionId) -> Option<Watermarks> {
        let marks = Watermarks {
            high_watermark: Offset(1000),
            log_start: Offset(100),
            ..Default::default()
        };
        (id.topic == TOPIC && id.partition.0 != 9).then_some(marks)
    }

    fn walk(coordinators: &[&LastValues], shown_max: usize, keys_max: usize) -> GroupStats {
        let mut walk = OffsetScan::new(shown_max);
        for values in coordinators {
            walk.begin();
            while walk.scan_next(
                values,
                keys_max,
                |topic| (topic != "gone").then_some(TOPIC),
                marks,
            ) {}
        }
        walk.figures()
    }

    fn shown(figures: &GroupStats) -> Vec<(&str, &str)> {
        figures
            .positions
            .keys()
            .map(|(group, topic)| (group.as_str(), topic.as_str()))
            .collect()
    }

    #[test]
    fn lag_counts_retained_unconsumed_records_for_any_scan_batch_size() {
        let mut values = LastValues::default();
        put(&mut values, "readers", "a", 0, 400, Some(TOPIC));
        put(&mut values, "readers", "a", 1, 990, None);
        // Offsets below the log start offset, past the end of a truncated log, and for a partition
        // without a local replica.
        put(&mut values, "readers", "b", 0, 30, Some(TOPIC));
        put(&mut values, "readers", "b", 1, 1_000_000, Some(TOPIC));
        put(&mut values, "readers", "b", 9, 7, Some(TOPIC));
        // An offset of -1, an offset for an earlier topic with the same name, and an offset for a
        // deleted topic.
        put(&mut values, "idle", "a", 0, -1, Some(TOPIC));
        put(&mut values, "idle", "b", 0, 5, Some(TopicId([2; 16])));
        put(&mut values, "idle", "gone", 0, 5, None);
        values.put(&group_key(&"readers".into()), Some(b"members"));
        values.put(b"", Some(b"an unknown kind of record"));
        for keys_max in [1, 2, 3, 100] {
            let figures = walk(&[&values], 10, keys_max);
            assert_eq!(
                shown(&figures),
                [("readers", "a"), ("readers", "b")],
                "{keys_max} at once"
            );
            let of = |topic: &str| figures.positions[&("readers".to_owned(), topic.to_owned())];
            assert_eq!(
                of("a"),
                GroupPosition {
                    partitions: 2,
                    committed: 1390,
                    lag: 610,
                    lag_max: 600
                }
            );
            assert_eq!(
                of("b"),
                GroupPosition {
                    partitions: 2,
                    committed: 1_000_030,
                    lag: 900,
                    lag_max: 900
                }
            );
            assert_eq!(figures.left_out, 0);
        }
    }

    #[test]
    fn the_limit_keeps_the_first_groups_by_name_across_coordinators_and_counts_the_rest() {
        let (mut one, mut two) = (LastValues::default(), LastValues::default());
        for (number, name) in ["zebra", "a", "mm", "bb", "long name"]
            .into_iter()
            .enumerate()
        {
            let values = if number % 2 == 0 { &mut one } else { &mut two };
            put(values, name, "t", 0, 500, None);
            put(values, name, "u", 0, 500, None);
        }
        put(&mut one, &"a".repeat(256), "t", 0, 500, None);
        put(&mut two, &"b".repeat(255), "t", 0, 500, None);
        for (shown_max, count) in [(3, 3), (11, 11), (100, 11)] {
            let (figures, turned) = (
                walk(&[&one, &two], shown_max, 2),
                walk(&[&two, &one], shown_max, 3),
            );
            assert_eq!(figures, turned, "the order of coordinators does not matter");
            assert_eq!(figures.positions.len(), count);
            assert_eq!(figures.left_out, 12 - u64::try_from(count).unwrap());
            assert_eq!(shown(&figures)[..3], [("a", "t"), ("a", "u"), ("bb", "t")]);
        }
    }
}
