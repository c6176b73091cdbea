//! Tests that each injected fault can produce its worst-case outcome, but nothing worse.

use std::collections::BTreeSet;
use std::io::{ErrorKind, IoSlice};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use crate::disk::mem_disk::MemDisk;
use crate::disk::{Disk, DiskFile, Job, Lane, Open};

const SEEDS: u64 = 300;

fn put(file: &dyn DiskFile, pos: u64, bytes: &[u8]) {
    file.write_at(pos, &[IoSlice::new(bytes)]).unwrap();
}

fn new(disk: &MemDisk, path: &str) -> Arc<dyn DiskFile> {
    disk.open(path, Open::New).unwrap()
}

fn content(disk: &MemDisk, path: &str) -> Option<Vec<u8>> {
    let file = disk.open(path, Open::ReadOnly).ok()?;
    let mut bytes = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
    file.read_at(0, &mut bytes).unwrap();
    Some(bytes)
}

/// Creates a disk with one fully durable file of 8 sectors, in which every byte is 1.
fn with_synced_file(seed: u64) -> (MemDisk, Arc<dyn DiskFile>) {
    let disk = MemDisk::inline().seeded(seed);
    let file = new(&disk, "a");
    put(&*file, 0, &[1; 4096]);
    file.sync().unwrap();
    disk.sync_dir("").unwrap();
    (disk, file)
}

/// Returns the distinct outcomes of `run` over many seeds.
fn outcomes<T: Ord>(run: impl Fn(u64) -> T) -> BTreeSet<T> {
    (0..SEEDS).map(run).collect()
}

#[test]
fn synced_data_and_directory_entries_survive_every_power_failure() {
    for seed in 0..SEEDS {
        let (disk, _file) = with_synced_file(seed);
        new(&disk, "noise");
        assert_eq!(content(&disk.after_power_cut(), "a").unwrap(), [1; 4096]);
    }
}

#[test]
fn any_subset_of_unsynced_sectors_may_survive_and_no_sector_is_torn() {
    let seen = outcomes(|seed| {
        let (disk, file) = with_synced_file(seed);
        put(&*file, 512, &[2; 1536]);
        let bytes = content(&disk.after_power_cut(), "a").unwrap();
        assert_eq!(bytes.len(), 4096);
        let sectors: Vec<u8> = bytes.chunks(512).map(|sector| sector[0]).collect();
        assert!(
            bytes
                .chunks(512)
                .zip(&sectors)
                .all(|(sector, first)| sector.iter().all(|byte| byte == first))
        );
        assert_eq!(
            (sectors[0], &sectors[4..]),
            (1, &[1; 4][..]),
            "unwritten sectors must not change"
        );
        sectors[1..4].to_vec()
    });
    assert_eq!(seen.len(), 8, "{seen:?}");
}

#[test]
fn an_older_unsynced_version_of_a_sector_may_survive() {
    let seen = outcomes(|seed| {
        let (disk, file) = with_synced_file(seed);
        put(&*file, 0, &[2; 512]);
        put(&*file, 0, &[3; 512]);
        content(&disk.after_power_cut(), "a").unwrap()[0]
    });
    assert_eq!(seen, BTreeSet::from([1, 2, 3]));
}

#[test]
fn an_unsynced_file_extension_may_be_lost_and_missing_sectors_read_as_zeros() {
    let seen = outcomes(|seed| {
        let (disk, file) = with_synced_file(seed);
        put(&*file, 4096, &[2; 1000]);
        let bytes = content(&disk.after_power_cut(), "a").unwrap();
        assert!((4096..=5096).contains(&bytes.len()));
        assert!(bytes[4096..].iter().all(|&byte| byte == 0 || byte == 2));
        (
            bytes.len() == 4096,
            bytes.len() == 5096,
            bytes.len() > 4096 && bytes[4096] == 0,
        )
    });
    for expected in [
        (true, false, false),
        (false, true, false),
        (false, true, true),
        (false, false, false),
    ] {
        assert!(seen.contains(&expected), "{expected:?} in {seen:?}");
    }
}

