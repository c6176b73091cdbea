//! The replicated compaction state of a partition, and the rules that its leader uses to schedule
//! compaction passes (decision 20).

use ottla_base::ids::{Offset, Timestamp};
use ottla_log::cleaned::{CompactionTarget, DirtyStats};

use crate::state_codec::{Reader, StateError, Writer};

/// The maximum number of compaction completion times to keep. When a time is dropped, its
/// tombstones age from the next later time instead.
const COMPLETION_TIMES_MAX: usize = 32;
const MILLION: u32 = 1_000_000;

/// A topic's compaction settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionConfig {
    /// `min.cleanable.dirty.ratio`, in millionths.
    pub dirty_ratio: u32,
    /// `min.compaction.lag.ms`.
    pub min_lag_ms: i64,
    /// `max.compaction.lag.ms`.
    pub max_lag_ms: i64,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
}

impl CompactionConfig {
    /// Converts a ratio to millionths.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "clamped to 0..=1,000,000"
    )]
    pub fn millionths(ratio: f64) -> u32 {
        (ratio.clamp(0.0, 1.0) * f64::from(MILLION)).round() as u32
    }

    /// Returns whether a record with the timestamp `since` has exceeded `max.compaction.lag.ms`. A
    /// missing timestamp is treated as the Unix epoch, because the record may be arbitrarily old.
    #[must_use]
    pub fn is_overdue(&self, since: Option<Timestamp>, now: Timestamp) -> bool {
        now.0.saturating_sub(since.map_or(0, |since| since.0)) > self.max_lag_ms
    }
}

/// Returns the dirty ratio, `cleanable / (cleanable + cleaned)` bytes, in millionths and rounded
/// up.
#[must_use]
pub fn dirty_ratio(dirty: &DirtyStats, cleaned_bytes: u64) -> u32 {
    let (part, all) = (
        u128::from(dirty.cleanable_bytes),
        u128::from(dirty.cleanable_bytes) + u128::from(cleaned_bytes),
    );
    u32::try_from((part * u128::from(MILLION)).div_ceil(all.max(1))).expect("at most a million")
}

/// The replicated compaction state of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionState {
    cleaning: CompactionTarget,
    /// The offsets up to which all replicas have compacted, in ascending order, each with the time
    /// at which a leader observed that progress.
    cleaned: Vec<(Offset, Timestamp)>,
}

impl CompactionState {
    /// Returns the most recently scheduled compaction pass, which subsumes all earlier passes.
    #[must_use]
    pub const fn cleaning(&self) -> CompactionTarget {
        self.cleaning
    }

    /// Returns the offset up to which all replicas have compacted, and the time at which the leader
    /// observed that progress.
    #[must_use]
    pub fn cleaned(&self) -> Option<(Offset, Timestamp)> {
        self.cleaned.last().copied()
    }

    /// Returns the offset below which a compaction pass at time `now` may remove tombstones.
    ///
    /// The last stable record is never removed, because consumers need a record to detect the end
    /// of the log and not all clients accept an empty batch instead.
    #[must_use]
    pub fn horizon(
        &self,
        config: &CompactionConfig,
        now: Timestamp,
        last_stable: Offset,
    ) -> Offset {
        // Search from the newest entry. If an entry is old enough, so are all earlier ones, even if
        // the clock has jumped.
        let old = self
            .cleaned
            .iter()
            .rev()
            .find(|(_, at)| now.0.saturating_sub(at.0) >= config.delete_retention_ms);
        old.map_or(Offset(0), |(upto, _)| *upto)
            .min(Offset(last_stable.0 - 1))
            .max(self.cleaning.horizon)
    }

    pub(super) fn schedule_pass(&mut self, next: CompactionTarget) {
        let CompactionTarget {
            upto,
            horizon,
            high_watermark,
        } = &mut self.cleaning;
        (*upto, *horizon) = (next.upto.max(*upto), next.horizon.max(*horizon));
        *high_watermark = next.high_watermark.max(*high_watermark);
        let passed = self.cleaned.partition_point(|(upto, _)| upto <= horizon);
        self.cleaned.drain(..passed.saturating_sub(1));
    }

    pub(super) fn record_completed_pass(&mut self, upto: Offset, at: Timestamp) {
        if self.cleaned().is_none_or(|(known, _)| known < upto) {
            self.cleaned.push((upto, at));
        }
        if self.cleaned.len() > COMPLETION_TIMES_MAX {
            // Drop the entry whose neighbors are closest in time. The remaining entries stay evenly
            // spaced and the oldest is kept, so no tombstone's removal is postponed indefinitely.
            let span = |at: &usize| {
                self.cleaned[at + 1]
                    .1
                    .0
                    .saturating_sub(self.cleaned[at - 1].1.0)
            };
            self.cleaned
                .remove((1..COMPLETION_TIMES_MAX).min_by_key(span).unwrap_or(1));
        }
    }

    pub(super) fn write(&self, out: &mut Writer) {
        write_compaction_pass(self.cleaning, out);
        out.count(self.cleaned.len());
        for (upto, at) in &self.cleaned {
            out.i64(upto.0);
            out.i64(at.0);
        }
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let cleaning = read_compaction_pass(from)?;
        let cleaned = (0..from.count(16, "compaction times")?)
            .map(|_| read_completed_pass(from))
            .collect::<Result<_, _>>()?;
        Ok(Self { cleaning, cleaned })
    }
}

pub(super) fn write_compaction_pass(cleaning: CompactionTarget, out: &mut Writer) {
    [cleaning.horizon, cleaning.upto, cleaning.high_watermark]
        .into_iter()
        .for_each(|offset| out.i64(offset.0));
}

pub(super) fn read_compaction_pass(from: &mut Reader<'_>) -> Result<CompactionTarget, StateError> {
    let [horizon, upto, high_watermark] = [
        from.i64("horizon")?,
        from.i64("compaction end offset")?,
        from.i64("high watermark")?,
    ]
    .map(Offset);
    let fits = [Offset(0), horizon, upto, high_watermark].is_sorted();
    fits.then_some(CompactionTarget {
        upto,
        horizon,
        high_watermark,
    })
    .ok_or(StateError::Invalid("compaction pass"))
}

pub(super) fn read_completed_pass(
    from: &mut Reader<'_>,
) -> Result<(Offset, Timestamp), StateError> {
    Ok((
        Offset(from.i64("cleaned end")?),
        Timestamp(from.i64("compaction time")?),
    ))
}

#[cfg(test)]
mod tests;
