//! Compares what the clients of both clusters see.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::error_code::ErrorCode;

use super::client::{Client, Log};
use super::producer::Producer;
use super::world::World;
use crate::transactions::context::Context;

impl World {
    /// Checks the entries that a consumer got from `position` on, and returns its next position.
    fn observe(&self, partition: i32, mut position: i64, log: &Log) -> i64 {
        let mut model = self.model();
        for (&offset, (entry, _)) in log {
            let at = (partition, offset);
            // The last offset of a gap has a marker.
            let gap = model
                .gaps
                .get(&partition)
                .filter(|it| it.contains(&position));
            position = gap.map_or(position, |it| it.end - 1);
            assert!(
                offset <= position.max(model.trimmed(partition)),
                "poll-skip: from {position} to {at:?}"
            );
            match entry
                .value
                .map(|it| model.is_committed[it] && !model.force_aborted.contains(&it))
            {
                // The source may have deleted the commit marker too, before it was mirrored.
                Some(true) if model.may_be_incomplete && offset < model.trimmed(partition) => {}
                Some(true) => assert!(entry.is_visible, "committed-hidden: at {at:?}"),
                Some(false) => assert!(!entry.is_visible, "aborted-read: at {at:?}"),
                None => {}
            }
            let first = model.seen.entry(at).or_insert(*entry);
            assert_eq!(first, entry, "inconsistent-offset: at {at:?}");
            position = offset + 1;
        }
        position
    }

    /// Reads all partitions, which must have each acknowledged record once, unless it was deleted.
    pub async fn check_records(&self, side: &Context) -> Vec<Log> {
        let (mut client, mut logs) = (Client::new(side), Vec::new());
        for partition in self.partitions() {
            let log = client.read(partition).await;
            self.observe(partition, 0, &log);
            let (model, mut values) = (self.model(), BTreeSet::new());
            let kept = (partition, model.trimmed(partition))..(partition + 1, 0);
            for (at, value) in model.acked.range(kept) {
                let found = log.get(&at.1).and_then(|it| it.0.value);
                assert_eq!(found, Some(*value), "lost-write: at {at:?}");
            }
            for value in log.values().filter_map(|it| it.0.value) {
                assert!(values.insert(value), "duplicate: value {value}");
            }
            logs.push(log);
        }
        logs
    }

    pub async fn catch_up(&self) {
        let (mut source, mut target) = (Client::new(&self.source), Client::new(&self.target));
        for partition in self.partitions() {
            let is_equal =
                async || source.offsets(partition).await == target.offsets(partition).await;
            self.until("mirror-stuck: its offsets differ", is_equal)
                .await;
        }
    }

    /// Waits for the mirror, compares it with its source, and returns its partitions.
    pub async fn check_equal(&self) -> Vec<Log> {
        self.check_records(&self.source).await;
        self.catch_up().await;
        self.check_records(&self.target).await
    }

    /// Consumes the mirror, and checks it and its group's offsets. Never returns.
    pub async fn follow(&self) {
        let (mut client, mut positions) = (Client::new(&self.target), BTreeMap::new());
        loop {
            for partition in self.partitions() {
                let offsets = client.offsets(partition).await;
                let before = self.model().mirrored.insert(partition, offsets.end);
                assert!(
                    before <= Some(offsets.end),
                    "hw-regress: partition {partition} from {before:?} to {offsets:?}"
                );
                assert!(
                    offsets.start <= self.model().trimmed(partition),
                    "early-delete: partition {partition} has {offsets:?}"
                );
                let position = positions.entry(partition).or_insert(0);
                match client.fetch(partition, offsets.start.max(*position)).await {
                    Ok(log) => *position = self.observe(partition, *position, &log),
                    Err(code) => assert!(
                        *position < self.model().trimmed(partition),
                        "consumer-reset: {code} at {partition}/{position}"
                    ),
                }
            }
            resume_group(&mut client).await;
            self.sleep(200..800).await;
        }
    }

    /// Returns whether the group has the same offsets in both clusters.
    pub async fn is_group_synced(&self) -> bool {
        let source = Client::new(&self.source).committed().await;
        let target = resume_group(&mut Client::new(&self.target)).await;
        source
            .into_iter()
            .map(|(partition, it)| (partition, it.0))
            .eq(target)
    }

    pub async fn check_read_only(&self) {
        let (mut client, partition) = (Client::new(&self.target), self.pick(self.partitions()));
        let refused = Err(ErrorCode::POLICY_VIOLATION);
        let written = Producer::plain(self, &self.target).write(partition).await;
        assert_eq!(written, refused, "mirror-written: Produce");
        let trimmed = client.trim(partition, -1).await;
        assert_eq!(trimmed, refused, "mirror-written: DeleteRecords");
        assert!(!client.grow(9).await, "mirror-written: CreatePartitions");
    }

    /// Checks that the promoted topic has all records, and that the source's consumers can move.
    pub async fn check_promoted(&self) {
        let (mut source, mut target) = (Client::new(&self.source), Client::new(&self.target));
        self.check_records(&self.target).await;
        for partition in self.partitions() {
            let old = source.leader_epoch(partition).await;
            let is_above = async || target.leader_epoch(partition).await > old;
            self.until(
                "leader-epoch-regress: it is not above the source's",
                is_above,
            )
            .await;
        }
        for partition in self.partitions() {
            let log = source.read(partition).await;
            self.observe(partition, 0, &log);
            let positions = log.iter().map(|(offset, (_, epoch))| (*epoch, offset + 1));
            for (epoch, position) in BTreeMap::from_iter(positions) {
                target.validate(partition, position, epoch).await;
            }
        }
    }
}

/// Returns the group's offsets, and checks that a consumer can start at them.
pub async fn resume_group(client: &mut Client) -> Vec<(i32, i64)> {
    let mut offsets = Vec::new();
    for (partition, (offset, epoch)) in client.committed().await {
        let end = client.end(partition).await;
        assert!(
            offset <= end,
            "offset-past-mirror: partition {partition} ends at {end}, its group is at {offset}"
        );
        if epoch >= 0 {
            client.validate(partition, offset, epoch).await;
        }
        offsets.push((partition, offset));
    }
    offsets
}
