//! Tests copying cleaned segments, and how corruption in them is detected by the scrub, repaired by
//! a copy, or discarded by an offline repair.

use std::sync::Arc;

use ottla_base::ids::Offset;
use ottla_protocol::batch::BatchHeader;

use super::set::CleanedSet;
use super::test_kit::{OPTIONS, Replica, TestRng};
use super::test_model::Outcome;
use super::{CleanError, CleanOptions, CleanedChunk, CleanedCopy};
use crate::disk::mem_disk::MemDisk;
use crate::disk::{Disk, Open};
use crate::journal::Journal;
use crate::name::cleaned_directory;
use crate::repair::{ExaminedLog, examine};
use crate::test_kit::PARTITION;
use crate::{Log, LogConfig, LogError, PreviousShutdown};

fn complete(
    mut copy: CleanedCopy,
    lender: &Replica,
    borrower: &mut Replica,
) -> Result<(), CleanError> {
    while !copy.remaining_offsets().is_empty() {
        copy.write_chunk(
            &lender
                .log
                .read_cleaned_chunk(copy.remaining_offsets(), 300)?,
        )?;
    }
    borrower.swap(copy.into_swap())
}

#[derive(Clone, Copy, Debug)]
enum InjectedCorruption {
    Flip(u64),
    Shorten(u64),
    Remove,
    RemoveAll,
}

/// Calls `each` with several copies of the replica's disk. In each copy, the second cleaned segment
/// is corrupted in a different way.
fn for_each_corruption(whole: &Replica, each: impl Fn(MemDisk) -> Outcome) -> Outcome {
    let path = &whole.cleaned_paths()[1];
    let len = whole.log.readable_segments()[1].size_bytes;
    // The CRC does not cover the first 17 bytes of an entry.
    let flips = (0..17)
        .chain((17..len).step_by(13))
        .map(InjectedCorruption::Flip);
    for harm in flips
        .chain([0, 30, len / 2, len - 1].map(InjectedCorruption::Shorten))
        .chain([InjectedCorruption::Remove, InjectedCorruption::RemoveAll])
    {
        let disk = whole.disk.after_power_cut();
        match harm {
            InjectedCorruption::Flip(pos) => disk.flip_bit(path, pos, (pos % 8).try_into()?)?,
            InjectedCorruption::Shorten(len) => disk.open(path, Open::Existing)?.set_len(len)?,
            InjectedCorruption::Remove => disk.remove_file(path)?,
            InjectedCorruption::RemoveAll => disk.remove_dir_all(&cleaned_directory(PARTITION))?,
        }
        each(disk).map_err(|error| format!("{harm:?}: {error}"))?;
    }
    Ok(())
}

#[test]
fn a_copy_converges_with_its_source_even_if_the_source_compacts_concurrently() -> Outcome {
    for seed in 0..10 {
        let (mut lender, mut dice) = (Replica::cleaned(seed, 30)?, TestRng(seed));
        let mut borrower = Replica::cleaned(seed, 30)?;
        for replica in [&mut lender, &mut borrower] {
            replica.write(&mut TestRng(seed + 100), 15)?;
            replica.set_full_target(Offset(0));
        }
        lender.clean(OPTIONS)?;
        let end = lender.log.cleaned().end;
        for replica in [&mut lender, &mut borrower] {
            replica.write(&mut TestRng(seed + 200), 15)?;
            replica.set_full_target(end);
        }
        let (mut copy, mut pass) = (
            CleanedCopy::whole(&borrower.log, end),
            lender.begin(OPTIONS)?,
        );
        while !copy.remaining_offsets().is_empty() {
            copy.write_chunk(
                &lender
                    .log
                    .read_cleaned_chunk(copy.remaining_offsets(), dice.pick(&[1, 300]))?,
            )?;
            for _ in 0..dice.below(12) {
                if !lender.is_done() {
                    lender.step(&mut pass)?;
                }
            }
        }
        borrower.swap(copy.into_swap())?;
        borrower.check_files()?;
        borrower.purge()?;
        let mut borrower = Replica::open(borrower.disk.after_power_cut(), borrower.model)?;
        borrower.check_every(7)?;
        borrower.clean(OPTIONS)?;
        lender.clean(OPTIONS)?;
        assert_eq!(borrower.rows()?, lender.rows()?, "seed {seed}");
    }
    Ok(())
}

