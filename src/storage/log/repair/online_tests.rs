//! Tests that online repair fixes every kind of corruption with another replica's entries, and
//! rejects entries that do not match.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::{LogId, Offset, RaftIndex};
use ottla_base::sync::Mutex;

use crate::disk::mem_disk::MemDisk;
use crate::disk::{Disk, Open};
use crate::entry::RaftEntryKind;
use crate::partition_log::CorruptionHandler;
use crate::repair::online::OnlineRepairError;
use crate::test_kit::{Kit, PARTITION, batch};
use crate::*;

const SEGMENT_BYTES: u64 = 2500;

/// Creates a fully flushed log with several segments and terms, and Raft-internal entries between
/// the batches. Every third seed also gets a checkpoint. Logs with the same seed differ only in
/// their segment boundaries.
fn replica(seed: u64, segment_bytes: u64) -> Kit {
    let kit = Kit::new(segment_bytes);
    kit.append_raft(1, RaftEntryKind::Membership, b"three voters");
    for number in 0..30 {
        let term = 1 + number / 6;
        match number % 6 {
            0 => drop(kit.append_raft(term, RaftEntryKind::Blank, b"")),
            4 => drop(kit.append_raft(term, RaftEntryKind::Command, b"a command")),
            size => drop(kit.append(
                term,
                batch(
                    seed * 100 + number,
                    1 + usize::try_from(size).expect("small"),
                    150,
                ),
            )),
        }
        if number == 13 && seed.is_multiple_of(3) {
            kit.checkpoint(0);
        }
    }
    kit.flush();
    kit.log.mark_flushed();
    kit.sync_journal();
    kit
}

fn logs(disk: &MemDisk) -> BTreeMap<String, Vec<u8>> {
    let dir = directory(PARTITION);
    let read = |name: String| {
        let file = disk
            .open(&format!("{dir}/{name}"), Open::ReadOnly)
            .expect("there");
        let mut bytes = vec![0; usize::try_from(file.len().expect("a length")).expect("small")];
        file.read_at(0, &mut bytes).expect("read");
        (name, bytes)
    };
    let names = disk
        .list(&dir)
        .expect("there")
        .into_iter()
        .map(|entry| entry.name);
    names
        .filter(|name| name.ends_with(".log"))
        .map(read)
        .collect()
}

fn path(name: &str) -> String {
    format!("{}/{name}", directory(PARTITION))
}

/// Repairs all corruption in `log` with entries from `from`, a few at a time.
fn repair_from(log: &Log, from: &Log) -> Result<(), OnlineRepairError> {
    loop {
        let found = log.gaps()?;
        let Some(mut gap) = found.gaps.into_iter().next() else {
            assert!(found.unproven.is_empty(), "{:?}", found.unproven);
            return Ok(());
        };
        loop {
            let lent = from.read_for_repair(gap.wanted(), gap.witness, 400)?;
            if log.repair_range(&mut gap, &lent)? {
                break;
            }
        }
    }
}

/// Returns a log's entries as read by index, its bytes as fetched by a consumer, and its epoch
/// table.
fn contents(kit: &Kit) -> (Vec<entry::StoredEntry>, Vec<u8>, Vec<epochs::EpochStart>) {
    let state = kit.log.state();
    let end = state.last.expect("there are entries").index.next();
    let stored = kit
        .log
        .read_entries(RaftIndex(0)..end, u64::MAX)
        .expect("all can be read");
    let (mut at, mut fetched) = (0, Vec::new());
    while at < state.log_end_offset.0 {
        let bytes = kit.read(at, 600, state.log_end_offset.0).expect("served");
        let mut rest = &bytes[..];
        while let Ok(header) = ottla_protocol::batch::BatchHeader::parse(rest) {
            at = header.next_offset();
            rest = &rest[header.size_bytes()..];
        }
        fetched.extend_from_slice(&bytes);
    }
    (stored, fetched, kit.log.epochs())
}

