//! What was written and read. Writers retry until they are answered, so in the end each offset's
//! fate is known.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_protocol::record::Record;

/// One read from the start to the end.
pub struct Read {
    pub who: String,
    pub records: Vec<Record>,
    /// From log start to the last stable offset, when it ended.
    pub offsets: Range<i64>,
    /// Whether it was quick enough to get the tombstone of each value that it got.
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
    /// Returns the offset behind the last record whose fate is known.
    pub fn end(&self) -> i64 {
        self.written
            .last_key_value()
            .map_or(0, |(offset, _)| offset + 1)
    }

    /// Checks the reads so far. No write may be under way.
    pub fn check_reads(&mut self) {
        for read in std::mem::take(&mut self.reads) {
            self.violations.extend(self.check(&read).err());
        }
    }

    /// Returns the first violation of a read.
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
