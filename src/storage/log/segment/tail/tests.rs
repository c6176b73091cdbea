//! Tests when a tail is written, and what a failed write leaves behind.

#![allow(clippy::unwrap_used)]

use std::io::ErrorKind;

use ottla_base::ids::Offset;

use super::*;
use crate::disk::mem_disk::MemDisk;
use crate::disk::{Disk, Open};
use crate::entry::EntryBody;
use crate::test_kit::{batch, entry};

struct Appender {
    file: SegmentFile,
    budget: Option<Arc<TailBudget>>,
    appended: Vec<u8>,
}

impl Appender {
    fn new(disk: &MemDisk, name: &str, budget: &Arc<TailBudget>) -> Self {
        let mut this = Self {
            file: SegmentFile::new(disk.open(name, Open::New).unwrap()),
            budget: Some(Arc::clone(budget)),
            appended: Vec::new(),
        };
        this.append(1).unwrap();
        this
    }

    fn append(&mut self, value_bytes: usize) -> io::Result<()> {
        let pos = self.appended.len() as u64;
        let new = entry(1, pos, EntryBody::Records(batch(pos, 1, value_bytes)));
        let stamped = [StampedEntry::new(&new, Offset(0)).unwrap()];
        for slice in stamped[0].slices() {
            self.appended.extend_from_slice(&slice);
        }
        self.file.append(pos, &stamped, self.budget.as_ref())
    }

    /// Returns what a process would find after this one was killed.
    fn written(&self) -> Vec<u8> {
        let mut bytes = vec![0; usize::try_from(self.file.file.len().unwrap()).unwrap()];
        self.file.file.read_at(0, &mut bytes).unwrap();
        bytes
    }
}

fn begun() -> (MemDisk, Arc<TailBudget>, Appender) {
    let (disk, budget) = (MemDisk::inline(), TailBudget::new(Flaws::NONE));
    let appender = Appender::new(&disk, "segment", &budget);
    (disk, budget, appender)
}

#[test]
fn small_appends_are_written_in_large_pieces() {
    let (disk, _, mut appender) = begun();
    let before = disk.ops();
    (0..1000).for_each(|_| appender.append(100).unwrap());
    let pieces = appender.appended.len() / TAIL_BYTES_MAX;
    assert_eq!(disk.ops() - before, pieces as u64);
    appender.file.sync().unwrap();
    assert_eq!(appender.written(), appender.appended);
}

#[test]
fn every_other_use_of_the_file_writes_the_tail_first() {
    let uses: [fn(&mut Appender) -> io::Result<()>; 10] = [
        |it| it.file.len().map(drop),
        |it| it.file.read_at(200, &mut [0; 1]).map(drop),
        |it| it.file.read_direct(200, &mut [0; 1]).map(drop),
        |it| it.file.view(200, 1).map(drop),
        |it| it.file.resident(200, 1).map(drop),
        |it| it.file.set_len(it.appended.len() as u64),
        |it| it.file.sync(),
        |it| it.file.write_back(0..200, Writeback::Start),
        |it| it.append(APPEND_BYTES_MAX),
        |it| {
            it.budget = None;
            it.append(1)
        },
    ];
    for (number, use_file) in uses.into_iter().enumerate() {
        let (_, budget, mut appender) = begun();
        appender.append(100).unwrap();
        assert!(appender.file.has_tail());
        use_file(&mut appender).unwrap();
        assert_eq!(appender.written(), appender.appended, "use {number}");
        assert_eq!(budget.free_bytes.load(Relaxed), BUDGET_BYTES);
    }
}

#[test]
fn the_first_append_after_a_sync_is_written_at_once() {
    let (_, _, mut appender) = begun();
    appender.file.sync().unwrap();
    appender.append(100).unwrap();
    assert_eq!(appender.written(), appender.appended);
}

#[test]
fn a_read_of_written_bytes_leaves_the_tail_in_memory() {
    let (_, _, mut appender) = begun();
    appender.append(APPEND_BYTES_MAX).unwrap();
    let written = appender.appended.len();
    appender.append(100).unwrap();
    appender.file.view(0, written).unwrap();
    assert!(appender.file.has_tail());
}

#[test]
fn appends_are_written_at_once_while_the_budget_is_used_up() {
    let (disk, budget, mut first) = begun();
    let mut second = Appender::new(&disk, "other", &budget);
    budget.free_bytes.store(TAIL_BYTES_MIN, Relaxed);
    first.append(100).unwrap();
    second.append(100).unwrap();
    assert!(first.file.has_tail());
    assert_eq!(second.written(), second.appended);

    drop(first);
    second.append(100).unwrap();
    assert!(second.file.has_tail());
}

#[test]
fn a_failed_write_is_fatal_and_is_not_retried() {
    let (disk, budget, mut appender) = begun();
    appender.append(APPEND_BYTES_MAX / 2).unwrap();
    disk.set_capacity(Some(0));
    let error = appender.file.view(200, 1).unwrap_err();
    assert_eq!(
        error.kind(),
        ErrorKind::Other,
        "not reported as a full disk"
    );
    assert!(budget.failure().is_some());

    disk.set_capacity(None);
    let before = disk.ops();
    assert!(appender.file.sync().is_err());
    assert!(appender.append(100).is_err());
    assert_eq!(disk.ops(), before);
}
