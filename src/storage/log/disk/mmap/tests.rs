//! Tests behavior specific to the production disk: descriptors, memory maps, threads and the kernel
//! page cache.

use std::collections::BTreeSet;
use std::io::{ErrorKind, IoSlice};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier, mpsc};
use std::{fs, thread};

use bytes::Bytes;
use ottla_base::ids::{
    LogId, Offset, PartitionId, PartitionIndex, RaftIndex, Term, Timestamp, TopicId,
};
use ottla_base::sync::{Mutex, threads};
use rustix::process::{Resource, Rlimit};
use tempfile::TempDir;

use crate::disk::mmap::open_files::map_quota_error;
use crate::disk::mmap::{MmapDisk, MmapOptions};
use crate::disk::{BulkLane, Writeback};
use crate::disk::{Disk, DiskFile, Lane, Open};
use crate::entry::{EntryBody, NewEntry, RaftEntryKind};
use crate::journal::Journal;
use crate::test_kit::{batch, entry};
use crate::{Log, LogConfig, LogReadOutcome, PreviousShutdown};

fn disk(options: MmapOptions) -> (TempDir, MmapDisk) {
    let dir = tempfile::tempdir().unwrap();
    let disk = MmapDisk::open(dir.path().to_owned(), options).unwrap();
    (dir, disk)
}

fn put(file: &dyn DiskFile, pos: u64, bytes: &[u8]) {
    file.write_at(pos, &[IoSlice::new(bytes)]).unwrap();
}

fn get(file: &dyn DiskFile, pos: u64, len: usize) -> Vec<u8> {
    let mut buf = vec![0; len];
    let n = file.read_at(pos, &mut buf).unwrap();
    buf.truncate(n);
    buf
}

/// Returns the number of descriptors that this process has open for files in `dir`.
fn descriptors(dir: &Path) -> usize {
    let dir = dir.canonicalize().unwrap();
    let links = fs::read_dir("/proc/self/fd")
        .unwrap()
        .filter_map(|fd| fs::read_link(fd.unwrap().path()).ok());
    links.filter(|link| link.starts_with(&dir)).count()
}

/// Returns the number of memory maps that this process has for files in `dir`.
fn maps(dir: &Path) -> usize {
    let dir = dir.canonicalize().unwrap();
    let all = fs::read_to_string("/proc/self/maps").unwrap();
    all.lines()
        .filter(|line| line.contains(dir.to_str().unwrap()))
        .count()
}

fn files(disk: &MmapDisk, n: usize) -> Vec<Arc<dyn DiskFile>> {
    (0..n)
        .map(|i| {
            let file = disk.open(&format!("f{i}"), Open::New).unwrap();
            put(&*file, 0, format!("file {i}").as_bytes());
            file
        })
        .collect()
}

#[test]
fn idle_descriptors_are_closed_only_for_synced_files_marked_close_when_idle() {
    let (dir, disk) = disk(MmapOptions::default());
    let [active, idle, read, unsynced] = &files(&disk, 4)[..] else {
        panic!("four files")
    };
    [active, idle, read]
        .iter()
        .for_each(|file| file.sync().unwrap());
    [idle, read, unsynced]
        .iter()
        .for_each(|file| file.close_when_idle());
    let left_open = || {
        disk.close_idle();
        descriptors(dir.path())
    };
    assert_eq!(left_open(), 4, "all were just used");
    get(&**read, 0, 6);
    assert_eq!([left_open(), left_open(), left_open()], [3, 2, 2]);
    assert_eq!(get(&**idle, 0, 6), b"file 1");
    unsynced.sync().unwrap();
    assert_eq!([left_open(), left_open()], [3, 1]);
}

#[test]
fn descriptors_of_synced_files_are_closed_and_reopened_on_use() {
    let (dir, disk) = disk(MmapOptions {
        open_files: 4,
        ..MmapOptions::default()
    });
    let files = files(&disk, 30);
    assert_eq!(descriptors(dir.path()), 30, "unsynced files stay open");
    for file in &files {
        file.sync().unwrap();
    }
    for _ in 0..3 {
        for (i, file) in files.iter().enumerate() {
            assert_eq!(get(&**file, 0, 99), format!("file {i}").as_bytes());
        }
    }
    disk.open("one more", Open::New).unwrap();
    disk.open("f0", Open::ReadOnly).unwrap();
    assert!(descriptors(dir.path()) <= 6, "{}", descriptors(dir.path()));
    for file in &files {
        put(&**file, 5, b"X");
    }
    assert!(files.iter().all(|file| get(&**file, 0, 6) == b"file X"));
    drop(files);
    assert_eq!(descriptors(dir.path()), 0);
}

