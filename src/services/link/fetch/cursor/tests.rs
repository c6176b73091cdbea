//! Scripted responses, whose writes are applied to a real partition state machine.

use ottla_admin_client::links::MirrorState as State;
use ottla_base::ids::LogId;
use ottla_protocol::batch::{Attributes, HEADER_BYTES, assemble};
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};
use ottla_state::partition::{Command, PartitionState};
use ottla_state::{CommittedEntry, Payload, StateMachine};

use super::*;
use crate::source::offsets::{EpochEnd, check_continues};

const PRODUCER: i64 = 7;
const DAY_MS: i64 = 86_400_000;

fn edit(batch: &Bytes, change: impl FnOnce(&mut BatchHeader)) -> Bytes {
    let mut header = BatchHeader::parse(batch).unwrap();
    change(&mut header);
    let records = if header.record_count == 0 {
        &[]
    } else {
        &batch[HEADER_BYTES..]
    };
    assemble(&header, records).unwrap()
}

fn records(offsets: std::ops::Range<i64>, transactional: bool) -> Bytes {
    let producer = Producer {
        id: PRODUCER,
        epoch: 0,
        base_sequence: 0,
    };
    let mut builder = BatchBuilder::with_attributes(Attributes {
        transactional,
        ..Default::default()
    })
    .producer(producer);
    for timestamp in offsets.clone() {
        builder.push(&NewRecord {
            timestamp,
            key: Some(b"key"),
            value: Some(b"value"),
            headers: &[],
        });
    }
    edit(&builder.build(), |it| {
        (it.base_offset, it.leader_epoch) = (offsets.start, 4)
    })
}

fn marker(offset: i64) -> Bytes {
    let marker = Marker {
        producer: ProducerIdentity::new(PRODUCER, 0),
        commits: false,
        number: None,
        coordinator_epoch: 0,
    };
    edit(&marker.encode(Timestamp(1)), |it| it.base_offset = offset)
}

fn emptied(batch: &Bytes) -> Bytes {
    edit(batch, |it| it.record_count = 0)
}

#[derive(Default)]
struct Mirror {
    cursor: Cursor,
    machine: PartitionState,
    end: i64,
    /// The base offsets of the batches that Fetch would serve.
    served: Vec<i64>,
    now: i64,
    tombstones_ms: Option<i64>,
}

impl Mirror {
    fn fetch(&mut self, offsets: std::ops::Range<i64>, batches: &[Bytes]) -> Result<(), State> {
        let outcome = self.cursor.accept(&Fetched {
            records: batches.concat().into(),
            log_start: Offset(offsets.start),
            high_watermark: Offset(offsets.end),
            asked_at: Timestamp(self.now),
            tombstones_ms: self.tombstones_ms,
        });
        for write in std::mem::take(&mut self.cursor.writes) {
            let mut apply = |payload: Payload<'_>| {
                self.machine
                    .apply(CommittedEntry {
                        id: LogId::default(),
                        payload,
                    })
                    .unwrap()
            };
            match write {
                MirrorWrite::Batch(header, batch) | MirrorWrite::Failover(header, batch) => {
                    assert_eq!(
                        std::mem::replace(&mut self.end, header.next_offset()),
                        header.base_offset
                    );
                    self.served
                        .extend((header.record_count > 0).then_some(header.base_offset));
                    apply(Payload::Records {
                        header: &header,
                        batch: Some(&batch),
                    });
                }
                MirrorWrite::Command(at, command) => {
                    assert_eq!(at.0, self.end);
                    apply(Payload::Command(&Command::Mirror(command).encode()));
                }
            }
            assert!(self.machine.log_start().0 <= self.end);
        }
        assert_eq!(
            PartitionState::restore(&self.machine.snapshot()).unwrap(),
            self.machine
        );
        outcome.map_err(|it| it.state)
    }

    fn reconnect(&mut self) {
        let producers = self.machine.transactions().producers();
        let open = producers.filter_map(|(id, it)| {
            it.open.map(|_| ProducerIdentity {
                id,
                epoch: it.epoch,
            })
        });
        let offsets = self.machine.log_start()..Offset(self.end);
        self.cursor = Cursor::new(offsets, self.stored(), &Vec::from_iter(open));
    }

    fn reposition(&mut self, offsets: std::ops::Range<i64>) {
        (self
            .cursor
            .reposition(Offset(offsets.start), Offset(offsets.end)))
        .unwrap();
    }

    /// Reconnects to a source that has deleted the last mirrored batch.
    fn find_deletion(&mut self, offsets: std::ops::Range<i64>, batches: &[Bytes]) {
        self.reconnect();
        self.reposition(offsets.clone());
        self.fetch(offsets, batches).unwrap();
    }

    fn release(&mut self, end: i64) {
        let command = Command::Mirror(MirrorCommand::Release(end)).encode();
        let (id, payload) = (LogId::default(), Payload::Command(&command));
        self.machine.apply(CommittedEntry { id, payload }).unwrap();
    }

    fn stored(&self) -> &MirrorState {
        self.machine.mirror().unwrap()
    }

    fn open_transaction(&self) -> Option<Offset> {
        self.machine.transactions().marks().first_open
    }
}

