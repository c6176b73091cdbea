mod prefetch;

use std::ops::Range;

use ottla_protocol::error_code::ErrorCode;
use ottla_state::queues::Outcome;

use super::*;
use crate::acknowledgement::{AckType, Acknowledgement};
use crate::span::{BatchRef, LockKind};

const ONE: MemberId = MemberId(1);
const TWO: MemberId = MemberId(2);

fn at(ms: u32) -> Now {
    Now {
        moment: Moment(ms.into()),
        wall: Timestamp(1_000_000 + i64::from(ms)),
    }
}

fn config(configs: &[(&str, &str)]) -> Arc<GroupConfig> {
    let values = configs
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Arc::new(GroupConfig::resolve(&values.collect()))
}

/// Creates a delivery that has scanned one batch with the given keys.
fn delivery(configs: &[(&str, &str)], keys: &[Option<u64>]) -> Delivery {
    let mut delivery = Delivery::new(&QueueState::default(), config(configs), Flaws::NONE, at(0));
    scan(&mut delivery, keys);
    delivery
}

fn scan(delivery: &mut Delivery, keys: &[Option<u64>]) {
    let batch = BatchRef {
        first: 0,
        end: keys.len().try_into().expect("few keys"),
        bytes: 100,
    };
    let scanned = (0..).zip(keys).map(|(offset, &key)| Scanned {
        offsets: offset..offset + 1,
        records: Ok(ScannedRecords {
            batch,
            key,
            due: AT_ONCE,
            expires: None,
            defect: None,
        }),
    });
    delivery.add_scanned(scanned.collect(), &QueueState::default(), at(0));
}

fn acquire(delivery: &mut Delivery, member: MemberId, ms: u32) -> Vec<i64> {
    let limits = AcquireLimits {
        records: 500,
        bytes: 1 << 20,
        is_exact: true,
        range_records: 500,
    };
    let fetcher = Fetcher {
        member,
        holder: member,
        kind: LockKind::Local,
        is_isolated: true,
    };
    delivery.join(fetcher);
    delivery.expire(at(ms));
    let ranges = delivery.acquire(fetcher, limits, at(ms)).ranges;
    ranges.into_iter().flat_map(|range| range.offsets).collect()
}

fn acknowledge(
    delivery: &mut Delivery,
    member: MemberId,
    offsets: Range<i64>,
    kind: AckType,
) -> Result<(), ErrorCode> {
    let outcome = delivery.acknowledge(member, &[Acknowledgement { offsets, kind }], 1_000, at(0));
    outcome.map_err(|error| error.code)
}

fn commit(delivery: &mut Delivery) {
    let changes = delivery.take_changes(at(0));
    delivery.committed(&changes, at(0));
}

#[test]
fn a_key_is_held_until_its_outcome_is_committed_and_during_its_backoff() {
    let configs = [("share.ordering", "key"), ("share.retry.backoff.ms", "100")];
    let mut delivery = delivery(&configs, &[Some(7), Some(7), Some(8), Some(8), None]);
    assert_eq!(acquire(&mut delivery, ONE, 0), [0, 2, 4]);

    assert_eq!(
        acknowledge(&mut delivery, ONE, 0..1, AckType::Release(None)),
        Ok(())
    );
    assert_eq!(
        acknowledge(&mut delivery, ONE, 2..3, AckType::Accept),
        Ok(())
    );
    assert_eq!(acquire(&mut delivery, ONE, 0), [0; 0]);
    commit(&mut delivery);
    assert_eq!(acquire(&mut delivery, ONE, 99), [3]);
    assert_eq!(acquire(&mut delivery, ONE, 100), [0]);
}

#[test]
fn one_slow_record_does_not_stall_the_partition() {
    let mut delivery = delivery(&[("share.partition.max.record.locks", "100")], &[None; 250]);
    assert_eq!(acquire(&mut delivery, ONE, 0).len(), 100);
    assert_eq!(
        acknowledge(&mut delivery, ONE, 1..100, AckType::Accept),
        Ok(())
    );
    commit(&mut delivery);
    assert_eq!(
        acquire(&mut delivery, ONE, 0),
        (100..199).collect::<Vec<_>>()
    );
}

#[test]
fn a_failing_batch_is_split_and_then_dead_lettered() {
    let mut delivery = delivery(&[("errors.deadletterqueue.topic.name", "dlq")], &[None; 8]);
    let mut sizes = Vec::new();
    for _ in 0..5 {
        let offsets = acquire(&mut delivery, ONE, 0);
        sizes.push(offsets.len());
        let all = 0..offsets.last().expect("the first record is retried") + 1;
        assert_eq!(
            acknowledge(&mut delivery, ONE, all, AckType::Release(None)),
            Ok(())
        );
        commit(&mut delivery);
    }
    assert_eq!(sizes, [8, 8, 8, 4, 1]);
    assert_eq!(
        delivery.dead_spans().map(|it| it.first).collect::<Vec<_>>(),
        [0]
    );
}