/// Asserts that two logs have the same contents through every read path.
fn assert_same(one: &Kit, other: &Kit, what: &str) {
    let (one, other) = (contents(one), contents(other));
    let differ = one.0.iter().zip(&other.0).find(|(one, other)| one != other);
    assert!(
        differ.is_none() && one.0.len() == other.0.len(),
        "{what}: entry {:?}",
        differ.map(|(one, _)| one.id)
    );
    assert_eq!(one.2, other.2, "{what}");
    assert!(
        one.1 == other.1,
        "{what}: the fetched data differs ({} and {} bytes)",
        one.1.len(),
        other.1.len()
    );
}

/// Asserts that a log has no corruption, and that its files match `before` up to the end of the
/// data.
fn assert_whole(kit: &Kit, before: &BTreeMap<String, Vec<u8>>, what: &str) {
    assert!(
        kit.log.damage().is_empty(),
        "{what}: {:?}",
        kit.log.damage()
    );
    for (name, bytes) in before {
        let now = &logs(&kit.disk)[name];
        let shorter = now.len().min(bytes.len());
        assert!(
            now[..shorter] == bytes[..shorter],
            "{what}: {name} has its original contents"
        );
        assert!(
            now[shorter..]
                .iter()
                .chain(&bytes[shorter..])
                .all(|byte| *byte == 0),
            "{what}: {name}"
        );
    }
}

#[test]
fn a_flipped_bit_is_repaired_from_a_peer_and_nothing_else_changes() {
    let mut found = 0;
    for seed in 0..300 {
        let (kit, peer) = (replica(seed, SEGMENT_BYTES), replica(seed, 1700));
        let disk = kit.disk.crash_process();
        let before = logs(&disk);
        let (name, len) = before
            .iter()
            .map(|(name, bytes)| (name, bytes.len()))
            .nth(usize::try_from(seed).expect("small") % before.len())
            .expect("some");
        let pos = (seed * 7919) % u64::try_from(len).expect("small");
        disk.flip_bit(&path(name), pos, u32::try_from(seed % 8).expect("small"))
            .expect("there");
        let kit = Kit::open(disk, SEGMENT_BYTES, seed % 2 == 0);
        // The scrub finds corruption in the parts that recovery does not scan.
        let mut place = None;
        loop {
            place = kit
                .log
                .scrub(place, 300, false)
                .expect("the disk works")
                .next;
            if place.is_none() {
                break;
            }
        }
        found += u64::from(!kit.log.damage().is_empty());
        repair_from(&kit.log, &peer.log)
            .unwrap_or_else(|error| panic!("seed {seed}, {name} at {pos}: {error}"));
        assert_whole(&kit, &before, &format!("seed {seed}"));
        assert_same(&kit, &peer, &format!("seed {seed}"));
        let kit = Kit::open(kit.disk.after_power_cut(), SEGMENT_BYTES, false);
        assert!(
            !kit.recovered.forgotten && kit.recovered.damage.is_empty(),
            "seed {seed}: {:?}",
            kit.recovered
        );
        assert_same(&kit, &peer, &format!("seed {seed}"));
    }
    assert!(found > 250, "corruption was detected in only {found} runs");
}

