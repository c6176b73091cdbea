//! Sizes the gap of a failover, and builds its batches. Pure.

use bytes::Bytes;
use ottla_archiver::final_fillers;
use ottla_base::ids::{Offset, ProducerIdentity, Timestamp};
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::marker::Marker;
use ottla_state::links::{FailoverPlan, ForcedAbort, Mirror};
use ottla_state::partition::PartitionState;
use serde::{Deserialize, Serialize};

const GAP_MIN: i64 = 1 << 30;
const GAP_MAX: i64 = 1 << 36;
/// The rate at which a partition of an unreachable source is assumed to grow.
const OFFSETS_PER_MS: i64 = 100;
/// The source may have held many elections since it was last seen.
const TERMS_SKIPPED: u64 = 10_000;
/// A higher epoch would leave too few terms.
pub(crate) const EPOCH_MAX: i32 = 1 << 30;

/// What the controller knows about a topic that fails over.
#[derive(Clone, Copy, Default, Deserialize, Serialize)]
pub(crate) struct Limits {
    pub(super) gap: Option<i64>,
    pub(super) source_end: i64,
    pub(super) source_epoch: i32,
    pub(super) is_reversed: bool,
}

impl Limits {
    pub(crate) fn of(mirror: &Mirror) -> Option<Self> {
        let reversal = mirror.reversal.as_ref();
        Some(Self {
            gap: mirror.failover.as_ref()?.gap,
            source_end: reversal.map_or(0, |it| it.source_end),
            source_epoch: reversal.map_or(0, |it| it.source_epoch),
            is_reversed: reversal.is_some(),
        })
    }

    /// Moves the plan's term and the end of its gap beyond what the source may have used.
    pub(super) fn complete(self, mut plan: FailoverPlan) -> FailoverPlan {
        let unseen = plan
            .lag_ms
            .map_or(GAP_MAX, |it| it.saturating_mul(OFFSETS_PER_MS));
        if let gap @ 1.. = self.gap.unwrap_or(unseen.clamp(GAP_MIN, GAP_MAX)) {
            plan.gap_end = self.source_end.max(plan.mirrored_end + plan.lag_offsets) + gap;
        }
        let epoch = self.source_epoch.clamp(0, EPOCH_MAX).unsigned_abs();
        plan.term = plan.term.max(epoch.into()) + TERMS_SKIPPED;
        plan
    }
}

pub(super) fn open_transactions(state: &PartitionState) -> Vec<ForcedAbort> {
    let producers = state.transactions().producers();
    producers
        .filter_map(|(id, it)| {
            Some(ForcedAbort {
                producer_id: id.0,
                producer_epoch: it.epoch.0.into(),
                first_offset: it.open?.0,
            })
        })
        .collect()
}

pub(crate) fn abort_marker(producer: ProducerIdentity, offset: Offset, at: Timestamp) -> Bytes {
    let marker = Marker {
        producer,
        commits: false,
        number: None,
        coordinator_epoch: 0,
    };
    // The CRC does not cover the base offset.
    Bytes::from([&offset.0.to_be_bytes()[..], &marker.encode(at)[8..]].concat())
}

/// Returns all batches of a plan. Every leader builds the same ones.
pub(super) fn batches(plan: &FailoverPlan) -> Vec<(BatchHeader, Bytes)> {
    let at = Timestamp(plan.time_ms);
    let aborts = plan.aborted.iter().zip(plan.gap_end..).map(|(it, offset)| {
        let epoch = it.producer_epoch.try_into().unwrap_or(0);
        abort_marker(
            ProducerIdentity::new(it.producer_id, epoch),
            Offset(offset),
            at,
        )
    });
    let all = final_fillers(plan.mirrored_end..plan.gap_end, at)
        .into_iter()
        .chain(aborts);
    all.map(|it| {
        (
            BatchHeader::parse(&it).expect("a newly built batch has a header"),
            it,
        )
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_covers_the_known_lag_and_grows_with_the_outage() {
        for (gap, source_end, lag_ms, gap_end) in [
            (None, 0, Some(5_000), 100 + GAP_MIN),
            (None, 0, Some(86_400_000), 100 + 8_640_000_000),
            (None, GAP_MAX, None, 2 * GAP_MAX),
            (Some(7), 0, None, 107),
            (Some(0), 0, None, 80),
        ] {
            let plan = Limits {
                gap,
                source_end,
                source_epoch: 500,
                is_reversed: false,
            }
            .complete(FailoverPlan {
                mirrored_end: 80,
                gap_end: 80,
                lag_offsets: 20,
                lag_ms,
                aborted: vec![ForcedAbort::default()],
                ..Default::default()
            });
            assert_eq!((plan.gap_end, plan.term), (gap_end, 10_500));
            let end = batches(&plan).iter().try_fold(80, |end, (it, _)| {
                (it.base_offset == end).then(|| it.next_offset())
            });
            assert_eq!(end, Some(gap_end + 1));
        }
    }
}
