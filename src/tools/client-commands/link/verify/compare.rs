//! Finds the first difference between a partition at the source and its mirror.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use ottla_client::reader::FetchedBatch;
use ottla_protocol::record::Record;

use crate::link::reader::{Reader, Verdict, all_records};

const SIDES: [&str; 2] = ["source", "mirror"];
/// The bytes before this position are the base offset, the length and the leader epoch.
const AFTER_EPOCH: usize = 16;

fn only_in(side: usize, offset: i64) -> Verdict {
    Verdict::Different(format!("only the {} has offset {offset}", SIDES[side]))
}

fn check_equal(theirs: &Record, ours: &Record) -> Result<(), Verdict> {
    let fields = [
        ("offset", theirs.offset == ours.offset),
        ("key", theirs.key == ours.key),
        ("value", theirs.value == ours.value),
        ("timestamp", theirs.timestamp == ours.timestamp),
        ("headers", theirs.headers == ours.headers),
    ];
    match fields.iter().find(|(_, is_equal)| !is_equal) {
        Some((field, _)) => Err(Verdict::Different(format!(
            "the records at offset {} differ in their {field}",
            theirs.offset
        ))),
        None => Ok(()),
    }
}

/// Compares all batches, including markers and aborted ones.
pub(super) async fn batches([mut source, mut mirror]: [Reader<'_>; 2]) -> Result<(), Verdict> {
    loop {
        let (theirs, ours) = (source.next_batch().await?, mirror.next_batch().await?);
        let [offset, our_offset] = [&theirs, &ours].map(|it| {
            it.as_ref()
                .map_or(i64::MAX, |it: &FetchedBatch| it.header.base_offset)
        });
        if offset != our_offset {
            return Err(only_in(
                usize::from(our_offset < offset),
                offset.min(our_offset),
            ));
        }
        let Some((theirs, ours)) = theirs.zip(ours) else {
            return Ok(());
        };
        if theirs.bytes[AFTER_EPOCH..] != ours.bytes[AFTER_EPOCH..] {
            all_records(&theirs)?
                .zip(all_records(&ours)?)
                .try_for_each(|(theirs, ours)| check_equal(&theirs?, &ours?))?;
            return Err(Verdict::Different(format!(
                "the batches at offset {offset} differ"
            )));
        }
        if theirs.is_hidden != ours.is_hidden {
            return Err(Verdict::Different(format!(
                "offset {offset} is aborted only in the {}",
                SIDES[usize::from(ours.is_hidden)]
            )));
        }
    }
}

/// The values that one side has and the other lacks, although no later record has replaced them.
/// Keys are hashed to 128 bits, so that the memory does not depend on their size.
#[derive(Default)]
struct Unmatched {
    hashers: [RandomState; 2],
    offsets: [BTreeMap<[u64; 2], i64>; 2],
    /// The tombstones that only one side has.
    tombstones: [BTreeMap<[u64; 2], i64>; 2],
}

impl Unmatched {
    fn key(&self, record: &Record) -> [u64; 2] {
        self.hashers.each_ref().map(|it| it.hash_one(&record.key))
    }

    fn replace(&mut self, side: usize, record: &Record) {
        let key = self.key(record);
        self.offsets[side].remove(&key);
        self.tombstones[side].remove(&key);
    }

    /// Compaction removes tombstones, and records without a key.
    fn only_in(&mut self, side: usize, record: &Record) {
        self.replace(side, record);
        if record.key.is_some() {
            let key = self.key(record);
            let kind = if record.value.is_some() {
                &mut self.offsets
            } else {
                &mut self.tombstones
            };
            kind[side].insert(key, record.offset);
        }
    }

    /// A side may lack a tombstone only if it has also removed the key's value.
    async fn check_deletions(
        &mut self,
        side: usize,
        other: &mut Reader<'_>,
    ) -> Result<(), Verdict> {
        while !self.tombstones[side].is_empty()
            && let Some(record) = other.next_record().await?
        {
            let key = self.key(&record);
            _ = match self.tombstones[side].get(&key) {
                Some(at) if record.value.is_some() && record.offset < *at => {
                    self.offsets[side].insert(key, *at)
                }
                Some(_) => self.offsets[side].remove(&key),
                None => None,
            };
        }
        Ok(())
    }
}

/// Compares the committed records of partitions that are compacted independently.
pub(super) async fn latest_records(
    mut readers: [Reader<'_>; 2],
    range: Range<i64>,
) -> Result<(), Verdict> {
    let (mut unmatched, mut heads) = (Unmatched::default(), [None, None]);
    loop {
        for (head, reader) in heads
            .iter_mut()
            .zip(&mut readers)
            .filter(|it| it.0.is_none())
        {
            *head = reader.next_record().await?;
        }
        let Some(offset) = heads.iter().flatten().map(|it| it.offset).min() else {
            break;
        };
        match heads
            .each_mut()
            .map(|it| it.take_if(|it| it.offset == offset))
        {
            _ if offset < range.start => {}
            [Some(theirs), Some(ours)] => {
                check_equal(&theirs, &ours)?;
                (0..2).for_each(|side| unmatched.replace(side, &ours));
            }
            [Some(record), None] => unmatched.only_in(0, &record),
            [None, Some(record)] => unmatched.only_in(1, &record),
            [None, None] => unreachable!("the offset is that of a record"),
        }
    }

    // A side may have removed a value because of a record that was written during the comparison.
    for (side, other) in readers.iter_mut().rev().enumerate() {
        other.extend().await?;
        while !unmatched.offsets[side].is_empty()
            && let Some(record) = other.next_record().await?
        {
            unmatched.replace(side, &record);
        }
        other.seek(range.start);
        unmatched.check_deletions(side, other).await?;
    }
    let firsts = (0..2).filter_map(|side| Some((*unmatched.offsets[side].values().min()?, side)));
    firsts
        .min()
        .map_or(Ok(()), |(offset, side)| Err(only_in(side, offset)))
}