#[test]
fn a_copy_is_atomic_across_a_power_failure() -> Outcome {
    let (lender, before) = (Replica::cleaned(1, 30)?, Replica::written(1, 30)?);
    let end = lender.log.cleaned().end;
    for at in 0.. {
        let mut borrower = Replica::open(
            before.disk.after_power_cut().seeded(at),
            before.model.clone(),
        )?;
        borrower.disk.cut_power_at(borrower.disk.ops() + at);
        let copied = complete(
            CleanedCopy::whole(&borrower.log, end),
            &lender,
            &mut borrower,
        );
        assert!(copied.is_ok() || borrower.disk.is_cut(), "{copied:?}");
        let mut borrower = Replica::open(borrower.disk.after_power_cut(), borrower.model)?;
        assert!([Offset(0), end].contains(&borrower.log.cleaned().end));
        borrower.check_every(37)?;
        borrower.check_files()?;
        if copied.is_ok() {
            break;
        }
    }
    Ok(())
}

#[test]
fn a_copy_without_its_snapshot_is_reported_as_lost_entries_on_restart() -> Outcome {
    let (lender, mut borrower) = (Replica::cleaned(1, 30)?, Replica::written(1, 3)?);
    complete(
        CleanedCopy::whole(&borrower.log, lender.log.cleaned().end),
        &lender,
        &mut borrower,
    )?;
    assert_eq!(
        borrower.restart().unwrap_err().to_string(),
        "the log has lost acknowledged entries"
    );
    Ok(())
}

#[test]
fn a_corrupt_or_mismatched_chunk_is_rejected() -> Outcome {
    let (lender, borrower) = (Replica::cleaned(1, 30)?, Replica::new(0)?);
    let end = lender.log.cleaned().end;
    let good = lender.log.read_cleaned_chunk(Offset(0)..end, 1 << 20)?;
    let take = |lent: CleanedChunk| CleanedCopy::whole(&borrower.log, end).write_chunk(&lent);
    let is_refused = |lent| matches!(take(lent), Err(CleanError::Unfit(_)));
    let with = |entries: Vec<u8>| CleanedChunk {
        entries: entries.into(),
        ..good.clone()
    };
    take(good.clone())?;
    assert!(is_refused(CleanedChunk {
        end: Offset(end.0 - 1),
        ..good.clone()
    }));
    assert!(is_refused(
        Replica::cleaned(1, 10)?
            .log
            .read_cleaned_chunk(Offset(0)..end, 300)?
    ));
    for next in [i64::MIN, 0, 1, end.0 + 1, i64::MAX] {
        assert!(
            is_refused(CleanedChunk {
                next: Offset(next),
                ..good.clone()
            }),
            "{next}"
        );
    }
    assert!(is_refused(with(good.entries.repeat(2))));
    assert!(is_refused(with(
        good.entries[..good.entries.len() - 1].to_vec()
    )));
    for (pos, mask) in (0..good.entries.len()).flat_map(|pos| [(pos, 1), (pos, 0x80)]) {
        let mut entries = good.entries.to_vec();
        entries[pos] ^= mask;
        // A wrong base offset or leader epoch may go undetected, because the CRC does not cover
        // them.
        assert!(
            is_refused(with(entries)) || is_in_stamp(&good.entries, pos),
            "byte {pos}"
        );
        assert!(matches!(
            take(with(good.entries[pos..].to_vec())),
            Ok(()) | Err(CleanError::Unfit(_))
        ));
        borrower.check_files()?;
    }
    Ok(())
}

/// Returns whether the byte at `pos` is within the first 16 bytes of its entry (base offset, length
/// and leader epoch).
fn is_in_stamp(entries: &[u8], pos: usize) -> bool {
    let size = BatchHeader::parse(entries).unwrap().size_bytes();
    if pos < size {
        pos < 16
    } else {
        is_in_stamp(&entries[size..], pos - size)
    }
}

