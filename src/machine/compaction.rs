//! What the replicas of a partition agree on about its compaction, and when its leader decides on more (decision 20).

use super::state_codec::{Reader, StateError, Writer};
use crate::ids::{Offset, Timestamp};
use crate::log::cleaned::{Cleaning, Dirty};

/// The most times that are remembered. Tombstones of a forgotten one wait for the next.
const TIMES_MAX: usize = 32;
const MILLION: u32 = 1_000_000;

/// A topic's configs for compaction.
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
    /// A ratio in millionths.
    #[must_use]
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it lies between 0 and a million")]
    pub fn millionths(ratio: f64) -> u32 {
        (ratio.clamp(0.0, 1.0) * f64::from(MILLION)).round() as u32
    }

    /// Whether a record of this time has waited for longer than it may. One without a time may have.
    #[must_use]
    pub fn is_overdue(&self, since: Option<Timestamp>, now: Timestamp) -> bool {
        now.0.saturating_sub(since.map_or(0, |since| since.0)) > self.max_lag_ms
    }
}

/// The share of cleanable bytes among those and the cleaned ones, in millionths and rounded up.
#[must_use]
pub fn dirty_ratio(dirty: &Dirty, cleaned_bytes: u64) -> u32 {
    let (part, all) =
        (u128::from(dirty.cleanable_bytes), u128::from(dirty.cleanable_bytes) + u128::from(cleaned_bytes));
    u32::try_from((part * u128::from(MILLION)).div_ceil(all.max(1))).expect("at most a million")
}

/// The compaction of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionState {
    cleaning: Cleaning,
    /// Offsets up to which all replicas have cleaned, each with the time when a leader saw that. They rise.
    cleaned: Vec<(Offset, Timestamp)>,
}

impl CompactionState {
    /// The last cleaning that was decided, which includes all before it.
    #[must_use]
    pub const fn cleaning(&self) -> Cleaning {
        self.cleaning
    }

    /// Up to where all replicas have cleaned, and since when.
    #[must_use]
    pub fn cleaned(&self) -> Option<(Offset, Timestamp)> {
        self.cleaned.last().copied()
    }

    /// The horizon that a cleaning may have at `now`. The last stable record stays above it: consumers find the end of
    /// the log by a record, and not all of them take an empty batch in its place.
    #[must_use]
    pub fn horizon(&self, config: &CompactionConfig, now: Timestamp, last_stable: Offset) -> Offset {
        // From the newest on: what came before it is older, whatever a clock said then.
        let old = self.cleaned.iter().rev().find(|(_, at)| now.0.saturating_sub(at.0) >= config.delete_retention_ms);
        old.map_or(Offset(0), |(upto, _)| *upto).min(Offset(last_stable.0 - 1)).max(self.cleaning.horizon)
    }

    pub(super) fn clean(&mut self, next: Cleaning) {
        let Cleaning { upto, horizon, high_watermark } = &mut self.cleaning;
        (*upto, *horizon) = (next.upto.max(*upto), next.horizon.max(*horizon));
        *high_watermark = next.high_watermark.max(*high_watermark);
        let passed = self.cleaned.partition_point(|(upto, _)| upto <= horizon);
        self.cleaned.drain(..passed.saturating_sub(1));
    }

    pub(super) fn note_cleaned(&mut self, upto: Offset, at: Timestamp) {
        if self.cleaned().is_none_or(|(known, _)| known < upto) {
            self.cleaned.push((upto, at));
        }
        if self.cleaned.len() > TIMES_MAX {
            // The rest stay evenly spread, and the oldest stays: no tombstone is put off again and again.
            let span = |at: &usize| self.cleaned[at + 1].1.0.saturating_sub(self.cleaned[at - 1].1.0);
            self.cleaned.remove((1..TIMES_MAX).min_by_key(span).unwrap_or(1));
        }
    }

    pub(super) fn write(&self, out: &mut Writer) {
        write_cleaning(self.cleaning, out);
        out.count(self.cleaned.len());
        for (upto, at) in &self.cleaned {
            out.i64(upto.0);
            out.i64(at.0);
        }
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let cleaning = read_cleaning(from)?;
        let cleaned =
            (0..from.count(16, "times of cleanings")?).map(|_| read_cleaned(from)).collect::<Result<_, _>>()?;
        Ok(Self { cleaning, cleaned })
    }
}

pub(super) fn write_cleaning(cleaning: Cleaning, out: &mut Writer) {
    [cleaning.horizon, cleaning.upto, cleaning.high_watermark].into_iter().for_each(|offset| out.i64(offset.0));
}

pub(super) fn read_cleaning(from: &mut Reader<'_>) -> Result<Cleaning, StateError> {
    let [horizon, upto, high_watermark] =
        [from.i64("horizon")?, from.i64("end of a cleaning")?, from.i64("high watermark")?].map(Offset);
    let fits = [Offset(0), horizon, upto, high_watermark].is_sorted();
    fits.then_some(Cleaning { upto, horizon, high_watermark }).ok_or(StateError::Invalid("cleaning"))
}

pub(super) fn read_cleaned(from: &mut Reader<'_>) -> Result<(Offset, Timestamp), StateError> {
    Ok((Offset(from.i64("cleaned end")?), Timestamp(from.i64("time of a cleaning")?)))
}

#[cfg(test)]
#[path = "compaction_tests.rs"]
mod tests;
