//! The history of writes and reads. Writers retry until they get a response, so the outcome of
//! every write is known at the end of a run.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_protocol::record::Record;

/// One complete read of the partition.
pub struct Read {
    pub who: String,
    pub records: Vec<Record>,
    /// The range from the log start offset to the last stable offset at the end of the read.
    pub offsets: Range<i64>,
    /// Whether the read was fast enough that it must see the tombstone of any deleted value it
    /// read.
    pub sees_deletions: bool,
}

#[derive(Default)]
pub struct History {
    /// Acknowledged records by offset, and whether they are committed.
    pub written: BTreeMap<i64, (Record, bool)>,
    /// Reads that are not checked yet.
    pub reads: Vec<Read>,
    pub violations: Vec<String>,
    pub waits_for: String,
}

impl History {
    /// Returns the offset after the last record whose outcome is known.
    pub fn end(&self) -> i64 {
        self.written
            .last_key_value()
            .map_or(0, |(offset, _)| offset + 1)
    }

    /// Checks the reads recorded so far. Must not be called while a write is in flight.
    pub fn check_reads(&mut self) {
        for read in std::mem::take(&mut self.reads) {
            self.violations.extend(self.check(&read).err());
        }
    }

    /// Checks a read against the writes and returns the first violation as an error.
    pub fn check(&self, read: &Read) -> Result<(), String> {
        let (who, mut table) = (
            format!("{} of {:?}", read.who, read.offsets),
            BTreeMap::new(),
        );
        for record in &read.records {
            match self.written.get(&record.offset) {
                Some((written, true)) if written == record => {}
                Some((written, false)) if written == record => {
                    return Err(format!("aborted-read: {who} has {record:?}"));
                }
                written => {
                    return Err(format!(
                        "inconsistent-offset: {who} has {record:?}, not {written:?}"
                    ));
                }
            }
            if let Some(newer) = table
                .insert(&record.key, record)
                .filter(|before| before.offset >= record.offset)
            {
                return Err(format!("time-travel: {who} has {record:?} after {newer:?}"));
            }
        }
        let committed = self
            .written
            .values()
            .filter(|(it, commits)| *commits && read.offsets.contains(&it.offset));
        let newest: BTreeMap<_, _> = committed.map(|(record, _)| (&record.key, record)).collect();
        for (key, wanted) in newest {
            let got = table
                .get(key)
                .filter(|got| got.value.is_some())
                .map(|got| got.offset);
            let is_right = match wanted.value {
                Some(_) => got == Some(wanted.offset),
                None => got.is_none() || !read.sees_deletions,
            };
            if !is_right {
                return Err(format!(
                    "compaction-loss: {who} ends with the value at {got:?}, not with {wanted:?}"
                ));
            }
        }
        Ok(())
    }
}