#[test]
fn an_unsynced_truncation_may_be_undone_by_a_power_failure() {
    let seen = outcomes(|seed| {
        let (disk, file) = with_synced_file(seed);
        file.set_len(100).unwrap();
        let bytes = content(&disk.after_power_cut(), "a").unwrap();
        assert_eq!(bytes[..100], [1; 100]);
        bytes.len()
    });
    assert!(seen.contains(&100) && seen.contains(&4096), "{seen:?}");
}

#[test]
fn an_unsynced_directory_entry_may_be_lost_in_a_power_failure() {
    let seen = outcomes(|seed| {
        let (disk, _) = with_synced_file(seed);
        let file = new(&disk, "b");
        put(&*file, 0, b"bytes");
        file.sync().unwrap();
        content(&disk.after_power_cut(), "b")
    });
    assert_eq!(seen, BTreeSet::from([None, Some(b"bytes".to_vec())]));
}

#[test]
fn an_unsynced_removal_may_be_undone_by_a_power_failure() {
    let seen = outcomes(|seed| {
        let (disk, _file) = with_synced_file(seed);
        disk.remove_file("a").unwrap();
        content(&disk.after_power_cut(), "a").map(|bytes| bytes == [1; 4096])
    });
    assert_eq!(seen, BTreeSet::from([None, Some(true)]));
}

#[test]
fn files_are_lost_with_a_directory_whose_own_entry_was_not_synced() {
    let seen = outcomes(|seed| {
        let disk = MemDisk::inline().seeded(seed);
        disk.create_dir_all("d").unwrap();
        new(&disk, "d/a").sync().unwrap();
        disk.sync_dir("d").unwrap();
        let disk = disk.after_power_cut();
        (disk.list("d").is_ok(), content(&disk, "d/a").is_some())
    });
    assert_eq!(seen, BTreeSet::from([(false, false), (true, true)]));
}

#[test]
fn a_power_failure_leaves_a_renamed_file_at_either_its_old_or_its_new_path() {
    let seen = outcomes(|seed| {
        let (disk, _) = with_synced_file(seed);
        disk.create_dir_all("d").unwrap();
        disk.sync_dir("").unwrap();
        disk.rename("a", "d/b").unwrap();
        if seed % 2 == 0 {
            disk.sync_dir(if seed % 4 == 0 { "" } else { "d" }).unwrap();
        }
        let disk = disk.after_power_cut();
        (
            content(&disk, "a").is_some(),
            content(&disk, "d/b").is_some(),
        )
    });
    assert_eq!(seen, BTreeSet::from([(true, false), (false, true)]));
}

#[test]
fn a_replacing_rename_is_atomic_and_is_durable_after_a_directory_sync() {
    let run = |seed, settle: bool| {
        let (disk, _) = with_synced_file(seed);
        let file = new(&disk, "a.new");
        put(&*file, 0, b"new");
        file.sync().unwrap();
        disk.rename("a.new", "a").unwrap();
        if settle {
            disk.sync_dir("").unwrap();
        }
        let disk = disk.after_power_cut();
        (
            content(&disk, "a").unwrap() == b"new",
            content(&disk, "a.new").is_some(),
        )
    };
    assert_eq!(
        outcomes(|seed| run(seed, true)),
        BTreeSet::from([(true, false)])
    );
    assert_eq!(
        outcomes(|seed| run(seed, false)),
        BTreeSet::from([(false, false), (false, true), (true, false)])
    );
}

#[test]
fn any_subset_of_unsynced_directory_entries_may_survive() {
    let seen = outcomes(|seed| {
        let disk = MemDisk::inline().seeded(seed);
        for name in ["a", "b", "c"] {
            new(&disk, name);
        }
        disk.after_power_cut()
            .list("")
            .unwrap()
            .into_iter()
            .map(|entry| entry.name)
            .collect::<String>()
    });
    assert_eq!(seen.len(), 8, "{seen:?}");
}

