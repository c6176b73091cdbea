use ottla_state::archive::{CompactionProgress, Manifest, Publication, Row};

use super::*;

const SETTINGS: Settings = Settings::FOR_TESTS;

/// Returns an archive of offsets 0..10 that was uploaded and published at time 0, and a log that
/// has nothing else.
fn settled(kind: ArchiveKind) -> (ArchiveState, Facts) {
    let row = Row {
        end: 10,
        bytes: 100,
        ..Row::default()
    };
    let state = ArchiveState {
        kind: kind.into(),
        manifest: Manifest {
            rows: vec![row],
            end: 10,
            compaction: (kind == ArchiveKind::Compacted).then(CompactionProgress::default),
            ..Manifest::default()
        },
        published: Some(Publication::default()),
        ledger: Some(Ledger::default()),
        ..ArchiveState::default()
    };
    let facts = Facts {
        wanted: kind,
        last_stable: Offset(10),
        high_watermark: Offset(10),
        local_bytes: 100,
        erasure_delay: Duration::from_secs(86_400),
        ..Facts::default()
    };
    (state, facts)
}

fn after(kind: ArchiveKind, change: impl FnOnce(&mut ArchiveState, &mut Facts)) -> Plan {
    let (mut state, mut facts) = settled(kind);
    change(&mut state, &mut facts);
    plan(&state, &facts, &SETTINGS)
}

fn tiered(change: impl FnOnce(&mut ArchiveState, &mut Facts)) -> Option<Task> {
    after(ArchiveKind::Tiered, change).task
}

/// Like [`after`], for a log that has ten more offsets than its archive.
fn written(kind: ArchiveKind, change: impl FnOnce(&mut ArchiveState, &mut Facts)) -> Plan {
    after(kind, |state, facts| {
        (facts.last_stable, facts.high_watermark) = (Offset(20), Offset(20));
        change(state, facts);
    })
}

#[test]
fn an_idle_partition_needs_no_task_and_no_timer() {
    for kind in [
        ArchiveKind::Tiered,
        ArchiveKind::Compacted,
        ArchiveKind::Offsets,
    ] {
        assert_eq!(after(kind, |_, facts| facts.now = 1 << 40), Plan::default());
    }
}

#[test]
fn the_manifest_is_repaired_first() {
    let ended = tiered(|_, facts| facts.wanted = ArchiveKind::None);
    assert_eq!(ended, Some(Task::Begin(ArchiveKind::None)));
    assert_eq!(tiered(|_, facts| facts.first_local = Offset(10)), None);
    assert_eq!(
        tiered(|_, facts| facts.first_local = Offset(11)),
        Some(Task::FillGap)
    );
    let full = tiered(|state, facts| {
        state.manifest.rows.push(Row::default());
        facts.evictable = Some(Offset(5));
    });
    assert_eq!(full, Some(Task::WritePage));
}

#[test]
fn an_upload_is_due_by_size_by_time_or_because_something_waits_for_it() {
    let waiting = written(ArchiveKind::Tiered, |_, facts| facts.now = 100_000);
    assert_eq!(
        (waiting.task, waiting.check_in),
        (None, Some(Duration::from_secs(500)))
    );
    let causes: [fn(&mut Facts); 5] = [
        |facts| facts.pending_bytes = 1_000,
        |facts| facts.now = 600_000,
        |facts| facts.now = -600_000,
        |facts| facts.blocks_eviction = true,
        |facts| facts.flush = Some((1, Offset(20))),
    ];
    for cause in causes {
        let due = written(ArchiveKind::Tiered, |_, facts| cause(facts));
        assert_eq!(due.task, Some(Task::Upload));
        let blocked = written(ArchiveKind::Tiered, |_, facts| {
            cause(facts);
            facts.last_stable = Offset(10);
        });
        assert_eq!((blocked.task, blocked.is_blocked), (None, true));
    }
    let disabled = written(ArchiveKind::Tiered, |_, facts| {
        (facts.pending_bytes, facts.is_copy_disabled) = (1_000, true);
    });
    assert_eq!(disabled, Plan::default());
}

