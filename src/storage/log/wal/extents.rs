//! Tracks which ranges of a WAL file contain records, and since when.

use std::ops::Range;
use std::time::Duration;

/// A range of a file that was written at about the same time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) range: Range<u64>,
    /// No byte is older than this. `None` for the frames of an earlier process.
    pub(super) written_at: Option<Duration>,
    /// Whether to write zeros instead of waiting for new frames.
    is_due: bool,
}

impl Extent {
    pub(super) fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }
}

#[derive(Debug, Default)]
pub(super) struct Extents {
    /// The frames of the current epoch, in file order.
    valid: Vec<Extent>,
    /// What remains of earlier epochs, in reverse file order. All of it lies after `valid`.
    stale: Vec<Extent>,
}

impl Extents {
    /// Creates the extents of a file whose `range` an earlier process may have written.
    pub(super) fn inherited(range: Range<u64>) -> Self {
        let extent = Extent {
            range,
            written_at: None,
            is_due: false,
        };
        Self {
            valid: Vec::new(),
            stale: Vec::from_iter((extent.bytes() > 0).then_some(extent)),
        }
    }

    /// Records that a frame overwrites everything before `end`.
    pub(super) fn overwrite_until(&mut self, end: u64) {
        while self.stale.pop_if(|it| it.range.end <= end).is_some() {}
        if let Some(next) = self.stale.last_mut() {
            next.range.start = next.range.start.max(end);
        }
    }

    pub(super) fn add_frame(&mut self, range: Range<u64>, now: Duration) {
        match self.valid.last_mut() {
            Some(last) if last.written_at == Some(now) => last.range.end = range.end,
            _ => self.valid.push(Extent {
                range,
                written_at: Some(now),
                is_due: false,
            }),
        }
    }

    /// Records that the file has durably started a new epoch.
    pub(super) fn invalidate(&mut self) {
        self.stale.extend(self.valid.drain(..).rev());
    }

    /// Records that `range`, which is the start of a stale extent, now contains zeros.
    pub(super) fn zeroed(&mut self, range: &Range<u64>) {
        self.stale.retain_mut(|extent| {
            if extent.range.start == range.start {
                extent.range.start = range.end.min(extent.range.end);
            }
            extent.bytes() > 0
        });
    }

    /// Selects the stale extents to overwrite with zeros.
    pub(super) fn set_due(&mut self, is_due: impl Fn(&Extent) -> bool) {
        for extent in &mut self.stale {
            extent.is_due = is_due(extent);
        }
    }

    pub(super) fn stale(&self) -> impl Iterator<Item = &Extent> {
        self.stale.iter()
    }

    pub(super) fn due(&self) -> impl Iterator<Item = &Extent> {
        self.stale().filter(|it| it.is_due)
    }

    /// Returns the time of the current epoch's first frame.
    pub(super) fn valid_since(&self) -> Option<Duration> {
        self.valid.first()?.written_at
    }

    /// Returns the position after the current epoch's last frame.
    pub(super) fn valid_end(&self) -> Option<u64> {
        self.valid.last().map(|it| it.range.end)
    }

    pub(super) fn valid_bytes(&self) -> u64 {
        let ends = self.valid.first().zip(self.valid.last());
        ends.map_or(0, |(first, last)| last.range.end - first.range.start)
    }

    pub(super) fn bytes_since(&self, time: Duration) -> u64 {
        let all = self.valid.iter().chain(&self.stale);
        all.filter(|it| it.written_at >= Some(time))
            .map(Extent::bytes)
            .sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.valid.is_empty() && self.stale.is_empty()
    }
}