#[test]
fn unsynced_new_files_do_not_exhaust_file_descriptors() {
    let (dir, disk) = disk(MmapOptions {
        open_files: 4,
        ..MmapOptions::default()
    });
    let files = files(&disk, 300);
    assert!(descriptors(dir.path()) <= 66, "{}", descriptors(dir.path()));
    assert!(
        files
            .iter()
            .enumerate()
            .all(|(i, file)| get(&**file, 0, 99) == format!("file {i}").as_bytes())
    );
}

#[test]
fn a_file_marked_keep_open_keeps_its_descriptor() {
    let (dir, disk) = disk(MmapOptions {
        open_files: 0,
        ..MmapOptions::default()
    });
    let files = files(&disk, 3);
    files[1].keep_open();
    files.iter().for_each(|file| file.sync().unwrap());
    (0..3).for_each(|_| drop(disk.open("f0", Open::ReadOnly).unwrap().len()));
    disk.shared.files.close_synced();
    assert_eq!(descriptors(dir.path()), 1);
    fs::remove_dir_all(dir.path()).unwrap();
    assert_eq!(get(&*files[1], 0, 9), b"file 1");
}

/// The descriptor limit applies to the whole process, so this test reruns itself in a child
/// process.
#[test]
fn idle_files_are_closed_when_the_process_runs_out_of_descriptors() {
    const CHILD: &str = "OTTLA_TEST_FEW_DESCRIPTORS";
    if std::env::var_os(CHILD).is_none() {
        let name =
            "disk::mmap::tests::idle_files_are_closed_when_the_process_runs_out_of_descriptors";
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        let output = child
            .args(["--exact", name])
            .env(CHILD, "1")
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        return assert!(said.contains("1 passed"), "{said}");
    }
    let (_dir, disk) = disk(MmapOptions {
        open_files: 1000,
        ..MmapOptions::default()
    });
    let maximum = rustix::process::getrlimit(Resource::Nofile).maximum;
    rustix::process::setrlimit(
        Resource::Nofile,
        Rlimit {
            current: Some(50),
            maximum,
        },
    )
    .unwrap();
    disk.create_dir_all("d").unwrap();
    let path = |i: usize| format!("d/{i}");
    let files: Vec<_> = (0..200)
        .map(|i| {
            let file = disk.open(&path(i), Open::New).unwrap();
            put(&*file, 0, path(i).as_bytes());
            file.sync().unwrap();
            file
        })
        .collect();
    for (i, file) in files.iter().enumerate() {
        assert_eq!(get(&**file, 0, 9), path(i).as_bytes());
        if i % 50 == 49 {
            disk.sync_dir("d").unwrap();
        }
    }
    disk.remove_dir_all("d").unwrap();
}

/// Opens the log of one partition.
fn log(disk: &Arc<dyn Disk>, journal: &Arc<Journal>, partition: i32) -> Log {
    let id = PartitionId {
        topic: TopicId([1; 16]),
        partition: PartitionIndex(partition),
    };
    let after = PreviousShutdown { clean: true };
    Log::open(
        Arc::clone(disk),
        Arc::clone(journal),
        id,
        LogConfig::default(),
        after,
    )
    .unwrap()
    .0
}

fn append(log: &Log, index: u64) {
    let body = EntryBody::Raft {
        kind: RaftEntryKind::Blank,
        body: Bytes::new(),
    };
    let id = LogId {
        term: Term(1),
        index: RaftIndex(index),
    };
    log.append(&[NewEntry { id, body }]).unwrap();
}

fn append_and_flush(log: &Log, index: u64) {
    append(log, index);
    let plan = log.begin_flush().unwrap();
    plan.run().unwrap();
    log.end_flush(plan).unwrap();
}

