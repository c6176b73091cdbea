use ottla_base::ids::{LogId, Offset, RaftIndex, Term};
use ottla_log::cleaned::CompactionTarget;
use prost::Message;

use super::*;
use crate::partition::{Command, PartitionState};
use crate::{CommittedEntry, Payload, StateMachine};

const TERM: u64 = 3;

fn apply_command(machine: &mut PartitionState, command: &Command) {
    let id = LogId {
        term: Term(TERM),
        index: RaftIndex(1),
    };
    let bytes = command.encode();
    let payload = Payload::Command(&bytes);
    machine.apply(CommittedEntry { id, payload }).unwrap();
}

fn apply(machine: &mut PartitionState, command: ArchiveCommand) {
    apply_command(machine, &Command::Archive(command.into()));
}

fn state(machine: &PartitionState) -> &ArchiveState {
    machine.archive().unwrap()
}

fn row(first: i64, end: i64) -> Row {
    Row {
        first,
        end,
        stored_end: end,
        bytes: 100,
        term: TERM,
        ..Row::default()
    }
}

fn uploaded(row: Row) -> ArchiveCommand {
    ArchiveCommand::Uploaded(Upload {
        row,
        ..Upload::default()
    })
}

fn begin(kind: ArchiveKind) -> ArchiveCommand {
    let kind = kind.into();
    ArchiveCommand::Begin(Beginning { kind, at: 1 })
}

fn published(local_start: i64) -> ArchiveCommand {
    ArchiveCommand::Published(Publication {
        local_start,
        ..Publication::default()
    })
}

fn page_of(rows: &[Row]) -> Row {
    Row {
        term: TERM,
        ..Row::summary(rows).unwrap()
    }
}

/// Returns a partition whose objects cover 0..10 and 10..20.
fn archived(kind: ArchiveKind) -> PartitionState {
    let mut machine = PartitionState::default();
    for command in [begin(kind), uploaded(row(0, 10)), uploaded(row(10, 20))] {
        apply(&mut machine, command);
    }
    assert_eq!(state(&machine).manifest.rows, [row(0, 10), row(10, 20)]);
    machine
}

#[test]
fn commands_that_do_not_fit_leave_the_archive_as_it_is() {
    let stale = |row| Row { term: 2, ..row };
    for command in [
        begin(ArchiveKind::Tiered),
        uploaded(row(10, 20)),
        uploaded(row(15, 30)),
        uploaded(row(21, 30)),
        uploaded(row(20, 20)),
        uploaded(stale(row(20, 30))),
        uploaded(page_of(&[row(20, 30)])),
        ArchiveCommand::Paged(page_of(&[row(0, 10)])),
        ArchiveCommand::Paged(stale(page_of(&[row(0, 10), row(10, 20)]))),
        ArchiveCommand::Rebuild(5),
        ArchiveCommand::Adopted(Adoption::default()),
    ] {
        let mut machine = archived(ArchiveKind::Tiered);
        apply(&mut machine, command.clone());
        assert_eq!(machine, archived(ArchiveKind::Tiered), "{command:?}");
    }
}

#[test]
fn the_local_start_offset_only_advances_within_a_tiered_archive() {
    let mut machine = archived(ArchiveKind::Tiered);
    for (wanted, expected) in [(21, 0), (10, 10), (5, 10), (20, 20)] {
        apply(&mut machine, published(wanted));
        assert_eq!(state(&machine).local_start, expected);
    }
    apply(&mut machine, begin(ArchiveKind::None));
    assert_eq!(machine.log_start(), Offset(20));
    assert!(state(&machine).manifest.rows.is_empty());

    let mut machine = archived(ArchiveKind::Compacted);
    apply(&mut machine, published(10));
    assert_eq!(state(&machine).local_start, 0);
}

#[test]
fn retention_drops_rows_and_may_overtake_the_uploads() {
    let mut machine = archived(ArchiveKind::Tiered);
    apply_command(&mut machine, &Command::LogStart(Offset(10)));
    assert_eq!(state(&machine).manifest.rows, [row(10, 20)]);
    apply_command(&mut machine, &Command::LogStart(Offset(35)));
    assert_eq!(machine.head().unwrap().end(), 35);
    apply(&mut machine, uploaded(row(33, 40)));
    assert_eq!(state(&machine).manifest.rows, [row(33, 40)]);
}