/// A wrong length or offset count makes a header point to a boundary that does not exist.
#[test]
fn a_header_with_a_wrong_end_is_repaired_whichever_reader_finds_it() {
    let peer = replica(3, 1700);
    let state = peer.log.state();
    let (end, entries) = (state.log_end_offset, state.last.expect("entries").index.0);
    // Reading backward makes each reader skip over the corrupt entry first.
    let readers: [&dyn Fn(&Kit); 3] = [
        &|kit| (0..end.0).rev().for_each(|at| drop(kit.read(at, 1, end.0))),
        &|kit| {
            for at in (0..end.0).rev() {
                drop(kit.log.read_copy(Offset(at), 1, end));
            }
        },
        &|kit| {
            for at in (0..=entries).rev().map(RaftIndex) {
                drop(kit.log.read_entries(at..at.next(), 1));
            }
        },
    ];

    let original = replica(3, SEGMENT_BYTES).disk;
    let before = logs(&original);
    let mut flips = Vec::new();
    for (name, bytes) in &before {
        let mut pos = 0;
        while let Ok(header) = ottla_protocol::batch::BatchHeader::parse(&bytes[pos..]) {
            // The low bits of the length and of the last offset delta.
            for (byte, bit) in [(10, 0), (10, 1), (11, 0), (11, 6), (26, 0), (26, 2)] {
                flips.push((path(name), pos as u64 + byte, bit));
            }
            pos += header.size_bytes();
        }
    }

    for (path, pos, bit) in flips {
        for (case, read) in readers.iter().cycle().take(6).enumerate() {
            let what = format!("{path}, byte {pos}, bit {bit}, case {case}");
            let mut kit = Kit::open(
                replica(3, SEGMENT_BYTES).disk.crash_process(),
                SEGMENT_BYTES,
                false,
            );
            contents(&kit);
            kit.disk.flip_bit(&path, pos, bit).expect("there");
            if case >= readers.len() {
                kit = Kit::open(kit.disk.crash_process(), SEGMENT_BYTES, false);
            }
            kit.disk.set_cold(&path).expect("there");
            read(&kit);
            readers[2](&kit);
            repair_from(&kit.log, &peer.log).unwrap_or_else(|error| panic!("{what}: {error}"));
            assert_whole(&kit, &before, &what);
            assert_same(&kit, &peer, &what);
        }
    }
}

#[test]
fn data_that_the_kernel_reads_ahead_is_verified_before_it_is_served() {
    let kit = Kit::new(1 << 30);
    for seed in 0..60 {
        kit.append(1, batch(seed, 1, 100_000));
    }
    kit.flush();
    let path = path(&kit.files(".log")[0]);
    kit.disk.flip_bit(&path, 5_050_000, 0).expect("there");
    kit.disk.set_cold(&path).expect("there");

    kit.read(0, 1, 60).expect("served");
    // This loads the whole file behind the log's back.
    logs(&kit.disk);
    assert!(matches!(kit.read(50, 1, 60), Err(ReadError::Corrupt(_))));
}

#[test]
fn a_cold_read_does_not_load_far_beyond_its_visible_end() {
    let kit = Kit::new(1 << 30);
    for seed in 0..60 {
        kit.append(1, batch(seed, 1, 100_000));
    }
    kit.flush();
    let path = path(&kit.files(".log")[0]);
    kit.disk.set_cold(&path).expect("there");

    kit.read(0, 50 << 20, 1).expect("served");
    let later = kit.log.read(Offset(50), 1, Offset(60));
    assert!(matches!(later, Ok(LogReadOutcome::NeedsDevice(_))));
}

#[test]
fn a_copy_with_a_wrong_leader_epoch_is_not_served() {
    let kit = Kit::new(1 << 20);
    kit.append(1, batch(0, 1, 100));
    kit.disk
        .flip_bit(&path(&kit.files(".log")[0]), 15, 3)
        .expect("there");
    let read = kit.log.read_copy(Offset(0), 1, Offset(1));
    assert!(matches!(read, Err(ReadError::Corrupt(_))));
}