#[test]
fn a_process_kill_keeps_unsynced_writes_but_does_not_make_them_durable() {
    let seen = outcomes(|seed| {
        let (disk, file) = with_synced_file(seed);
        put(&*file, 0, &[2; 512]);
        new(&disk, "b");
        let next = disk.crash_process();
        assert_eq!(content(&next, "a").unwrap()[0], 2);
        assert!(content(&next, "b").is_some());
        assert!(disk.is_cut() && !next.is_cut());
        assert!(
            file.sync().is_err() && disk.sync_dir("").is_err(),
            "syncs by the killed process must fail"
        );
        let last = next.after_power_cut();
        (
            content(&last, "a").unwrap()[0],
            content(&last, "b").is_some(),
        )
    });
    assert_eq!(
        seen,
        BTreeSet::from([(1, false), (1, true), (2, false), (2, true)])
    );
}

#[test]
fn a_sync_after_a_restart_makes_writes_of_the_killed_process_durable() {
    for seed in 0..SEEDS {
        let (disk, file) = with_synced_file(seed);
        put(&*file, 0, &[2; 512]);
        let next = disk.crash_process();
        next.open("a", Open::Existing).unwrap().sync().unwrap();
        assert_eq!(content(&next.after_power_cut(), "a").unwrap()[0], 2);
    }
}

#[test]
fn a_noop_sync_can_lose_data_and_a_noop_directory_sync_can_lose_entries() {
    let seen = outcomes(|seed| {
        let disk = MemDisk::inline().seeded(seed);
        disk.set_sync_is_noop(true);
        let file = new(&disk, "a");
        put(&*file, 0, b"abc");
        file.sync().unwrap();
        disk.sync_dir("").unwrap();
        content(&disk.after_power_cut(), "a").unwrap() == b"abc"
    });
    assert_eq!(seen, BTreeSet::from([false, true]));
    let seen = outcomes(|seed| {
        let disk = MemDisk::inline().seeded(seed);
        disk.set_dir_sync_is_noop(true);
        new(&disk, "a");
        disk.sync_dir("").unwrap();
        content(&disk.after_power_cut(), "a").is_some()
    });
    assert_eq!(seen, BTreeSet::from([false, true]));
}

#[test]
fn a_restart_clears_a_sync_error_and_the_data_may_be_lost_on_cache_eviction() {
    let seen = outcomes(|seed| {
        let (disk, file) = with_synced_file(seed);
        disk.fail_sync_at(disk.counters().syncs);
        put(&*file, 0, &[2; 512]);
        assert!(file.sync().is_err());
        assert!(
            file.sync().is_err(),
            "a retried sync must fail, even though the kernel would accept it"
        );
        assert_eq!(
            content(&disk, "a").unwrap()[0],
            2,
            "the data is still in the page cache"
        );
        let restarted = disk.crash_process();
        assert_eq!(content(&restarted, "a").unwrap()[0], 2);
        let file = restarted.open("a", Open::Existing).unwrap();
        file.sync()
            .expect("a new process does not see the earlier sync error");
        file.evict().unwrap();
        let evicted = content(&restarted, "a").unwrap()[0];
        assert_eq!(
            content(&restarted.after_power_cut(), "a").unwrap()[0],
            evicted
        );
        evicted
    });
    assert_eq!(seen, BTreeSet::from([1, 2]));
}

#[test]
fn a_restart_clears_a_directory_sync_error_and_the_entry_may_still_be_lost() {
    let seen = outcomes(|seed| {
        let (disk, _) = with_synced_file(seed);
        new(&disk, "b");
        disk.fail_sync_at(disk.counters().syncs);
        assert!(disk.sync_dir("").is_err());
        assert!(disk.sync_dir("").is_err());
        let disk = disk.crash_process();
        disk.sync_dir("")
            .expect("a new process does not see the earlier sync error");
        content(&disk.after_power_cut(), "b").is_some()
    });
    assert_eq!(seen, BTreeSet::from([false, true]));
}