#[test]
fn the_manifest_of_a_million_objects_stays_small() {
    let mut state = ArchiveState::default();
    state.apply(begin(ArchiveKind::Tiered), Term(TERM), Offset(0));
    let mut most_rows = 0;
    for first in 0..1_000_000 {
        state.apply(uploaded(row(first, first + 1)), Term(TERM), Offset(0));
        most_rows = most_rows.max(state.manifest.rows.len());
        while state.manifest.newest_level().len() == 32 {
            let page = page_of(state.manifest.newest_level());
            state.apply(ArchiveCommand::Paged(page), Term(TERM), Offset(0));
        }
    }
    assert!(most_rows < 128, "{most_rows}");
    assert!(state.encoded_len() < 8 << 10);
    assert_eq!(state.manifest.bytes(), 100 * 1_000_000);
    let rows = &state.manifest.rows;
    assert!(
        rows.windows(2)
            .all(|it| it[0].end == it[1].first && it[0].level >= it[1].level)
    );
}

#[test]
fn a_rebuild_replaces_the_manifest_once_it_reaches_as_far() {
    let mut machine = archived(ArchiveKind::Compacted);
    apply(&mut machine, ArchiveCommand::Rebuild(5));
    apply(&mut machine, uploaded(row(0, 19)));
    assert_eq!(
        machine.head().unwrap().manifest.rows,
        [row(0, 10), row(10, 20)]
    );
    apply(&mut machine, uploaded(row(19, 25)));
    assert_eq!(
        machine.head().unwrap().manifest.rows,
        [row(0, 19), row(19, 25)]
    );
    assert_eq!(
        (state(&machine).manifest.began_at, &state(&machine).rebuild),
        (5, &None)
    );
}

#[test]
fn a_rebuild_waits_for_the_records_that_compaction_has_kept_instead() {
    let mut machine = archived(ArchiveKind::Compacted);
    apply(&mut machine, ArchiveCommand::Rebuild(5));
    let upload = Upload {
        row: row(0, 25),
        compaction: Some(CompactionProgress {
            most_cleaned: 30,
            ..CompactionProgress::default()
        }),
        ..Upload::default()
    };
    for command in [ArchiveCommand::Uploaded(upload), uploaded(row(25, 29))] {
        apply(&mut machine, command);
        assert_eq!(state(&machine).manifest.rows, [row(0, 10), row(10, 20)]);
    }
    apply(&mut machine, uploaded(row(29, 30)));
    assert_eq!(
        state(&machine).manifest.rows,
        [row(0, 25), row(25, 29), row(29, 30)]
    );
    assert_eq!(state(&machine).rebuild, None);
}

#[test]
fn a_tiered_partition_is_never_compacted() {
    let clean = Command::Clean(CompactionTarget {
        upto: Offset(20),
        horizon: Offset(10),
        high_watermark: Offset(20),
    });
    for (kind, is_ignored) in [(ArchiveKind::Tiered, true), (ArchiveKind::Compacted, false)] {
        let mut machine = archived(kind);
        apply_command(&mut machine, &clean);
        assert_eq!(machine == archived(kind), is_ignored, "{kind:?}");
    }
}

#[test]
fn only_the_first_start_and_the_first_end_of_a_restore_count() {
    let head = archived(ArchiveKind::Tiered).head().unwrap();
    let head = Head::read(&head.encode_to_vec()).unwrap();
    let mut machine = PartitionState::default();
    let started = |end| {
        let is_tiered = true;
        ArchiveCommand::RestoreStarted(RestoreTarget { end, is_tiered })
    };
    apply(&mut machine, started(20));
    apply(&mut machine, started(30));
    assert_eq!(state(&machine).restore_target.unwrap().end, 20);
    assert_eq!(state(&machine).restore(), RestorePhase::Started);

    apply(
        &mut machine,
        ArchiveCommand::Restored(head.restoration(4, 20, true)),
    );
    let restored = machine.clone();
    apply(&mut machine, started(30));
    apply(
        &mut machine,
        ArchiveCommand::Restored(Restoration::of_offsets(9, 30)),
    );
    assert_eq!(machine, restored);

    let archive = state(&machine);
    assert_eq!(
        (archive.kind(), archive.restore()),
        (ArchiveKind::Tiered, RestorePhase::Finished)
    );
    assert_eq!((machine.log_start(), archive.local_start), (Offset(4), 20));
    assert_eq!(archive.manifest.edge_after(&row(10, 20)), Some(Offset(20)));
    assert_eq!(archive.manifest.edge_after(&row(20, 30)), None);
    assert_eq!(
        archive.restored.as_ref().map(|it| (it.log_start, it.end)),
        Some((4, 20))
    );
    assert_eq!(PartitionState::restore(&machine.snapshot()), Ok(machine));
}

#[test]
fn a_snapshot_has_the_archive_only_if_there_is_one() {
    let mut machine = archived(ArchiveKind::Compacted);
    apply(&mut machine, published(0));
    apply(&mut machine, ArchiveCommand::Rebuild(5));
    assert_eq!(PartitionState::restore(&machine.snapshot()), Ok(machine));

    let mut plain = PartitionState::default();
    apply_command(&mut plain, &Command::LogStart(Offset(5)));
    assert_eq!(
        plain.snapshot().as_ref(),
        [1, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0]
    );
    assert!(plain.head().is_none());
}