#[test]
fn multiple_corrupt_ranges_are_repaired_from_a_peer() {
    let mut forgotten = 0;
    for seed in 0..100 {
        let (kit, peer) = (replica(seed, SEGMENT_BYTES), replica(seed, 4000));
        let disk = kit.disk.crash_process();
        let before = logs(&disk);
        for (number, (name, bytes)) in (0..).zip(&before) {
            for part in 1..4 {
                let len = u64::try_from(bytes.len()).expect("small");
                disk.flip_bit(
                    &path(name),
                    (seed * 613 + number * 37 + part * len / 4) % len,
                    3,
                )
                .expect("there");
            }
        }
        let kit = Kit::open(disk, SEGMENT_BYTES, false);
        if kit.recovered.forgotten {
            // The tail is too corrupt to identify its original entries, so the replica would have
            // to be rebuilt.
            forgotten += 1;
            continue;
        }
        let mut place = None;
        while let Some(next) = kit
            .log
            .scrub(place, 300, false)
            .expect("the disk works")
            .next
        {
            place = Some(next);
        }
        repair_from(&kit.log, &peer.log).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert_whole(&kit, &before, &format!("seed {seed}"));
        assert_same(&kit, &peer, &format!("seed {seed}"));
    }
    assert!(
        forgotten <= 5,
        "{forgotten} of 100 logs report lost entries"
    );
}

#[test]
fn truncated_segment_files_are_restored_from_a_peer() {
    for seed in 0..60 {
        let (kit, peer) = (replica(seed, SEGMENT_BYTES), replica(seed, 4000));
        let disk = kit.disk.crash_process();
        let before = logs(&disk);
        let sealed: Vec<_> = before.iter().take(before.len() - 1).collect();
        let (name, bytes) = sealed[usize::try_from(seed).expect("small") % sealed.len()];
        let len = u64::try_from(bytes.len()).expect("small");
        disk.open(&path(name), Open::Existing)
            .expect("there")
            .set_len((seed * 131) % len)
            .expect("the disk works");
        let kit = Kit::open(disk, SEGMENT_BYTES, false);
        if kit.recovered.forgotten {
            continue;
        }
        let mut place = None;
        while let Some(next) = kit
            .log
            .scrub(place, 3000, false)
            .expect("the disk works")
            .next
        {
            place = Some(next);
        }
        repair_from(&kit.log, &peer.log).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert_same(&kit, &peer, &format!("seed {seed}"));
        let kit = Kit::open(kit.disk.after_power_cut(), SEGMENT_BYTES, false);
        assert!(
            kit.recovered.damage.is_empty(),
            "seed {seed}: {:?}",
            kit.recovered
        );
        assert_same(&kit, &peer, &format!("seed {seed}"));
    }
}

/// Returns a log with corruption in two segments, and the original contents of its files.
fn damaged(seed: u64) -> (Kit, BTreeMap<String, Vec<u8>>) {
    let kit = replica(1, SEGMENT_BYTES);
    let disk = kit.disk.crash_process().seeded(seed);
    let before = logs(&disk);
    let names: Vec<_> = before.keys().cloned().collect();
    disk.flip_bit(&path(&names[1]), 700, 1).expect("there");
    disk.flip_bit(&path(&names[2]), 20, 1).expect("there");
    (Kit::open(disk, SEGMENT_BYTES, false), before)
}

#[test]
fn an_interrupted_repair_is_completed_by_the_next_one() {
    let peer = replica(1, SEGMENT_BYTES);
    let (kit, _) = damaged(0);
    assert_eq!(kit.recovered.damage.len(), 2, "{:?}", kit.recovered);
    let first = kit.disk.ops();
    repair_from(&kit.log, &peer.log).expect("the disk works");
    let ops = kit.disk.ops();
    assert!(ops >= first + 4, "two writes and two syncs at least");
    for op in first..ops {
        for cut in [true, false] {
            let (kit, before) = damaged(op);
            match cut {
                true => kit.disk.cut_power_at(op),
                false => kit.disk.kill_at(op),
            }
            assert!(repair_from(&kit.log, &peer.log).is_err());
            let disk = if cut {
                kit.disk.after_power_cut()
            } else {
                kit.disk.crash_process()
            };
            let kit = Kit::open(disk, SEGMENT_BYTES, false);
            assert!(
                !kit.recovered.forgotten && kit.recovered.cut.is_none(),
                "cut at {op}: {:?}",
                kit.recovered
            );
            repair_from(&kit.log, &peer.log).expect("the disk works");
            assert_whole(&kit, &before, &format!("cut at {op}"));
            assert_same(&kit, &peer, "repaired");
        }
    }
}