#[test]
fn gaps_empty_batches_and_unknown_control_batches_become_fillers() {
    let mut mirror = Mirror::default();
    let unknown = edit(&records(8..9, false), |it| {
        it.attributes = Attributes {
            control: true,
            ..Default::default()
        }
        .bits()
    });
    let batches = [
        records(2..4, false),
        emptied(&records(5..7, true)),
        emptied(&marker(7)),
        unknown,
        emptied(&records(9..12, false)),
    ];
    mirror.fetch(0..12, &batches).unwrap();
    assert_eq!((mirror.end, mirror.open_transaction()), (12, None));
    assert_eq!(mirror.served, [2, 11], "the final gap ends in a marker");
    assert!(
        mirror.machine.producers().is_empty(),
        "the last sequence number is unknown"
    );
}

#[test]
fn an_empty_response_is_no_gap_and_only_the_first_is_stored() {
    let mut mirror = Mirror::default();
    mirror.fetch(0..0, &[]).unwrap();
    mirror.now = 5;
    mirror.fetch(0..100, &[]).unwrap();
    assert_eq!(
        (
            mirror.end,
            mirror.stored().caught_up_at,
            mirror.cursor.caught_up_at
        ),
        (0, Some(0), Some(Timestamp(0)))
    );
}

#[test]
fn the_log_start_offset_follows_into_a_batch_and_to_the_end() {
    let mut mirror = Mirror::default();
    mirror.reposition(15..20);
    mirror.fetch(15..20, &[]).unwrap();
    mirror.fetch(15..20, &[records(10..20, false)]).unwrap();
    assert_eq!(
        (mirror.machine.log_start().0, mirror.stored().missed_offsets),
        (15, 0)
    );
    mirror.fetch(20..20, &[]).unwrap();
    assert_eq!(mirror.machine.log_start().0, 20);
}

#[test]
fn an_overtaken_mirror_counts_what_it_missed_and_ends_its_transactions() {
    let mut mirror = Mirror::default();
    mirror.fetch(0..3, &[records(0..3, true)]).unwrap();
    assert_eq!(mirror.open_transaction(), Some(Offset(0)));
    mirror.reposition(1 << 33..1 << 33);
    mirror.fetch(1 << 33..1 << 33, &[]).unwrap();
    assert_eq!(
        (mirror.machine.log_start().0, mirror.open_transaction()),
        (1 << 33, None)
    );
    assert_eq!(
        (mirror.stored().missed_offsets, mirror.stored().last_epoch),
        ((1 << 33) - 3, None)
    );
}

#[test]
fn a_gap_after_a_long_absence_makes_a_compacted_mirror_stale_or_stops_it() {
    for (is_open, absence, next, expected) in [
        (false, DAY_MS, records(5..6, false), Ok(false)),
        (false, 2 * DAY_MS, records(3..6, false), Ok(false)),
        (false, 2 * DAY_MS, records(5..6, false), Ok(true)),
        (true, 2 * DAY_MS, marker(3), Ok(false)),
        (true, 2 * DAY_MS, marker(5), Err(State::Diverged)),
        (true, 1, emptied(&marker(3)), Err(State::Diverged)),
    ] {
        let mut mirror = Mirror {
            tombstones_ms: Some(DAY_MS),
            ..Default::default()
        };
        mirror.fetch(0..3, &[records(0..3, is_open)]).unwrap();
        mirror.now = absence;
        assert_eq!(
            mirror
                .fetch(0..6, &[next])
                .map(|()| mirror.stored().is_stale),
            expected
        );
    }
}