#[test]
fn a_failed_acknowledgement_changes_nothing() {
    let mut delivery = delivery(&[], &[None; 4]);
    acquire(&mut delivery, ONE, 0);
    let refused = Err(ErrorCode::INVALID_RECORD_STATE);
    assert_eq!(
        acknowledge(&mut delivery, TWO, 0..1, AckType::Accept),
        refused
    );
    assert_eq!(
        acknowledge(&mut delivery, ONE, 0..5, AckType::Accept),
        refused
    );
    assert_eq!((delivery.held_by(ONE), delivery.has_changes()), (4, false));

    delivery.expire(at(30_000));
    assert_eq!(
        acknowledge(&mut delivery, ONE, 0..4, AckType::Accept),
        refused
    );
}

#[test]
fn deleting_the_first_record_of_a_key_frees_the_next_one() {
    let mut delivery = delivery(&[("share.ordering", "key")], &[Some(7); 3]);
    assert_eq!(acquire(&mut delivery, ONE, 0), [0]);
    delivery.trim(2, at(0));
    assert_eq!(acquire(&mut delivery, TWO, 0), [2]);
    assert_eq!(delivery.held_by(ONE), 0);
}

#[test]
fn the_first_member_of_an_ordered_group_leaves_keys_for_later_ones() {
    let keys: Vec<_> = (0..500).map(Some).collect();
    let mut delivery = delivery(&[("share.ordering", "key")], &keys);
    let sizes = [ONE, TWO, ONE, ONE].map(|member| acquire(&mut delivery, member, 0).len());
    assert_eq!(sizes, [16, 16, 32, 64]);
}

#[test]
fn a_locked_record_holds_its_key_after_ordering_is_turned_on() {
    let mut delivery = delivery(&[], &[None]);
    assert_eq!(acquire(&mut delivery, ONE, 0), [0]);
    delivery.set_config(config(&[("share.ordering", "key")]));
    scan(&mut delivery, &[Some(7), Some(7), Some(8)]);
    assert_eq!(acquire(&mut delivery, TWO, 0), [2]);

    assert_eq!(
        acknowledge(&mut delivery, ONE, 0..1, AckType::Accept),
        Ok(())
    );
    commit(&mut delivery);
    assert_eq!(acquire(&mut delivery, ONE, 0), [1]);
}

#[test]
fn a_record_that_was_compacted_while_locked_is_finished_after_its_release() {
    let scan_gap = |delivery: &mut Delivery| {
        let gap = Scanned {
            offsets: 0..1,
            records: Err(Outcome::Compacted),
        };
        delivery.add_scanned(vec![gap], &QueueState::default(), at(0));
    };
    let mut delivery = delivery(&[], &[None]);
    assert_eq!(acquire(&mut delivery, ONE, 0), [0]);
    delivery.rescan();
    scan_gap(&mut delivery);
    assert!(!delivery.has_changes());

    delivery.release_all(ONE, at(0));
    commit(&mut delivery);
    scan_gap(&mut delivery);
    assert_eq!(
        delivery.take_changes(at(0)).finished,
        [(0..1, Outcome::Compacted)]
    );
}

#[test]
fn an_inherited_lock_works_before_any_scan_and_its_expiry_is_not_counted() {
    let mut old = delivery(&[], &[None; 2]);
    assert_eq!(acquire(&mut old, ONE, 0), [0, 1]);
    old.transfer_locks();
    let stored = QueueState {
        locks: old.take_changes(at(0)).locks,
        ..QueueState::default()
    };

    let mut new = Delivery::new(&stored, config(&[]), Flaws::NONE, at(0));
    assert_eq!(acknowledge(&mut new, ONE, 0..1, AckType::Accept), Ok(()));
    scan(&mut new, &[None; 3]);
    assert_eq!(acquire(&mut new, TWO, 29_999), [2]);
    new.expire(at(30_000));
    commit(&mut new);
    assert_eq!(acquire(&mut new, TWO, 30_000), [1]);
    assert!(new.holds(TWO, 1, 1));
}

#[test]
fn the_stored_hash_of_a_holder_never_changes() {
    assert_eq!(MemberId::of(""), MemberId(15_130_871_412_783_076_140));
}