#[test]
fn power_fails_at_the_configured_operation_and_stays_off() {
    let script = |disk: &MemDisk| {
        let file = disk.open("a", Open::New)?;
        file.write_at(0, &[IoSlice::new(&[1; 2000])])?;
        file.allocate(0, 9000)?;
        file.sync()?;
        disk.sync_dir("")?;
        disk.rename("a", "b")?;
        file.set_len(10)?;
        disk.remove_file("b")
    };
    let whole = MemDisk::inline();
    script(&whole).unwrap();
    assert_eq!(whole.ops(), 8);
    for op in 0..whole.ops() {
        let disk = MemDisk::inline().seeded(op);
        let calls = Arc::new(AtomicUsize::new(0));
        let seen = Arc::clone(&calls);
        disk.on_cut(move || {
            seen.fetch_add(1, Ordering::SeqCst);
        });
        disk.cut_power_at(op);
        script(&disk).unwrap_err();
        assert!(disk.is_cut());
        assert_eq!(disk.ops(), op + 1);
        assert!(
            disk.list("").is_err() && disk.space().is_err() && disk.create_dir_all("x").is_err()
        );
        disk.cut_power_now();
        assert_eq!(calls.load(Ordering::SeqCst), 1, "the hook runs once");
        let next = disk.after_power_cut();
        assert!(!next.is_cut() && next.ops() == 0);
    }
}

#[test]
fn a_write_interrupted_by_a_power_failure_can_be_torn_at_any_sector() {
    let seen = outcomes(|seed| {
        let (disk, file) = with_synced_file(seed);
        disk.cut_power_at(disk.ops());
        assert!(file.write_at(256, &[IoSlice::new(&[2; 1024])]).is_err());
        let bytes = content(&disk.after_power_cut(), "a").unwrap();
        assert_eq!(
            (bytes[255], bytes[1280]),
            (1, 1),
            "bytes outside the write must not change"
        );
        (bytes[256], bytes[512], bytes[1024])
    });
    assert_eq!(seen.len(), 8, "{seen:?}");
}

#[test]
fn one_power_failure_can_be_sampled_repeatedly_with_different_outcomes() {
    let (disk, file) = with_synced_file(1);
    put(&*file, 0, &[2; 512]);
    let seen = outcomes(|_| content(&disk.after_power_cut(), "a").unwrap()[0]);
    assert_eq!(seen, BTreeSet::from([1, 2]));
}

#[test]
fn a_full_disk_returns_storage_full_but_preallocated_space_stays_writable() {
    let disk = MemDisk::inline();
    disk.set_capacity(Some(64 << 10));
    let (a, b) = (new(&disk, "a"), new(&disk, "b"));
    a.allocate(0, 32 << 10).unwrap();
    assert_eq!(disk.space().unwrap().free_bytes, 32 << 10);
    assert_eq!(
        b.allocate(0, (32 << 10) + 1).unwrap_err().kind(),
        ErrorKind::StorageFull
    );
    let error = b
        .write_at(0, &[IoSlice::new(&vec![1; 40 << 10])])
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::StorageFull);
    assert!(b.len().unwrap() <= 32 << 10);
    assert_eq!(disk.space().unwrap().free_bytes, 0);
    put(&*a, 0, &vec![1; 32 << 10]);
    assert_eq!(
        a.write_at(32 << 10, &[IoSlice::new(b"x")])
            .unwrap_err()
            .kind(),
        ErrorKind::StorageFull
    );
    a.set_len(4096).unwrap();
    assert_eq!(
        disk.space().unwrap().free_bytes,
        28 << 10,
        "truncation frees space"
    );
    disk.remove_file("b").unwrap();
    assert_eq!(
        disk.space().unwrap().free_bytes,
        28 << 10,
        "an open file keeps its space"
    );
    drop(b);
    assert_eq!(disk.space().unwrap().free_bytes, 60 << 10);
}

#[test]
fn a_flipped_bit_is_durable() {
    let (disk, _) = with_synced_file(0);
    disk.flip_bit("a", 700, 3).unwrap();
    assert!(disk.flip_bit("a", 4096, 0).is_err());
    let bytes = content(&disk.after_power_cut(), "a").unwrap();
    assert_eq!((bytes[699], bytes[700], bytes[701]), (1, 9, 1));
}

