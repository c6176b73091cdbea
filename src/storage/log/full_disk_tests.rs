//! Tests of which log operations are rejected on a full disk and which still succeed.

use ottla_base::ids::{LogId, Offset, RaftIndex, Term};

use super::*;
use crate::disk::mem_disk::MemDisk;
use crate::entry::{EntryBody, RaftEntryKind};
use crate::test_kit::{Kit, PARTITION, batch, entry};

fn id(term: u64, index: u64) -> LogId {
    LogId {
        term: Term(term),
        index: RaftIndex(index),
    }
}

#[test]
fn appends_into_reserved_space_succeed_on_a_full_disk() {
    let kit = Kit::new(4000);
    kit.append_raft(1, RaftEntryKind::Blank, b"");
    kit.append(1, batch(0, 1, 3000));
    kit.log.reserve(6000).expect("there is space");
    kit.disk.set_capacity(Some(0));
    kit.append(1, batch(1, 1, 2500));
    kit.append(1, batch(2, 1, 2500));
    kit.append_raft(1, RaftEntryKind::Command, b"of raft's own");
    kit.flush();
    assert!(matches!(kit.log.reserve(1 << 20), Err(LogError::Full)));
    kit.disk.set_capacity(None);
    kit.log.reserve(1 << 20).expect("there is space again");
    let kit = Kit::open(kit.disk.after_power_cut(), 4000, false);
    assert_eq!(kit.log.state().log_end_offset, Offset(3));
}

#[test]
fn an_append_fails_on_a_full_disk_and_succeeds_once_space_is_freed() {
    let kit = Kit::new(1 << 20);
    kit.append_raft(1, RaftEntryKind::Blank, b"");
    kit.disk.set_capacity(Some(0));
    let large = entry(1, 1, EntryBody::Records(batch(1, 1, 3 << 20)));
    assert!(matches!(
        kit.log.append(std::slice::from_ref(&large)),
        Err(LogError::Full)
    ));
    kit.disk.set_capacity(None);
    kit.log.append(&[large]).expect("there is space again");
    kit.flush();
    assert_eq!(kit.log.state().flushed, Some(id(1, 1)));
}

#[test]
fn raft_internal_entries_exceed_the_segment_size_when_a_full_disk_prevents_a_roll() {
    let kit = Kit::new(4000);
    kit.append_raft(1, RaftEntryKind::Blank, b"");
    kit.log.reserve(3900).expect("there is space");
    kit.append(1, batch(0, 1, 3800));
    kit.disk.set_capacity(Some(0));
    assert!(matches!(kit.log.reserve(100), Err(LogError::Full)));
    kit.log
        .reserve_command(100)
        .expect("commands can use the reserve");
    for _ in 0..20 {
        kit.append_raft(2, RaftEntryKind::Command, b"log start");
    }
    kit.append_raft(3, RaftEntryKind::Blank, b"");
    assert_eq!(kit.log.segments().len(), 1);
    assert!(matches!(kit.log.roll(), Err(LogError::Full)));
    kit.flush();
    let kit = Kit::open(kit.disk.after_power_cut(), 4000, false);
    assert_eq!(kit.log.state().last, Some(id(3, 22)));
    kit.append_raft(4, RaftEntryKind::Blank, b"");
}

/// Without the retry, these files would use disk space until the broker restarts.
#[test]
fn segment_removal_blocked_by_a_full_disk_is_retried_once_space_is_freed() {
    let kit = Kit::new(4000);
    for seed in 0..9 {
        kit.append(1, batch(seed, 1, 3000));
    }
    kit.flush();
    kit.disk.set_capacity(Some(0));
    // Use up all of the journal's preallocated space with votes.
    let is_full = || {
        let (tell, told) = std::sync::mpsc::channel();
        let vote = bytes::Bytes::from(vec![1; 50_000]);
        kit.journal.put_vote(
            PARTITION,
            vote,
            Box::new(move |outcome| tell.send(outcome).expect("waited for")),
        );
        told.recv().expect("jobs run inline").is_err()
    };
    while !is_full() {}
    kit.log.purge(id(1, 7)).expect("in the log");
    assert_eq!(kit.log.delete_before(Offset(8)).segments, 8);
    assert_eq!(
        kit.files(".log").len(),
        9,
        "the files are kept until the journal has space to record the purge"
    );
    kit.disk.set_capacity(None);
    assert_eq!(kit.log.delete_before(Offset(8)).segments, 0);
    assert_eq!(kit.files(".log").len(), 1);
}

/// Uses up all free space on the disk.
fn fill(disk: &MemDisk) {
    const LARGE: u64 = 1 << 40;
    disk.set_capacity(Some(LARGE));
    let free = disk::Disk::space(disk).expect("the disk works").free_bytes;
    disk.set_capacity(Some(LARGE - free));
}

/// Reserved space must stay available, because a failed append shuts down the Raft group.
#[test]
fn reserved_space_survives_a_truncation_and_a_roll_on_a_full_disk() {
    let kit = Kit::new(1 << 20);
    kit.append_raft(1, RaftEntryKind::Blank, b"");
    kit.log.reserve(6000).expect("there is space");
    kit.append(1, batch(0, 1, 3000));
    fill(&kit.disk);
    kit.log
        .truncate_from(RaftIndex(1))
        .expect("an empty file needs no space");
    kit.append_raft(2, RaftEntryKind::Blank, b"of the next leader");
    kit.disk.set_capacity(None);
    kit.log.reserve(300_000).expect("there is space");
    kit.log.roll().expect("there is space");
    fill(&kit.disk);
    kit.append(2, batch(1, 1, 299_000));
    kit.flush();
}

#[test]
fn batches_leave_enough_disk_space_for_retention_to_delete_segments() {
    const MIB: u64 = 1 << 20;
    let kit = Kit::new(MIB);
    kit.append_raft(1, RaftEntryKind::Blank, b"");
    kit.disk.set_capacity(Some(64 * MIB));
    let mut number = 0;
    while kit.log.reserve(100_100).is_ok() {
        kit.append(1, batch(number, 1, 100_000));
        number += 1;
    }
    let free = disk::Disk::space(&kit.disk)
        .expect("the disk works")
        .free_bytes;
    assert!((2 * MIB..4 * MIB).contains(&free), "{free} bytes are free");
    kit.log
        .reserve_command(100)
        .expect("commands can use the reserve");
    kit.append_raft(1, RaftEntryKind::Command, b"log start");
    kit.log.roll().expect("a roll can use the reserve");
    kit.flush();
    kit.log.purge(id(1, number)).expect("in the log");
    assert!(kit.log.delete_before(Offset(i64::MAX)).segments > 50);
    kit.log.reserve(100_100).expect("there is space again");
}