#[test]
fn a_shrunk_log_has_no_descriptor_or_map_until_its_records_are_read() {
    let (dir, disk) = disk(MmapOptions::default());
    let disk: Arc<dyn Disk> = Arc::new(disk);
    let journal = Journal::create(Arc::clone(&disk)).unwrap();
    let log = log(&disk, &journal, 0);
    let topics = dir.path().join(crate::TOPICS);
    let held = || (descriptors(&topics), maps(&topics));
    let shrink = || {
        log.shrink();
        // The background lane has one thread, so this job runs after those of the log.
        let (done, finished) = mpsc::channel();
        disk.offload(Lane::Background, Box::new(move || done.send(()).unwrap()));
        finished.recv().unwrap();
    };
    let read = |offset| loop {
        match log.read(Offset(offset), 1, Offset(100)).unwrap() {
            LogReadOutcome::Fetched(fetched) => return fetched.bytes,
            LogReadOutcome::NeedsDevice(cold) => drop(log.warm(cold).unwrap()),
        }
    };

    for index in 0..100 {
        let body = EntryBody::Records(batch(index, 1, 10_000));
        log.append(&[entry(1, index, body)]).unwrap();
        if index == 50 {
            log.roll().unwrap();
        }
    }
    append_and_flush(&log, 100);
    assert!(read(0) > 0 && read(99) > 0);
    assert_eq!(held().1, 2);
    shrink();
    assert_eq!((read(100), held()), (0, (0, 0)));
    let size = log.active().unwrap().file.size().unwrap();
    assert!(size.allocated - size.len < 64 << 10, "{size:?}");

    assert!(read(99) > 0);
    assert_eq!(held(), (1, 1));
    disk.close_idle();
    disk.close_idle();
    assert_eq!(held(), (0, 0));

    append_and_flush(&log, 101);
    shrink();
    assert_eq!(held(), (0, 0));
}

#[test]
fn releasing_a_file_keeps_its_descriptor_until_it_is_synced() {
    let (dir, disk) = disk(MmapOptions::default());
    let file = files(&disk, 1).remove(0);
    assert_eq!((file.release(), descriptors(dir.path())), (false, 1));
    file.sync().unwrap();
    assert_eq!((file.release(), descriptors(dir.path())), (true, 0));
    assert_eq!(get(&*file, 0, 99), b"file 0");
}

#[test]
fn many_idle_logs_share_a_bounded_number_of_descriptors() {
    const LOGS: i32 = 60;
    let dir = tempfile::tempdir().unwrap();
    let open = || -> Arc<dyn Disk> {
        let options = MmapOptions {
            open_files: 8,
            ..MmapOptions::default()
        };
        Arc::new(MmapDisk::open(dir.path().to_owned(), options).unwrap())
    };
    let few = |when: &str| {
        assert!(
            descriptors(dir.path()) <= 12,
            "{when}: {}",
            descriptors(dir.path())
        )
    };
    {
        let disk = open();
        let journal = Journal::create(Arc::clone(&disk)).unwrap();
        for partition in 0..LOGS {
            let log = log(&disk, &journal, partition);
            append_and_flush(&log, 0);
            log.close_cleanly().unwrap();
        }
    }
    let disk = open();
    let journal = Journal::open(Arc::clone(&disk)).unwrap();
    let logs: Vec<Log> = (0..LOGS)
        .map(|partition| log(&disk, &journal, partition))
        .collect();
    few("opened");
    logs.iter().for_each(|log| log.reserve(1000).unwrap());
    few("after reserving space");
    logs.iter().for_each(|log| append_and_flush(log, 1));
    few("after writing");
    assert!(
        logs.iter()
            .all(|log| log.summaries(RaftIndex(0)..RaftIndex(2), 9).unwrap().len() == 2)
    );
}