#[test]
fn invalid_batches_stop_a_mirror_after_the_valid_ones() {
    let mut corrupt = records(3..6, false).to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    for (bad, expected) in [
        (corrupt.into(), State::Failed),
        (
            edit(&records(3..6, false), |it| it.magic = 1),
            State::Failed,
        ),
        (
            edit(&records(3..6, false), |it| it.base_offset = 1 << 62),
            State::Failed,
        ),
        (
            edit(&records(5..6, false), |it| it.last_offset_delta = -1),
            State::Failed,
        ),
        (records(2..6, false), State::Diverged),
    ] {
        let mut mirror = Mirror::default();
        mirror.fetch(0..6, &[records(0..3, false)]).unwrap();
        assert_eq!(mirror.fetch(0..6, &[bad]), Err(expected));
        assert_eq!(mirror.end, 3);
    }
    assert_eq!(
        Mirror::default().fetch(0..i64::MAX, &[]),
        Err(State::Failed)
    );
}

#[test]
fn a_new_fetcher_compares_the_last_batch_with_the_source() {
    for (is_other, expected) in [
        (false, (Ok(()), 4, 2)),
        (true, (Err(State::Diverged), 3, 0)),
    ] {
        let mut mirror = Mirror::default();
        mirror
            .fetch(0..3, &[records(0..2, false), records(2..3, false)])
            .unwrap();
        mirror.reconnect();
        assert_eq!(mirror.cursor.fetch_offset(), Offset(2));
        let outcome = mirror.fetch(2..4, &[records(2..3, is_other), records(3..4, false)]);
        assert_eq!(
            (outcome, mirror.end, mirror.machine.log_start().0),
            expected
        );
    }
}

#[test]
fn a_deletion_that_a_new_fetcher_cannot_compare_begins_a_hold() {
    // The outcome, the mirror's offsets, and the log start offset that a hold defers.
    for (offsets, first, expected) in [
        (3..3, None, (Ok(()), 0..3, Some(3))),
        (3..9, Some(records(3..4, false)), (Ok(()), 0..4, Some(3))),
        (5..9, Some(records(5..6, false)), (Ok(()), 0..6, Some(5))),
        (9..9, None, (Ok(()), 0..9, Some(9))),
        (3..9, None, (Ok(()), 0..3, None)),
        (
            2..3,
            Some(records(0..3, true)),
            (Err(State::Diverged), 0..3, None),
        ),
        (2..3, Some(records(0..3, false)), (Ok(()), 2..3, None)),
    ] {
        let mut mirror = Mirror::default();
        mirror.fetch(0..3, &[records(0..3, false)]).unwrap();
        mirror.reconnect();
        mirror.now = DAY_MS;
        mirror.reposition(offsets.clone());
        let outcome = mirror.fetch(offsets.clone(), first.as_slice());
        let (held, deferred) = (
            mirror.machine.log_start().0..mirror.end,
            mirror.stored().hold,
        );
        assert_eq!(
            (outcome, held, deferred.map(|it| it.log_start)),
            expected,
            "{offsets:?}"
        );
    }
}

#[test]
fn a_hold_defers_later_deletions_and_ends_only_with_a_release_of_its_own_end() {
    let mut mirror = Mirror::default();
    mirror.fetch(0..3, &[records(0..3, false)]).unwrap();
    mirror.find_deletion(3..6, &[records(3..4, false), records(4..6, false)]);
    mirror.fetch(4..6, &[]).unwrap();
    assert_eq!(mirror.machine.log_start().0, 0);

    mirror.find_deletion(6..6, &[]);
    mirror.release(3);
    assert_eq!(
        mirror.machine.log_start().0,
        0,
        "the second doubt was not confirmed"
    );
    mirror.release(6);
    assert_eq!(
        (mirror.machine.log_start().0, mirror.stored().hold),
        (6, None)
    );
    mirror.find_deletion(6..6, &[]);
    assert_eq!(mirror.stored().hold, None, "it has no records");
}