#[test]
fn repair_rejects_empty_truncated_corrupt_or_extra_entries_from_a_peer() {
    let peer = replica(1, SEGMENT_BYTES);
    let (kit, _) = damaged(0);
    let unchanged = logs(&kit.disk);
    let mut gap = kit.log.gaps().expect("the disk works").gaps.remove(0);
    let good = peer
        .log
        .read_for_repair(gap.wanted(), gap.witness, u64::MAX)
        .expect("it has them");
    let mut refused = |lent: Bytes, what: &str| {
        let error = kit.log.repair_range(&mut gap, &lent).expect_err(what);
        assert!(
            matches!(error, OnlineRepairError::Unfit { .. }),
            "{what}: {error}"
        );
        assert_eq!(logs(&kit.disk), unchanged, "{what}");
    };
    refused(Bytes::new(), "nothing");
    for cut in 1..good.len() {
        refused(good.slice(..cut), "a truncated entry");
    }
    for at in 0..good.len() {
        let mut bad = good.to_vec();
        bad[at] ^= 4;
        refused(bad.into(), "a flipped bit");
    }
    refused(
        [&good[..], &good[..]].concat().into(),
        "more entries than requested",
    );
    assert!(kit.log.repair_range(&mut gap, &good).expect("it fits"));
}

#[test]
fn a_replica_with_a_divergent_log_refuses_to_serve_a_repair() {
    let (kit, _) = damaged(0);
    let gap = kit.log.gaps().expect("the disk works").gaps.remove(0);
    let other = Kit::new(SEGMENT_BYTES);
    for number in 0..40 {
        other.append(9, batch(number, 1, 100));
    }
    let refused = other
        .log
        .read_for_repair(gap.wanted(), gap.witness, u64::MAX);
    assert!(
        matches!(refused, Err(LogError::NoSuchEntries { .. })),
        "{refused:?}"
    );
    let beyond = LogId {
        index: RaftIndex(gap.wanted().start.0),
        ..gap.witness
    };
    let peer = replica(1, SEGMENT_BYTES);
    if gap.wanted().end.0 > beyond.index.0 + 1 {
        assert!(
            peer.log
                .read_for_repair(gap.wanted(), beyond, u64::MAX)
                .is_err(),
            "a witness before the range proves nothing"
        );
    }
}

#[test]
fn repair_rewrites_only_the_corrupt_entry_of_a_segment_without_an_index() {
    // Without an index to locate the next entry, one corrupt entry makes the entire segment count
    // as corrupt.
    let kit = replica(2, SEGMENT_BYTES);
    let disk = kit.disk.crash_process();
    let before = logs(&disk);
    let name = before.keys().nth(1).expect("several").clone();
    disk.flip_bit(&path(&name), 2, 0).expect("there");
    for entry in disk.list(&directory(PARTITION)).expect("there") {
        if entry.name.ends_with(".index") {
            disk.remove_file(&path(&entry.name)).expect("there");
        }
    }
    let kit = Kit::open(disk, SEGMENT_BYTES, true);
    let first: i64 = name
        .split('-')
        .nth(1)
        .and_then(|part| part.parse().ok())
        .expect("an offset");
    let end = kit.log.state().log_end_offset;
    assert!(kit.read(first, 99, end.0).is_err());
    let bytes_before = kit.disk.counters().bytes_written;
    let peer = replica(2, SEGMENT_BYTES);
    repair_from(&kit.log, &peer.log).expect("the disk works");
    assert_whole(&kit, &before, "repaired");
    let written = kit.disk.counters().bytes_written - bytes_before;
    assert!(
        written < 1200,
        "one entry was written, not all: {written} bytes"
    );
    assert_same(&kit, &peer, "repaired");
}