#[test]
fn a_flush_succeeds_if_a_truncation_deleted_a_file_after_it_was_planned() {
    let dir = tempfile::tempdir().unwrap();
    let options = MmapOptions {
        open_files: 0,
        ..MmapOptions::default()
    };
    let disk: Arc<dyn Disk> = Arc::new(MmapDisk::open(dir.path().to_owned(), options).unwrap());
    let journal = Journal::create(Arc::clone(&disk)).unwrap();
    let log = log(&disk, &journal, 0);
    append(&log, 0);
    let plan = log.begin_flush().unwrap();
    let of_log = crate::directory(log.id());
    let path = format!("{of_log}/{}", disk.list(&of_log).unwrap()[0].name);
    // Simulate the handling of too many unsynced files: sync this file and get its descriptor
    // closed.
    disk.open(&path, Open::Existing).unwrap().sync().unwrap();
    (0..3).for_each(|i| drop(disk.open(&format!("f{i}"), Open::New).unwrap()));
    assert_eq!(descriptors(&dir.path().join(&of_log)), 0);
    log.truncate_from(RaftIndex(0)).unwrap();
    while dir.path().join(&path).exists() {
        thread::yield_now();
    }
    plan.run()
        .expect("the flush must not fail on a truncated file");
    log.end_flush(plan).unwrap();
    append_and_flush(&log, 0);
}

#[test]
fn memory_maps_over_the_limit_are_evicted_and_their_views_stay_valid() {
    let (dir, disk) = disk(MmapOptions {
        maps: 3,
        map_step_bytes: 4096,
        ..MmapOptions::default()
    });
    let files = files(&disk, 20);
    let views: Vec<_> = files.iter().map(|file| file.view(0, 6).unwrap()).collect();
    assert_eq!(maps(dir.path()), 20);
    for (i, view) in views.into_iter().enumerate() {
        assert_eq!(view, format!("file {i}").as_bytes()[..6]);
    }
    assert!(maps(dir.path()) <= 4, "{}", maps(dir.path()));
    assert!(
        files
            .iter()
            .all(|file| file.view(0, 4).unwrap() == b"file"[..])
    );
    drop(files);
    assert_eq!(maps(dir.path()), 0);
}

#[test]
fn views_are_slices_of_one_map() {
    let (dir, disk) = disk(MmapOptions::default());
    let file = files(&disk, 1).remove(0);
    let (one, two) = (
        file.view(0, 4).unwrap(),
        disk.open("f0", Open::ReadOnly).unwrap().view(2, 4).unwrap(),
    );
    assert_eq!(one.as_ptr() as usize + 2, two.as_ptr() as usize);
    put(&*file, 1 << 20, &[1; 1 << 20]);
    drop(file.view(1 << 20, 1 << 20).unwrap());
    assert_eq!(
        maps(dir.path()),
        1,
        "the existing map must cover the grown file"
    );
}

#[test]
fn a_reopened_handle_follows_renames_and_never_opens_a_replacement_file() {
    let (dir, disk) = disk(MmapOptions {
        open_files: 0,
        ..MmapOptions::default()
    });
    disk.create_dir_all("d").unwrap();
    let files = files(&disk, 3);
    for file in &files {
        file.sync().unwrap();
    }
    disk.rename("f0", "d/moved").unwrap();
    disk.rename("d", "e").unwrap();
    disk.remove_file("f1").unwrap();
    put(&*disk.open("f1", Open::New).unwrap(), 0, b"another");
    disk.rename("f1", "f2").unwrap();
    for _ in 0..3 {
        drop(disk.open("f2", Open::ReadOnly).unwrap());
    }
    assert_eq!(descriptors(dir.path()), 0, "all descriptors must be closed");
    assert_eq!(get(&*files[0], 0, 9), b"file 0");
    for removed in &files[1..] {
        assert_eq!(removed.len().unwrap_err().kind(), ErrorKind::NotFound);
    }
    assert_eq!(
        get(&*disk.open("f2", Open::Existing).unwrap(), 0, 9),
        b"another"
    );
}

#[test]
fn allocate_reserves_space_immediately_and_set_len_frees_it() {
    let (dir, disk) = disk(MmapOptions::default());
    let file = files(&disk, 1).remove(0);
    let occupied = || fs::metadata(dir.path().join("f0")).unwrap().blocks() * 512;
    file.allocate(0, 4 << 20).unwrap();
    assert!(occupied() >= 4 << 20);
    file.set_len(6).unwrap();
    assert!(occupied() <= 64 << 10, "{}", occupied());
}

