//! Compares the records of a partition with those of an export by hash, without holding either in
//! memory.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use ottla_cli_common::connect::Failure;
use ottla_client::Client;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::record::Record;

use crate::progress::Progress;
use crate::topic::retry::retry_step;
use crate::topic::scan;
use crate::topic::scan::Scan;

/// A record count and a hash of the records' order, timestamps, keys, values and headers. The hash
/// is comparable only within one process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fingerprint {
    pub(super) records: i64,
    hash: u64,
}

/// The fingerprint of each partition. Empty partitions have no entry.
pub(super) type Fingerprints = BTreeMap<i32, Fingerprint>;

impl Fingerprint {
    /// Adds a record, using `offset` as its offset in the target topic.
    pub(super) fn add(&mut self, offset: i64, record: &Record) {
        let mut hasher = DefaultHasher::new();
        (
            self.hash,
            offset,
            record.timestamp,
            &record.key,
            &record.value,
        )
            .hash(&mut hasher);
        record
            .headers
            .iter()
            .for_each(|header| (&header.key, &header.value).hash(&mut hasher));
        *self = Self {
            records: self.records + 1,
            hash: hasher.finish(),
        };
    }
}

/// Reads all records of a topic and returns the fingerprint of each partition.
pub(super) async fn of_topic(client: &mut Client, name: &str) -> Result<Fingerprints, Failure> {
    let topic = retry_step(client, async |client| Ok(client.topic(name, false).await?)).await?;
    let ranges = scan::ranges(client, name, true).await?;
    let progress = Progress::count(&format!("comparing {name}"), scan::offsets(&ranges));
    let mut found = Fingerprints::new();
    let mut add = |partition: i32, _: &BatchHeader, record: Record| {
        found
            .entry(partition)
            .or_default()
            .add(record.offset, &record);
        Ok(())
    };
    Scan::new(topic, &progress)
        .read(client, ranges, &mut add)
        .await?;
    Ok(found)
}

/// Returns the lowest partition whose fingerprints differ.
pub(super) fn first_difference(one: &Fingerprints, other: &Fingerprints) -> Option<i32> {
    one.keys()
        .chain(other.keys())
        .copied()
        .filter(|partition| one.get(partition) != other.get(partition))
        .min()
}
