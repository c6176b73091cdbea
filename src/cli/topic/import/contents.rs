//! The first pass over an export: it finds damage, and learns all that must be known before a record is written.

use std::collections::BTreeMap;

use super::fingerprint::{Fingerprint, Fingerprints};
use crate::cli::connect::Failure;
use crate::cli::produce::record_bytes;
use crate::cli::topic::archive::{Entry, Group, Head, Source, Topic};

/// One topic of the export, and what becomes of it.
#[derive(Debug)]
pub(super) struct Contents {
    pub(super) exported: Topic,
    /// Its name in the cluster.
    pub(super) name: String,
    pub(super) groups: Vec<Group>,
    /// What the cluster has of it already, after an interrupted import.
    pub(super) present: Fingerprints,
    /// As many of the exported records as `present` has.
    pub(super) beginning: Fingerprints,
    pub(super) whole: Fingerprints,
    pub(super) oldest_timestamp: Option<i64>,
    pub(super) largest_record_bytes: usize,
    /// By partition and committed offset: the new offset of the first record there or behind it, once that is seen.
    translated: BTreeMap<(i32, i64), Option<i64>>,
    /// The last exported offset that was seen in each partition.
    last: BTreeMap<i32, i64>,
}

/// The topics to import, by their places in the head.
pub(super) type Chosen = BTreeMap<usize, Contents>;

impl Contents {
    pub(super) fn new(exported: Topic, name: String, groups: Vec<Group>) -> Self {
        let offsets = groups.iter().flat_map(|group| &group.offsets);
        Self {
            translated: offsets.map(|it| ((it.partition, it.offset), None)).collect(),
            exported,
            name,
            groups,
            present: Fingerprints::new(),
            beginning: Fingerprints::new(),
            whole: Fingerprints::new(),
            oldest_timestamp: None,
            largest_record_bytes: 0,
            last: BTreeMap::new(),
        }
    }

    fn add(&mut self, Entry { partition, record, .. }: &Entry) {
        let whole = self.whole.entry(*partition).or_default();
        let new_offset = whole.records;
        whole.add(new_offset, record);
        if new_offset < self.present.get(partition).map_or(0, |present| present.records) {
            self.beginning.insert(*partition, *whole);
        }
        // The reader has checked that offsets rise.
        let from = self.last.insert(*partition, record.offset).map_or(i64::MIN, |last| last + 1);
        for (_, translated) in self.translated.range_mut((*partition, from)..=(*partition, record.offset)) {
            *translated = Some(new_offset);
        }
        if record.timestamp >= 0 {
            self.oldest_timestamp = Some(self.oldest_timestamp.unwrap_or(i64::MAX).min(record.timestamp));
        }
        self.largest_record_bytes = self.largest_record_bytes.max(record_bytes(record));
    }

    /// Returns the offset at which a group that had committed `offset` reads the same record next.
    pub(super) fn translate(&self, partition: i32, offset: i64) -> i64 {
        let end = || self.whole.get(&partition).map_or(0, |whole| whole.records);
        self.translated.get(&(partition, offset)).copied().flatten().unwrap_or_else(end)
    }
}

pub(super) fn records(fingerprints: &Fingerprints) -> i64 {
    fingerprints.values().map(|it: &Fingerprint| it.records).sum()
}

/// Reads the export to its end. `head` is what an earlier look at it has found.
pub(super) fn read(source: &Source, head: &Head, chosen: &mut Chosen) -> Result<(), Failure> {
    let mut reader = source.read_again(head, &source.progress("checking"))?;
    while let Some(entry) = reader.next()? {
        if let Some(contents) = chosen.get_mut(&entry.topic) {
            contents.add(&entry);
        }
    }
    Ok(())
}