#[test]
fn evicted_pages_are_cold_until_they_are_read() {
    let (dir, disk) = disk(MmapOptions::default());
    // A tmpfs has no backing device, so its pages are always resident.
    let in_memory = rustix::fs::statfs(dir.path()).unwrap().f_type == 0x0102_1994;
    let file = disk.open("a", Open::New).unwrap();
    put(&*file, 0, &vec![7; 3 << 20]);
    let view = file.view(0, 3 << 20).unwrap();
    assert_eq!(view.iter().filter(|&&byte| byte == 7).count(), 3 << 20);
    assert!(file.resident(0, 3 << 20).unwrap());
    file.sync().unwrap();
    file.evict().unwrap();
    assert_eq!(file.resident(0, 3 << 20).unwrap(), in_memory);
    assert_eq!(file.resident((3 << 20) - 1, 1).unwrap(), in_memory);
    get(&*file, 0, 3 << 20);
    assert!(file.resident(0, 3 << 20).unwrap());
}

#[test]
fn the_directory_lock_excludes_a_second_broker() {
    let (dir, disk) = disk(MmapOptions::default());
    let other = MmapDisk::open(dir.path().to_owned(), MmapOptions::default()).unwrap();
    let guard = disk.lock("LOCK").unwrap();
    assert_eq!(
        other.lock("LOCK").unwrap_err().kind(),
        ErrorKind::WouldBlock
    );
    drop(guard);
    other.lock("LOCK").unwrap();
}

#[test]
fn a_missing_data_directory_is_created_with_its_parents() {
    let dir = tempfile::tempdir().unwrap();
    let disk = MmapDisk::open(dir.path().join("a/b/c"), MmapOptions::default()).unwrap();
    assert!(dir.path().join("a/b/c").is_dir());
    assert!(disk.list("").unwrap().is_empty());
    fs::write(dir.path().join("file"), "x").unwrap();
    assert!(MmapDisk::open(dir.path().join("file"), MmapOptions::default()).is_err());
}

#[test]
fn non_utf_8_file_names_are_not_listed() {
    use std::os::unix::ffi::OsStrExt;
    let (dir, disk) = disk(MmapOptions::default());
    fs::write(
        dir.path().join(std::ffi::OsStr::from_bytes(b"\xFF\xFE")),
        "x",
    )
    .unwrap();
    files(&disk, 1);
    assert_eq!(disk.list("").unwrap().len(), 1);
}

#[test]
fn after_a_failed_sync_every_sync_fails() {
    let (_dir, disk) = disk(MmapOptions::default());
    let file = files(&disk, 1).remove(0);
    file.sync().unwrap();
    assert!(
        disk.shared
            .sync(|| Err(std::io::Error::from_raw_os_error(5)))
            .is_err()
    );
    assert!(file.sync().is_err());
    assert!(disk.sync_dir("").is_err());
    let (before, after) = (&disk.list("").unwrap()[0].name, "what happened");
    disk.rename_after_failure(before, after)
        .expect("recording the failure must still succeed");
    assert_eq!(disk.list("").unwrap()[0].name, after);
}

/// When two threads sync the same descriptor, the kernel reports a writeback error to only one of
/// them.
#[test]
fn a_sync_failure_is_reported_to_both_threads_that_sync_the_same_file() {
    let (_dir, disk) = disk(MmapOptions::default());
    let file = files(&disk, 1).remove(0);
    let entry = disk.shared.names.lock().get("f0").unwrap();
    thread::scope(|scope| {
        let mut second = None;
        let first = entry.sync_by(|_| {
            let beside = thread::Builder::new()
                .name("beside".to_owned())
                .spawn_scoped(scope, || file.sync())
                .unwrap();
            let waits = || {
                threads::report().contains(
                    "thread beside waits for the lock at src/storage/log/disk/mmap/open_files.rs",
                )
            };
            while !beside.is_finished() && !waits() {
                thread::yield_now();
            }
            second = Some(beside);
            Err(std::io::Error::from_raw_os_error(5))
        });
        assert!(first.is_err());
        assert!(
            second.unwrap().join().unwrap().is_err(),
            "lost data was reported as synced"
        );
    });
}