#[derive(Default)]
struct RecordingHandler(Arc<Mutex<Vec<CorruptRange>>>);

impl CorruptionHandler for RecordingHandler {
    fn found(&self, damage: &CorruptRange) {
        self.0.lock().push(damage.clone());
    }
    fn remains(&self) {}
    fn mends(&self) -> bool {
        true
    }
}

#[test]
fn a_scrub_finds_corruption_in_unread_data_and_reports_it_once() {
    let kit = replica(1, SEGMENT_BYTES);
    let name = kit.files(".log")[2].clone();
    let heard = RecordingHandler::default();
    let told = Arc::clone(&heard.0);
    kit.log.set_damage_handler(Box::new(heard));
    let scrub = || {
        let (mut place, mut bytes) = (None, 0);
        loop {
            let done = kit.log.scrub(place, 500, false).expect("the disk works");
            (place, bytes) = (done.next, bytes + done.bytes);
            if place.is_none() {
                return (bytes, done.rewritten);
            }
        }
    };
    assert!(scrub().0 > 5000 && told.lock().is_empty());
    kit.disk.flip_bit(&path(&name), 900, 5).expect("there");
    scrub();
    let found = told.lock().clone();
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(
        found[0].path.ends_with(&name) && found[0].position.contains(&900),
        "{found:?}"
    );
}

#[test]
fn a_scrub_rewrites_data_that_is_corrupt_on_disk_but_intact_in_the_page_cache() {
    let kit = replica(1, SEGMENT_BYTES);
    let name = kit.files(".log")[1].clone();
    let before = logs(&kit.disk);
    kit.disk.rot_bit(&path(&name), 900, 5).expect("there");
    let (mut place, mut rewritten) = (None, 0);
    loop {
        let done = kit.log.scrub(place, 500, false).expect("the disk works");
        (place, rewritten) = (done.next, rewritten + done.rewritten);
        if place.is_none() {
            break;
        }
    }
    assert_eq!(rewritten, 1);
    assert!(kit.log.damage().is_empty(), "{:?}", kit.log.damage());
    let disk = kit.disk.after_power_cut();
    for (name, bytes) in before {
        let now = &logs(&disk)[&name];
        assert!(
            now.starts_with(&bytes[..now.len().min(bytes.len())]),
            "{name} has its original contents on disk"
        );
    }
    let kit = Kit::open(disk, SEGMENT_BYTES, false);
    assert!(kit.recovered.damage.is_empty() && kit.log.state().log_end_offset > Offset(0));
}

#[test]
fn a_closed_log_rejects_repairs_and_scrub_rewrites() {
    let (kit, peer) = (damaged(0).0, replica(1, SEGMENT_BYTES));
    let mut gap = kit.log.gaps().expect("the disk works").gaps.remove(0);
    let lent = peer
        .log
        .read_for_repair(gap.wanted(), gap.witness, u64::MAX)
        .expect("it has them");
    kit.log.close();
    let ops = kit.disk.ops();
    let outcome = kit.log.repair_range(&mut gap, &lent);
    assert!(
        matches!(outcome, Err(OnlineRepairError::Log(LogError::Closed))),
        "{outcome:?}"
    );
    assert_eq!(kit.disk.ops(), ops, "a closed log must not touch its files");

    let name = peer.files(".log")[1].clone();
    peer.disk.rot_bit(&path(&name), 900, 5).expect("there");
    peer.log.close();
    let (ops, mut place) = (peer.disk.ops(), None);
    let scrubbed = loop {
        match peer.log.scrub(place, 500, false) {
            Ok(done) if done.next.is_some() => place = done.next,
            scrubbed => break scrubbed,
        }
    };
    assert!(matches!(scrubbed, Err(LogError::Closed)), "{scrubbed:?}");
    assert_eq!(peer.disk.ops(), ops);
}

