use super::*;

const ORDERED: [(&str, &str); 1] = [("share.ordering", "key")];

fn prefetcher(member: MemberId, is_isolated: bool) -> Fetcher {
    Fetcher {
        member,
        holder: member,
        kind: LockKind::Prefetched,
        is_isolated,
    }
}

fn prefetch(delivery: &mut Delivery, fetcher: Fetcher, records: i64) -> Vec<i64> {
    delivery.join_prefetcher(fetcher, false, at(0));
    let limits = AcquireLimits {
        records,
        bytes: 1 << 20,
        is_exact: true,
        range_records: i64::MAX,
    };
    let ranges = delivery.acquire(fetcher, limits, at(0)).ranges;
    ranges.into_iter().flat_map(|range| range.offsets).collect()
}

#[test]
fn only_the_holder_of_a_key_gets_its_next_records() {
    let mut delivery = delivery(&ORDERED, &[Some(7), Some(7), Some(8), Some(7), Some(8)]);
    assert_eq!(prefetch(&mut delivery, prefetcher(ONE, false), 2), [0, 1]);
    assert_eq!(prefetch(&mut delivery, prefetcher(TWO, false), 9), [2, 4]);
    assert_eq!(prefetch(&mut delivery, prefetcher(ONE, false), 9), [3]);
}

#[test]
fn a_key_that_is_given_back_starts_again_with_its_first_record() {
    let mut delivery = delivery(&ORDERED, &[Some(7); 3]);
    assert_eq!(prefetch(&mut delivery, prefetcher(ONE, false), 2), [0, 1]);
    assert_eq!(acknowledge(&mut delivery, ONE, 0..1, AckType::Undo), Ok(()));
    commit(&mut delivery);
    assert_eq!(prefetch(&mut delivery, prefetcher(ONE, false), 1), [0]);
    assert_eq!(prefetch(&mut delivery, prefetcher(TWO, false), 9), [0; 0]);
}

#[test]
fn prefetched_records_leave_the_locks_of_kafka_workers() {
    let mut delivery = delivery(&[("share.partition.max.record.locks", "100")], &[None; 400]);
    assert_eq!(
        prefetch(&mut delivery, prefetcher(ONE, false), 250).len(),
        250
    );
    assert_eq!(acquire(&mut delivery, TWO, 0).len(), 100);
}

#[test]
fn a_last_delivery_is_given_alone_and_its_expiry_does_not_count() {
    let mut delivery = delivery(&[("share.delivery.count.limit", "2")], &[None; 3]);
    let all = prefetch(&mut delivery, prefetcher(ONE, false), 9);
    let given = 0..all.last().expect("a first delivery") + 1;
    assert_eq!(
        acknowledge(&mut delivery, ONE, given, AckType::Release(None)),
        Ok(())
    );
    commit(&mut delivery);
    assert!(delivery.needs_isolation_for(ONE, at(0)));
    assert_eq!(prefetch(&mut delivery, prefetcher(ONE, true), 9), [0]);
    delivery.expire(at(60_000));
    commit(&mut delivery);
    assert_eq!(
        delivery.next_for(ONE, at(60_000)).map(|it| it.first),
        Some(0)
    );
}

#[test]
fn a_selector_takes_its_matches_and_leaves_the_rest() {
    let mut delivery = delivery(&[], &[None; 4]);
    delivery.join_prefetcher(prefetcher(ONE, false), true, at(0));
    let unselected = delivery.take_unselected(ONE, 9, false, at(0));
    assert_eq!(
        unselected.into_iter().flatten().collect::<Vec<_>>(),
        [0, 1, 2, 3]
    );
    delivery.add_selected(ONE, Some(vec![1, 3]));
    assert_eq!(prefetch(&mut delivery, prefetcher(ONE, false), 9), [1, 3]);
    assert_eq!(acquire(&mut delivery, TWO, 0), [0, 2]);
}