#[test]
fn a_hold_aborts_the_transactions_whose_markers_it_may_have_missed() {
    let mut mirror = Mirror::default();
    mirror.fetch(0..3, &[records(0..3, true)]).unwrap();
    mirror.find_deletion(9..9, &[]);
    assert_eq!(
        (mirror.machine.log_start().0, mirror.open_transaction()),
        (0, None)
    );
    assert_eq!(
        mirror.served,
        [0, 3, 8],
        "the records, their abort, and the end of the gap"
    );
    assert_eq!(mirror.stored().missed_offsets, 6);
}

#[test]
fn a_shorter_or_rewritten_source_is_a_divergence() {
    let at = |(epoch, end)| EpochEnd {
        epoch,
        end: Offset(end),
    };
    let check = |found| check_continues(at((4, 100)), at(found)).map_err(|it| it.state);
    assert_eq!([(4, 100), (4, 150)].map(check), [Ok(()); 2]);
    assert_eq!([(4, 99), (3, 150)].map(check), [Err(State::Diverged); 2]);
    assert_eq!(check((-1, -1)), Err(State::Failed));
    let mut cursor = Cursor::new(Offset(0)..Offset(100), &MirrorState::default(), &[]);
    let fault = cursor.reposition(Offset(0), Offset(99)).unwrap_err();
    assert_eq!(fault.state, State::Diverged);
}

#[test]
fn a_corrupt_base_offset_is_not_taken_for_a_gap() {
    let (mut mirror, corrupt) = (Mirror::default(), records(67..69, false));
    mirror
        .fetch(0..99, &[records(0..3, false), corrupt.clone()])
        .unwrap();
    assert_eq!(
        mirror.fetch(0..99, &[corrupt, records(5..6, false)]),
        Err(State::Failed)
    );
    assert_eq!(mirror.end, 3);
}

#[test]
fn a_batch_above_the_high_watermark_waits_for_the_next_response() {
    let mut mirror = Mirror::default();
    mirror
        .fetch(0..3, &[records(0..3, false), records(3..6, false)])
        .unwrap();
    assert_eq!(mirror.end, 3);
}

#[test]
fn a_long_copy_trusts_the_marker_of_a_transaction_that_it_has_just_seen() {
    let mut mirror = Mirror {
        tombstones_ms: Some(DAY_MS),
        ..Default::default()
    };
    mirror.fetch(0..9, &[records(0..3, false)]).unwrap();
    mirror.now = 2 * DAY_MS;
    mirror.fetch(0..9, &[records(3..4, true)]).unwrap();
    mirror.fetch(0..9, &[marker(8)]).unwrap();
    assert_eq!((mirror.end, mirror.open_transaction()), (9, None));
}

#[test]
fn a_config_that_changes_during_an_absence_does_not_hide_missed_tombstones() {
    for (before, after) in [
        (Some(DAY_MS), Some(9 * DAY_MS)),
        (Some(DAY_MS), None),
        (None, Some(9 * DAY_MS)),
    ] {
        let mut mirror = Mirror {
            tombstones_ms: before,
            ..Default::default()
        };
        mirror.fetch(0..3, &[records(0..3, false)]).unwrap();
        mirror.reconnect();
        (mirror.now, mirror.tombstones_ms) = (2 * DAY_MS, after);
        mirror.fetch(0..6, &[records(5..6, false)]).unwrap();
        assert_eq!(
            (mirror.stored().is_stale, mirror.stored().tombstones_ms),
            (true, after)
        );
    }
}

#[test]
fn a_last_batch_that_the_source_once_compacted_is_no_divergence() {
    let mut mirror = Mirror::default();
    mirror.fetch(0..3, &[records(0..3, false)]).unwrap();
    mirror.reconnect();
    let compacted = edit(&records(0..2, false), |it| it.last_offset_delta = 2);
    assert_eq!(mirror.fetch(0..3, &[compacted]), Ok(()));
}

#[test]
fn records_that_their_application_has_purged_are_not_missed() {
    let mut mirror = Mirror::default();
    mirror.cursor.is_purged = true;
    mirror.fetch(0..3, &[records(0..3, false)]).unwrap();
    mirror.reposition(9..9);
    mirror.fetch(9..9, &[]).unwrap();
    assert_eq!((mirror.end, mirror.stored().missed_offsets), (9, 0));
}