#[test]
fn the_scrub_detects_corruption_and_a_copy_from_another_replica_repairs_it() -> Outcome {
    let (whole, mut lender) = (Replica::cleaned(1, 30)?, Replica::written(1, 30)?);
    lender.clean(CleanOptions {
        segment_bytes: 1 << 20,
        ..OPTIONS
    })?;
    whole.scrub()?;
    assert!(
        whole.log.cleaned_damage().is_empty()
            && CleanedCopy::for_corrupt_segment(&whole.log, Offset(0)).is_none()
    );
    for_each_corruption(&whole, |disk| {
        let mut replica = Replica::open(disk, whole.model.clone())?;
        replica.scrub()?;
        let damage = replica
            .log
            .cleaned_damage()
            .pop()
            .ok_or("the scrub found no corruption")?;
        assert!(replica.rows().is_err() && replica.log.damage().is_empty());
        assert!(matches!(
            replica.begin(OPTIONS),
            Err(CleanError::Log(LogError::Damaged(_)))
        ));
        assert!(
            replica
                .log
                .read_cleaned_chunk(
                    damage.segment.first_offset..replica.log.cleaned().end,
                    1 << 20
                )
                .is_err()
        );
        while let Some(damage) = replica.log.cleaned_damage().pop() {
            let copy = CleanedCopy::for_corrupt_segment(&replica.log, damage.segment.first_offset)
                .ok_or("no copy was started")?;
            complete(copy, &lender, &mut replica)?;
        }
        replica.check_files()?;
        replica.restart()?;
        assert!(replica.is_done());
        replica.check_every(37)
    })
}

#[test]
fn segments_of_a_swap_missing_from_the_journal_are_kept_as_unlisted() -> Outcome {
    let mut replica = Replica::cleaned(1, 30)?;
    let lost = replica
        .log
        .journal
        .group(PARTITION)
        .cleaned
        .ok_or("the journal has no swap")?;
    replica.write(&mut TestRng(2), 30)?;
    replica.set_full_target(Offset(0));
    replica.clean(OPTIONS)?;
    let newest = replica.cleaned_paths();
    let disk = replica.disk.after_power_cut();
    for _start in 0..2 {
        CleanedSet::open(&disk, &cleaned_directory(PARTITION), &lost, true)?;
        for path in &newest {
            assert!(
                disk.open(&format!("{path}.unlisted"), Open::ReadOnly)?
                    .len()?
                    > 0,
                "{path}"
            );
        }
    }
    Ok(())
}

#[test]
fn segments_of_a_first_swap_missing_from_the_journal_are_kept_as_unlisted() -> Outcome {
    let replica = Replica::cleaned(1, 30)?;
    let disk = replica.disk.after_power_cut();
    let journal = Journal::open(Arc::new(Replica::written(1, 30)?.disk.after_power_cut()))?;
    // This test does not care whether the log opens successfully.
    drop(Log::open(
        Arc::new(disk.clone()),
        journal,
        PARTITION,
        LogConfig::default(),
        PreviousShutdown { clean: false },
    ));
    for path in replica.cleaned_paths() {
        assert!(
            disk.open(&format!("{path}.unlisted"), Open::ReadOnly)?
                .len()?
                > 0,
            "{path}"
        );
    }
    Ok(())
}

#[test]
fn the_scrub_repairs_on_disk_corruption_from_an_intact_page_cache() -> Outcome {
    let replica = Replica::cleaned(1, 30)?;
    replica.disk.rot_bit(&replica.cleaned_paths()[0], 40, 0)?;
    assert_eq!(replica.scrub()?, 1);
    Replica::open(replica.disk.after_power_cut(), replica.model)?.check()
}

#[test]
fn an_offline_repair_discards_only_corrupt_entries() -> Outcome {
    let look = |disk: &MemDisk| -> Outcome<ExaminedLog> {
        Ok(examine(
            disk,
            &Journal::inspect(disk)?[&PARTITION],
            PARTITION,
        )?)
    };
    let whole = Replica::cleaned(1, 30)?;
    let rows = whole.rows()?;
    assert_eq!(look(&whole.disk)?.holes, []);
    for_each_corruption(&whole, |disk| {
        let found = look(&disk)?;
        let damage = &found
            .holes
            .first()
            .ok_or("no corrupt range was found")?
            .damage;
        let is_all_there = disk
            .open(&damage.path, Open::ReadOnly)
            .is_ok_and(|it| it.len().unwrap() >= damage.position.end);
        assert!(
            !is_all_there || damage.indexes.start.next() == damage.indexes.end,
            "one flipped bit lost several entries: {damage}"
        );
        found.apply(&disk)?;
        let mut replica = Replica::open(disk.after_power_cut(), whole.model.clone())?;
        replica.scrub()?;
        assert!(look(&replica.disk)?.holes.is_empty() && replica.log.cleaned_damage().is_empty());
        let mut left = rows.clone();
        left.retain(|row| {
            !found
                .holes
                .iter()
                .any(|hole| hole.damage.offsets.contains(&row.offset()))
        });
        assert_eq!(replica.rows()?, left);
        replica.set_full_target(Offset(1));
        assert_eq!(replica.clean(OPTIONS)?, 1);
        Ok(())
    })
}
