//! The first pass over an export, which detects corruption and collects everything needed before
//! records are written.

use std::collections::BTreeMap;

use ottla_cli_common::connect::Failure;

use super::fingerprint::{Fingerprint, Fingerprints};
use crate::produce::record_bytes;
use crate::topic::archive::{Entry, ExportHeader, Group, Source, Topic};

/// One exported topic, with the data collected for importing it.
#[derive(Debug)]
pub(super) struct TopicContents {
    pub(super) exported: Topic,
    /// The name of the topic in the target cluster.
    pub(super) name: String,
    pub(super) groups: Vec<Group>,
    /// The fingerprints of the records that an interrupted import has already written.
    pub(super) present: Fingerprints,
    /// The fingerprints of the export's leading records, covering the same number of records as
    /// `present`.
    pub(super) beginning: Fingerprints,
    pub(super) whole: Fingerprints,
    pub(super) oldest_timestamp: Option<i64>,
    pub(super) largest_record_bytes: usize,
    /// Maps a partition and committed offset to the new offset of the first record at or after that
    /// offset. The value is `None` until that record is read.
    translated: BTreeMap<(i32, i64), Option<i64>>,
    /// The last exported offset seen in each partition.
    last: BTreeMap<i32, i64>,
}

/// The topics to import, keyed by their index in the export header.
pub(super) type SelectedTopics = BTreeMap<usize, TopicContents>;

impl TopicContents {
    pub(super) fn new(exported: Topic, name: String, groups: Vec<Group>) -> Self {
        let offsets = groups.iter().flat_map(|group| &group.offsets);
        Self {
            translated: offsets
                .map(|it| ((it.partition, it.offset), None))
                .collect(),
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

    fn add(
        &mut self,
        Entry {
            partition, record, ..
        }: &Entry,
    ) {
        let whole = self.whole.entry(*partition).or_default();
        let new_offset = whole.records;
        whole.add(new_offset, record);
        if new_offset
            < self
                .present
                .get(partition)
                .map_or(0, |present| present.records)
        {
            self.beginning.insert(*partition, *whole);
        }

        // The reader has already checked that offsets increase.
        let from = self
            .last
            .insert(*partition, record.offset)
            .map_or(i64::MIN, |last| last + 1);
        for (_, translated) in self
            .translated
            .range_mut((*partition, from)..=(*partition, record.offset))
        {
            *translated = Some(new_offset);
        }

        if record.timestamp >= 0 {
            self.oldest_timestamp = Some(
                self.oldest_timestamp
                    .unwrap_or(i64::MAX)
                    .min(record.timestamp),
            );
        }
        self.largest_record_bytes = self.largest_record_bytes.max(record_bytes(record));
    }

    /// Translates a committed offset from the source cluster to the imported offset of the same
    /// next record.
    pub(super) fn translate(&self, partition: i32, offset: i64) -> i64 {
        let end = || self.whole.get(&partition).map_or(0, |whole| whole.records);
        self.translated
            .get(&(partition, offset))
            .copied()
            .flatten()
            .unwrap_or_else(end)
    }
}

pub(super) fn records(fingerprints: &Fingerprints) -> i64 {
    fingerprints
        .values()
        .map(|it: &Fingerprint| it.records)
        .sum()
}

/// Reads the whole export and fills in `chosen`. `head` is the header from an earlier read, which
/// must not have changed.
pub(super) fn read(
    source: &Source,
    head: &ExportHeader,
    chosen: &mut SelectedTopics,
) -> Result<(), Failure> {
    let mut reader = source.read_again(head, &source.progress("checking"))?;
    while let Some(entry) = reader.next()? {
        if let Some(contents) = chosen.get_mut(&entry.topic) {
            contents.add(&entry);
        }
    }
    Ok(())
}