#[test]
fn a_moved_data_directory_is_not_found_even_if_its_path_is_recreated() {
    let (dir, disk) = disk(MmapOptions::default());
    files(&disk, 1);
    let aside = tempfile::tempdir().unwrap();
    fs::rename(dir.path(), aside.path().join("data")).unwrap();
    assert_eq!(disk.list("").unwrap_err().kind(), ErrorKind::NotFound);
    fs::create_dir(dir.path()).unwrap();
    assert_eq!(disk.list("").unwrap_err().kind(), ErrorKind::NotFound);
}

#[test]
fn an_exceeded_disk_quota_maps_to_storage_full() {
    const EDQUOT: i32 = 122;
    assert_eq!(
        map_quota_error(std::io::Error::from_raw_os_error(EDQUOT)).kind(),
        ErrorKind::StorageFull
    );
    assert_eq!(
        map_quota_error(rustix::io::Errno::NOSPC).kind(),
        ErrorKind::StorageFull
    );
}

#[test]
fn jobs_of_a_lane_run_in_parallel_on_named_threads_up_to_the_limit() {
    let (_dir, disk) = disk(MmapOptions {
        flush_threads: 3,
        ..MmapOptions::default()
    });
    let (done, all) = mpsc::channel();
    for _ in 0..50 {
        let together = Arc::new(Barrier::new(3));
        for _ in 0..3 {
            let (done, together) = (done.clone(), Arc::clone(&together));
            let job = move || {
                together.wait();
                done.send(thread::current().name().expect("a name").to_owned())
                    .unwrap();
            };
            disk.offload(Lane::Flush, Box::new(job));
        }
        for _ in 0..3 {
            assert!(all.recv().unwrap().starts_with("flush-"));
        }
    }
    let ids = Arc::new(Mutex::<_, ottla_base::sync::order::Leaf>::new(
        BTreeSet::new(),
    ));
    for _ in 0..500 {
        let ids = Arc::clone(&ids);
        let job = move || {
            ids.lock().insert(format!("{:?}", thread::current().id()));
        };
        disk.offload(Lane::Flush, Box::new(job));
    }
    drop(disk);
    assert!((1..=3).contains(&ids.lock().len()));
}

#[test]
fn writeback_is_not_a_sync_but_its_failure_fails_the_next_one() {
    let (_dir, disk) = disk(MmapOptions::default());
    let file = files(&disk, 1).remove(0);
    file.write_at(0, &[std::io::IoSlice::new(b"dirty")])
        .unwrap();
    for phase in [Writeback::Start, Writeback::Await] {
        file.write_back(0..5, phase).unwrap();
    }
    assert!(!file.release(), "the descriptor stays open until a sync");

    let entry = disk.shared.names.lock().get("f0").unwrap();
    assert!(
        entry
            .write_back_by(|_| Err(std::io::Error::from_raw_os_error(5)))
            .is_err()
    );
    assert!(file.sync().unwrap_err().to_string().contains("os error 5"));
}

#[test]
fn parts_of_a_job_run_concurrently_and_any_error_fails_it() {
    let (_dir, disk) = disk(MmapOptions::default());
    let all = std::sync::Barrier::new(3);
    for failing in 0..4 {
        let outcome = disk.run_each(3, &|number| {
            all.wait();
            match number == failing {
                true => Err(std::io::Error::other("a sync failed")),
                false => Ok(()),
            }
        });
        assert_eq!(outcome.is_err(), failing < 3);
    }
}

#[test]
fn stuck_bulk_work_delays_no_other_lane() {
    let (_dir, disk) = disk(MmapOptions::default());
    let release = Arc::new(std::sync::OnceLock::new());
    for lane in [BulkLane::Fetch, BulkLane::Compaction, BulkLane::Archive].repeat(8) {
        let release = Arc::clone(&release);
        disk.offload_bulk(lane, Box::new(move || *release.wait()));
    }
    for lane in [Lane::Flush, Lane::Read, Lane::Write, Lane::Background] {
        let (done, ran) = mpsc::channel();
        disk.offload(lane, Box::new(move || done.send(()).unwrap()));
        ran.recv().unwrap();
    }
    release.set(()).unwrap();
}