#[test]
fn known_corruption_below_the_checkpoint_is_rechecked_after_a_restart() {
    let kit = replica(3, SEGMENT_BYTES);
    let name = kit.files(".log")[0].clone();
    let disk = kit.disk.crash_process();
    disk.flip_bit(&path(&name), 900, 5).expect("there");
    let open = || Kit::open(disk.clone(), SEGMENT_BYTES, false);
    let first = open();
    assert!(
        first.recovered.damage.is_empty(),
        "recovery does not scan below the checkpoint"
    );
    let end = first.log.state().last.expect("there are entries").index;
    assert!(
        first
            .log
            .read_entries(RaftIndex(0)..end, u64::MAX)
            .is_ok_and(|stored| stored.len() < 10)
    );
    let met = first.log.damage();
    assert_eq!(met.len(), 1);
    let again = open();
    again.log.recheck(&met).expect("the disk works");
    assert_eq!(again.log.damage(), met);
    disk.flip_bit(&path(&name), 900, 5).expect("there");
    let whole = open();
    whole.log.recheck(&met).expect("the disk works");
    assert!(whole.log.damage().is_empty());
}

#[test]
fn a_scrub_reads_the_tail_of_an_idle_log_but_skips_that_of_an_active_one() {
    let kit = replica(1, 1 << 20);
    let [name] = &kit.files(".log")[..] else {
        panic!("one segment")
    };
    kit.disk.rot_bit(&path(name), 900, 5).expect("there");
    let busy = kit.log.scrub(None, 1 << 20, false).expect("the disk works");
    assert_eq!(
        (busy.bytes, busy.rewritten),
        (0, 0),
        "the tail of an active log is skipped"
    );
    let at_rest = kit.log.scrub(None, 1 << 20, true).expect("the disk works");
    assert_eq!(at_rest.rewritten, 1, "{at_rest:?}");
    let again = kit.log.scrub(None, 1 << 20, true).expect("the disk works");
    assert_eq!(
        (again.rewritten, again.bytes),
        (0, kit.log.size_bytes()),
        "the entire log is intact"
    );
}

#[test]
fn a_log_missing_its_first_segment_serves_the_rest_and_is_repaired_from_a_peer() {
    // Cover logs with and without a checkpoint, after a clean shutdown and after a crash.
    for (seed, clean) in [(1, false), (1, true), (3, false), (3, true)] {
        let what = format!("seed {seed}, clean: {clean}");
        let (kit, peer) = (replica(seed, SEGMENT_BYTES), replica(seed, 4000));
        let disk = kit.disk.crash_process();
        let names: Vec<String> = logs(&disk).into_keys().collect();
        disk.remove_file(&path(&names[0])).expect("there");
        let kit = Kit::open(disk, SEGMENT_BYTES, clean);
        assert!(
            !kit.recovered.forgotten && kit.recovered.cut.is_none(),
            "{what}: {:?}",
            kit.recovered
        );
        let [lost] = &kit.log.damage()[..] else {
            panic!("{what}: {:?}", kit.log.damage())
        };
        assert_eq!(lost.indexes.start, RaftIndex(0), "{what}");
        let end = kit.log.state().log_end_offset;
        assert_eq!(end, peer.log.state().log_end_offset, "{what}");
        assert!(
            matches!(kit.read(0, 99, end.0), Err(ReadError::Corrupt(_))),
            "{what}"
        );
        assert!(
            !kit.read(lost.offsets.end.0, 99, end.0)
                .expect("served")
                .is_empty(),
            "{what}"
        );
        repair_from(&kit.log, &peer.log).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_same(&kit, &peer, &what);
        let kit = kit.restart(SEGMENT_BYTES);
        assert!(
            kit.recovered.damage.is_empty(),
            "{what}: {:?}",
            kit.recovered
        );
        assert_same(&kit, &peer, &what);
    }
}