#[test]
fn a_head_waits_for_the_backup_interval_unless_it_is_needed() {
    let publish = Some(Task::Publish(None));
    assert_eq!(tiered(|state, _| state.revision = 1), None);
    assert_eq!(
        tiered(|state, facts| (state.revision, facts.now) = (1, 60_000)),
        publish
    );
    assert_eq!(tiered(|state, _| state.published = None), publish);
    assert_eq!(
        tiered(|state, _| (state.revision, state.flushed_for) = (1, 4)),
        publish
    );
    let evicting = tiered(|_, facts| facts.evictable = Some(Offset(5)));
    assert_eq!(evicting, Some(Task::Publish(Some(Offset(5)))));
}

#[test]
fn a_flush_is_confirmed_once() {
    let flush = Some((4, Offset(10)));
    assert_eq!(
        tiered(|_, facts| facts.flush = flush),
        Some(Task::ConfirmFlush(4))
    );
    assert_eq!(
        tiered(|state, facts| (state.flushed_for, facts.flush) = (4, flush)),
        None
    );
}

#[test]
fn objects_from_before_the_ledger_expire_only_after_a_head_without_them() {
    assert_eq!(tiered(|_, facts| facts.log_start = Offset(10)), None);
    for (skips_deletions, expected) in [(false, Some(Task::Expire)), (true, None)] {
        let task = tiered(|state, facts| {
            state.published.as_mut().unwrap().log_start = 10;
            state.ledger.as_mut().unwrap().opened_at = 10;
            facts.skips_deletions = skips_deletions;
        });
        assert_eq!(task, expected);
    }
}

#[test]
fn an_archive_that_was_turned_off_without_a_ledger_is_searched_for_orphans() {
    for (now, expected) in [(0, None), (3_600_000, Some(Task::SearchOrphans))] {
        let plan = after(ArchiveKind::None, |state, facts| {
            *state = ArchiveState::default();
            (state.searches_due, facts.now) = (1, now);
        });
        assert_eq!(plan.task, expected);
    }
}

#[test]
fn a_backup_is_rebuilt_if_it_is_outdated_or_would_miss_a_tombstone() {
    let cleaned = |now, bytes| {
        let plan = after(ArchiveKind::Compacted, |state, facts| {
            state.manifest.rows[0].bytes = bytes;
            (facts.cleaned.end, facts.now) = (Offset(5), now);
        });
        plan.task
    };
    assert_eq!(cleaned(3_600_000, 100), None);
    assert_eq!(cleaned(86_400_000, 100), Some(Task::Rebuild));
    assert_eq!(cleaned(3_599_999, 2_000), None);
    assert_eq!(cleaned(3_600_000, 2_000), Some(Task::Rebuild));

    for (horizon, expected) in [(10, Task::Upload), (11, Task::Rebuild)] {
        let plan = written(ArchiveKind::Compacted, |_, facts| {
            (facts.cleaned.horizon, facts.pending_bytes) = (Offset(horizon), 1_000);
        });
        assert_eq!(plan.task, Some(expected));
    }
}

#[test]
fn a_recorded_deletion_waits_for_keep_deleted_even_if_the_clock_is_set_back() {
    let at = |now, erase_to| {
        tiered(|state, facts| {
            state
                .ledger
                .get_or_insert_default()
                .deletions
                .push(Default::default());
            (facts.now, facts.erase_to, facts.keep_deleted) =
                (now, erase_to, Duration::from_secs(10));
        })
    };
    assert_eq!([at(9_999, 0), at(-20_000, 0)], [None; 2]);
    assert_eq!([at(10_000, 0), at(0, 1)], [Some(Task::Delete); 2]);
}

#[test]
fn an_archive_with_a_ledger_never_deletes_by_listing() {
    assert_eq!(
        tiered(|state, _| state.ledger = None),
        Some(Task::OpenLedger)
    );
    let task = tiered(|state, facts| {
        state.published.as_mut().unwrap().log_start = 10;
        (state.ledger, state.searches_due, facts.now) = (Some(Ledger::default()), 2, 1 << 40);
    });
    assert_eq!(task, None);
}