#[test]
fn a_lane_keeps_running_jobs_after_one_panics() {
    let (_dir, disk) = disk(MmapOptions {
        background_threads: 1,
        ..MmapOptions::default()
    });
    let (done, all) = mpsc::channel();
    disk.offload(
        Lane::Background,
        Box::new(|| std::panic::resume_unwind(Box::new("on purpose"))),
    );
    disk.offload(Lane::Background, Box::new(move || done.send(()).unwrap()));
    all.recv().unwrap();
}

#[test]
fn dropping_the_disk_waits_for_its_jobs() {
    let (_dir, disk) = disk(MmapOptions {
        flush_threads: 2,
        ..MmapOptions::default()
    });
    let ran = Arc::new(AtomicUsize::new(0));
    for _ in 0..200 {
        let ran = Arc::clone(&ran);
        let job = move || {
            thread::yield_now();
            ran.fetch_add(1, Ordering::SeqCst);
        };
        disk.offload(Lane::Flush, Box::new(job));
    }
    drop(disk);
    assert_eq!(ran.load(Ordering::SeqCst), 200);
}

#[test]
fn a_job_can_drop_the_last_reference_to_its_disk_without_deadlock() {
    let (_dir, disk) = disk(MmapOptions::default());
    let disk = Arc::new(disk);
    let (done, all) = mpsc::channel();
    let (start, started) = mpsc::channel::<()>();
    let own = Arc::clone(&disk);
    let job = move || {
        started.recv().unwrap();
        drop(own);
        done.send(()).unwrap();
    };
    disk.offload(Lane::Read, Box::new(job));
    drop(disk);
    start.send(()).unwrap();
    all.recv().unwrap();
}

#[test]
fn concurrent_writes_reads_and_syncs_are_correct_with_one_entry_caches() {
    let (_dir, disk) = disk(MmapOptions {
        open_files: 1,
        maps: 1,
        map_step_bytes: 4096,
        ..MmapOptions::default()
    });
    let files = files(&disk, 4);
    thread::scope(|scope| {
        for (i, file) in files.iter().enumerate() {
            let fill = u8::try_from(i).unwrap();
            scope.spawn(move || {
                for n in 1..200_u64 {
                    put(&**file, n * 1000, &[fill; 1000]);
                    assert_eq!(get(&**file, n * 1000, 1000), [fill; 1000]);
                    assert_eq!(file.view(1000, 1000).unwrap(), [fill; 1000][..]);
                    if n % 50 == 0 {
                        file.sync().unwrap();
                    }
                }
            });
        }
        for i in 0..4 {
            let (disk, path) = (&disk, format!("f{i}"));
            scope.spawn(move || {
                for _ in 0..200 {
                    let file = disk.open(&path, Open::ReadOnly).unwrap();
                    assert!(file.len().unwrap() >= 6);
                    assert_eq!(file.view(0, 5).unwrap(), &b"file "[..]);
                }
            });
        }
    });
    assert!(files.iter().all(|file| file.len().unwrap() == 200_000));
}

#[test]
fn modified_returns_the_file_modification_time() {
    let (dir, disk) = disk(MmapOptions::default());
    disk.open("f", Open::New).unwrap();
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_millis(1_700_000_000_123);
    fs::File::options()
        .write(true)
        .open(dir.path().join("f"))
        .unwrap()
        .set_modified(time)
        .unwrap();
    assert_eq!(
        disk.modified("f").unwrap(),
        Some(Timestamp(1_700_000_000_123))
    );
    assert_eq!(disk.modified("g").unwrap_err().kind(), ErrorKind::NotFound);
}

#[test]
fn pruning_removes_the_oldest_cut_file_regardless_of_its_name() {
    let (dir, disk) = disk(MmapOptions::default());
    disk.create_dir_all("log").unwrap();
    for number in 0..5 {
        let file = fs::File::create(dir.path().join(format!("log/{number}.cut"))).unwrap();
        let time = std::time::Duration::from_secs(1_700_000_000 - number);
        file.set_modified(std::time::UNIX_EPOCH + time).unwrap();
    }

    crate::recovery::files::prune_cuts(&disk, "log", &disk.list("log").unwrap()).unwrap();

    let names: Vec<_> = disk
        .list("log")
        .unwrap()
        .into_iter()
        .map(|it| it.name)
        .collect();
    assert_eq!(names, ["0.cut", "1.cut", "2.cut", "3.cut"]);
}
