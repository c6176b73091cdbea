use ottla_state::queues::DeadLetterCause::*;
use proptest::prelude::*;

use super::*;
use crate::span::{BatchRef, Lock, LockKind};

fn any_span() -> impl Strategy<Value = Span> {
    let parts = (
        0..60_i64,
        0..12_usize,
        0..50_i64,
        any::<Option<u64>>(),
        prop::option::of(0..50_i64),
    );
    parts.prop_map(|(slot, phase, due, key, expires)| {
        let (holder, until) = (MemberId(key.unwrap_or(1)), Moment(u64::MAX));
        let mut phases = vec![Phase::Ready, Phase::Settling];
        phases.extend([Phase::Delayed, Phase::Blocked].map(|it| it(Timestamp(due))));
        let kinds = [
            LockKind::Local,
            LockKind::Transferable,
            LockKind::Inherited,
            LockKind::Prefetched,
        ];
        phases.extend(kinds.map(|kind| {
            Phase::Locked(Lock {
                holder,
                until,
                kind,
            })
        }));
        phases.extend(
            [
                Rejected,
                DeliveryLimit,
                Expired,
                InvalidSchedule,
                Unreadable,
            ]
            .map(Phase::Dead),
        );
        let (first, end) = (3 * slot, 3 * slot + 2);
        Span {
            first,
            end,
            batch: BatchRef {
                first: slot,
                end,
                bytes: phase,
            },
            deliveries: 3,
            key,
            expires: expires.map(Timestamp),
            phase: phases[phase],
        }
    })
}

proptest! {
    #[test]
    fn the_window_matches_a_plain_map(
        changes in prop::collection::vec((any_span(), 0..8_u8, 0..180_i64), 0..150),
    ) {
        let (mut window, mut model) = (Window::default(), BTreeMap::<i64, Span>::new());
        for (span, action, offset) in changes {
            if action == 0 {
                let now = Timestamp(offset / 8);
                model.retain(|_, it| it.timer().is_none_or(|at| at > now));
                while let Some(due) = window.take_due(now) {
                    due.iter().for_each(|it| window.remove(it.first));
                }
            } else if action <= 2 {
                window.remove(span.first);
                model.remove(&span.first);
            } else {
                window.put(span);
                model.insert(span.first, span);
            }

            let all = || model.values().copied();
            prop_assert!(window.iter().eq(all()));
            prop_assert_eq!(window.span_count(), model.len());
            prop_assert_eq!(window.at(offset), all().find(|it| it.offsets().contains(&offset)));
            prop_assert_eq!(window.first_ready(), all().find(|it| it.phase == Phase::Ready));
            prop_assert!(window.dead().eq(all().filter(|it| matches!(it.phase, Phase::Dead(_)))));
            let range = span.first..span.first + 30;
            prop_assert!(window.isolate(range.clone()).iter().eq(model.range(range).map(|it| it.1)));
        }
    }
}

#[test]
fn a_scheduled_record_is_packed_into_a_few_bytes() {
    let scheduled = |first| Span {
        first,
        end: first + 1,
        batch: BatchRef {
            first,
            end: first + 1,
            bytes: 200,
        },
        deliveries: 0,
        key: None,
        expires: None,
        phase: Phase::Delayed(Timestamp(1_800_000_000_000 + 1_000 * first)),
    };
    let spans: Vec<_> = (1_000_000..1_000_064).map(scheduled).collect();
    assert!(packing::pack(&spans).len() <= 13 * spans.len());
}