#[test]
fn reading_a_cold_page_loads_it_into_the_page_cache() {
    let (disk, file) = with_synced_file(0);
    put(&*file, 4096, &[2; 4096]);
    assert!(file.resident(0, 8192).unwrap());
    disk.set_cold("a").unwrap();
    assert!(!file.resident(0, 1).unwrap() && !file.resident(8191, 1).unwrap());
    file.read_at(10, &mut [0; 10]).unwrap();
    assert!(file.resident(0, 4096).unwrap() && !file.resident(0, 4097).unwrap());
    disk.set_cold("a").unwrap();
    put(&*file, 4100, b"x");
    file.evict().unwrap();
    assert!(!file.resident(0, 4096).unwrap());
    assert!(
        file.resident(4096, 4096).unwrap(),
        "unsynced pages cannot be dropped"
    );
    let restarted = disk.after_power_cut();
    assert!(
        !restarted
            .open("a", Open::ReadOnly)
            .unwrap()
            .resident(0, 1)
            .unwrap()
    );
}

#[test]
fn queued_jobs_run_on_demand_and_are_dropped_when_the_process_crashes() {
    let disk = MemDisk::queued();
    let ran = Arc::new(AtomicUsize::new(0));
    for _ in 0..3 {
        let ran = Arc::clone(&ran);
        disk.offload(
            Lane::Flush,
            Box::new(move || {
                ran.fetch_add(1, Ordering::SeqCst);
            }),
        );
    }
    assert_eq!((disk.waiting_jobs(), ran.load(Ordering::SeqCst)), (3, 0));
    assert!(disk.run_next());
    assert_eq!(ran.load(Ordering::SeqCst), 1);
    let next = disk.crash_process();
    assert_eq!(
        (disk.run_all(), next.run_all(), ran.load(Ordering::SeqCst)),
        (0, 0, 1)
    );
}

#[test]
fn deferred_jobs_of_a_killed_process_do_nothing() {
    let kept: Arc<Mutex<Vec<Job>>> = Arc::default();
    let jobs = Arc::clone(&kept);
    let disk = MemDisk::with_defer(Arc::new(move |_, job| jobs.lock().unwrap().push(job)));
    let ran = Arc::new(AtomicUsize::new(0));
    let offload = |disk: &MemDisk| {
        let ran = Arc::clone(&ran);
        disk.offload(
            Lane::Read,
            Box::new(move || {
                ran.fetch_add(1, Ordering::SeqCst);
            }),
        );
    };
    offload(&disk);
    let next = disk.crash_process();
    offload(&next);
    let jobs: Vec<Job> = kept.lock().unwrap().drain(..).collect();
    assert_eq!(jobs.len(), 2);
    for job in jobs {
        job();
    }
    assert_eq!(ran.load(Ordering::SeqCst), 1);
}

#[test]
fn file_locks_are_released_when_the_process_crashes() {
    let disk = MemDisk::inline();
    let _guard = disk.lock("LOCK").unwrap();
    let next = disk.crash_process();
    let _held = next.lock("LOCK").unwrap();
    assert_eq!(next.lock("LOCK").unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn the_trace_hash_is_deterministic_and_depends_on_the_seed_and_the_data() {
    let run = |seed: u64, bytes: &[u8]| {
        let (disk, file) = with_synced_file(seed);
        put(&*file, 100, bytes);
        put(&*file, 200, bytes);
        let next = disk.after_power_cut();
        let found = content(&next, "a").unwrap();
        put(&*new(&next, "copy"), 0, &found);
        next.trace_hash()
    };
    let hashes = outcomes(|seed| {
        assert_eq!(run(seed, b"abc"), run(seed, b"abc"));
        assert_ne!(run(seed, b"abc"), run(seed, b"abd"));
        run(seed, b"abc")
    });
    assert!(
        hashes.len() > 1,
        "the hash must depend on the outcome of the power failure"
    );
}

#[test]
fn a_view_past_the_end_of_the_file_panics() {
    let (_disk, file) = with_synced_file(0);
    let view = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| file.view(4000, 97)));
    assert!(view.is_err());
}