#[test]
fn command_encodings_match_the_golden_bytes() {
    let target = RestoreTarget {
        end: 9,
        is_tiered: true,
    };
    let golden: [(ArchiveCommand, &[u8]); 8] = [
        (begin(ArchiveKind::Tiered), &[0x0a, 4, 0x08, 1, 0x10, 2]),
        (
            uploaded(row(1, 2)),
            &[
                0x12, 12, 0x0a, 10, 0x10, 1, 0x18, 2, 0x20, 2, 0x28, 100, 0x48, 3,
            ],
        ),
        (ArchiveCommand::Paged(Row::default()), &[0x1a, 0]),
        (published(7), &[0x22, 2, 0x30, 7]),
        (ArchiveCommand::Flushed(7), &[0x30, 7]),
        (ArchiveCommand::Rebuild(7), &[0x38, 14]),
        (
            ArchiveCommand::RestoreStarted(target),
            &[0x4a, 4, 0x08, 9, 0x10, 1],
        ),
        (
            ArchiveCommand::Restored(Restoration::of_offsets(1, 2)),
            &[0x52, 4, 0x08, 1, 0x10, 2],
        ),
    ];
    for (command, bytes) in golden {
        let command = Command::Archive(command.into());
        assert_eq!(command.encode(), [&[6][..], bytes].concat(), "{command:?}");
        assert_eq!(Command::decode(&command.encode()), Ok(command));
    }
    assert!(
        Command::decode(&[6, 0x78, 1]).is_err(),
        "a command of a newer release"
    );
}

fn record(machine: &mut PartitionState, change: LedgerChange) {
    let change = Some(change);
    apply(machine, ArchiveCommand::Ledger(LedgerCommand { change }));
}

/// Returns an archive like [`archived`], with a ledger and a current head.
fn with_ledger(kind: ArchiveKind) -> PartitionState {
    let mut machine = archived(kind);
    publish_head(&mut machine);
    machine
}

fn publish_head(machine: &mut PartitionState) {
    let (revision, log_start) = (state(machine).revision, machine.log_start().0);
    let head = Publication {
        revision,
        log_start,
        ..Publication::default()
    };
    record(machine, LedgerChange::BeginHead(head.head()));
    apply(machine, ArchiveCommand::Published(head));
}

fn retire(machine: &mut PartitionState) -> Deletion {
    record(machine, LedgerChange::Retire(Retirement::default()));
    assert_eq!(
        PartitionState::restore(&machine.snapshot()).as_ref(),
        Ok(&*machine)
    );
    state(machine)
        .ledger
        .clone()
        .unwrap()
        .deletions
        .pop()
        .unwrap()
}

#[test]
fn a_row_is_retired_only_after_a_head_without_it() {
    let mut machine = with_ledger(ArchiveKind::Compacted);
    apply_command(&mut machine, &Command::LogStart(Offset(10)));
    assert_eq!(retire(&mut machine).rows, []);
    publish_head(&mut machine);
    apply(&mut machine, ArchiveCommand::Rebuild(5));
    apply(&mut machine, uploaded(row(10, 25)));
    assert_eq!(retire(&mut machine).rows, [row(0, 10)]);
    publish_head(&mut machine);
    assert_eq!(retire(&mut machine).rows, [row(10, 20)]);

    let last = state(&machine).published.unwrap().head();
    apply(&mut machine, begin(ArchiveKind::None));
    let deletion = retire(&mut machine);
    assert_eq!(deletion.rows, [row(10, 25)]);
    assert!(deletion.heads_below > last);
}

#[test]
fn only_uncommitted_uploads_are_abandoned_and_a_page_takes_no_rows_with_it() {
    let mut machine = with_ledger(ArchiveKind::Tiered);
    let page = page_of(&[row(0, 10), row(10, 20)]);
    for row in [page, row(20, 25), row(20, 30)] {
        record(
            &mut machine,
            LedgerChange::BeginUpload(BegunUpload { row, at: 0 }),
        );
    }
    apply(&mut machine, uploaded(row(20, 30)));
    assert_eq!(retire(&mut machine).abandoned, [page.alone(), row(20, 25)]);
    assert!(!page.alone().is_page());
}

#[test]
fn a_repeated_confirmation_does_not_drop_the_next_deletion() {
    let mut machine = with_ledger(ArchiveKind::Tiered);
    for _ in 0..2 {
        retire(&mut machine);
        record(&mut machine, LedgerChange::Deleted(0));
    }
    assert_eq!(state(&machine).ledger.as_ref().unwrap().deletions.len(), 1);
}
