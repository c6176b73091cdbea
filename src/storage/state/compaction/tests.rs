use proptest::prelude::*;

use super::*;

const CONFIG: CompactionConfig = CompactionConfig {
    dirty_ratio: 500_000,
    min_lag_ms: 0,
    max_lag_ms: 100,
    delete_retention_ms: 1000,
};
const FAR: Offset = Offset(i64::MAX);

fn cleaning(horizon: i64, upto: i64) -> CompactionTarget {
    CompactionTarget {
        upto: Offset(upto),
        horizon: Offset(horizon),
        high_watermark: Offset(upto),
    }
}

fn cleaned(times: &[(i64, i64)]) -> CompactionState {
    let mut state = CompactionState::default();
    times
        .iter()
        .for_each(|(upto, at)| state.record_completed_pass(Offset(*upto), Timestamp(*at)));
    state
}

fn horizon(state: &CompactionState, now: i64) -> i64 {
    state.horizon(&CONFIG, Timestamp(now), FAR).0
}

#[test]
fn tombstone_retention_starts_when_all_replicas_have_first_compacted_them() {
    let state = cleaned(&[(10, 5000), (10, 5400), (7, 5450), (20, 5500)]);
    assert_eq!(
        [5999, 6000, 6499, 6500].map(|now| horizon(&state, now)),
        [0, 10, 10, 20]
    );
    assert_eq!(state.cleaned(), Some((Offset(20), Timestamp(5500))));
}

#[test]
fn with_zero_delete_retention_the_horizon_spares_dirty_and_last_stable_records() {
    let (mut state, config) = (
        cleaned(&[(10, 5000)]),
        CompactionConfig {
            delete_retention_ms: 0,
            ..CONFIG
        },
    );
    state.schedule_pass(cleaning(0, 30));
    assert_eq!(
        [0, 10, 11, 40].map(|stable| state.horizon(&config, Timestamp(5000), Offset(stable)).0),
        [0, 9, 10, 10]
    );
}

#[test]
fn a_clock_jump_neither_rewinds_nor_stalls_the_tombstone_horizon() {
    let mut state = cleaned(&[(10, i64::MAX), (20, 5000)]);
    assert_eq!(
        [i64::MIN, 5999, 6000, i64::MAX].map(|now| horizon(&state, now)),
        [0, 0, 20, 20]
    );
    state.schedule_pass(cleaning(20, 20));
    assert_eq!(horizon(&state, 0), 20);
}

#[test]
fn a_scheduled_pass_subsumes_earlier_ones_and_prunes_old_completion_times() {
    let mut state = cleaned(&[(10, 1), (20, 2), (30, 3)]);
    state.schedule_pass(cleaning(25, 30));
    state.schedule_pass(cleaning(5, 40));
    state.schedule_pass(cleaning(0, 10));
    assert_eq!(
        state,
        CompactionState {
            cleaning: cleaning(25, 40),
            ..cleaned(&[(20, 2), (30, 3)])
        }
    );
    state.schedule_pass(cleaning(30, 40));
    assert_eq!(state.cleaned, [(Offset(30), Timestamp(3))]);
}

#[test]
fn frequent_passes_extend_tombstone_retention_by_at_most_ten_percent() {
    let mut state = CompactionState::default();
    for now in 1..5000 {
        let horizon = horizon(&state, now);
        assert!(
            (now - 1100..=(now - 1000).max(0)).contains(&horizon),
            "{horizon} at {now}"
        );
        state.schedule_pass(cleaning(horizon, now));
        state.record_completed_pass(Offset(now), Timestamp(now));
    }
    assert_eq!(state.cleaned.len(), COMPLETION_TIMES_MAX);
}

#[test]
fn the_dirty_ratio_is_zero_only_without_cleanable_bytes() {
    let ratio = |(cleanable_bytes, cleaned)| {
        dirty_ratio(
            &DirtyStats {
                cleanable_bytes,
                ..DirtyStats::default()
            },
            cleaned,
        )
    };
    assert_eq!(
        [(0, 0), (0, 9), (1, u64::MAX), (u64::MAX, u64::MAX), (9, 0)].map(ratio),
        [0, 0, 1, 500_000, MILLION]
    );
    assert_eq!(
        [-1.0, f64::NAN, 0.01, 7.0].map(CompactionConfig::millionths),
        [0, 0, 10_000, MILLION]
    );
}

#[test]
fn a_record_is_overdue_after_the_max_compaction_lag() {
    let times = [Some(i64::MAX), Some(900), Some(899), Some(i64::MIN), None];
    let overdue = |config: CompactionConfig| {
        times.map(|since| config.is_overdue(since.map(Timestamp), Timestamp(1000)))
    };
    assert_eq!(overdue(CONFIG), [false, false, true, true, true]);
    assert_eq!(
        overdue(CompactionConfig {
            max_lag_ms: i64::MAX,
            ..CONFIG
        }),
        [false; 5]
    );
}

proptest! {
    #[test]
    fn dropping_completion_times_never_expires_tombstones_early(times in prop::collection::vec(any::<i64>(), 1..100), now: i64) {
        let all: Vec<_> = (1..).zip(times).collect();
        let state = cleaned(&all);
        let allowed = all.iter().filter(|(_, at)| i128::from(now) - i128::from(*at) >= 1000).map(|(upto, _)| *upto).max();
        prop_assert!(horizon(&state, now) <= allowed.unwrap_or(0));
        prop_assert_eq!((state.cleaned.len(), state.cleaned[0].0), (all.len().min(COMPLETION_TIMES_MAX), Offset(1)));
        prop_assert_eq!(state.cleaned().map(|(upto, at)| (upto.0, at.0)), all.last().copied());
    }
}
