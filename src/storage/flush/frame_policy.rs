//! Decides whether a round of flushes shares a WAL frame, and when the next frame starts (decision
//! 18).

use ottla_log::SMALL_FLUSH_BYTES;
use tokio::time::Duration;

/// The cost of a frame's write and sync, apart from its records. A segment's sync costs
/// [`SMALL_FLUSH_BYTES`], because it also updates the filesystem's metadata.
const FRAME_COST_BYTES: u64 = 16 << 10;

/// A frame has stalled if it took this long, and [`STALL_FACTOR`] times the recent mean.
const STALL_MIN: Duration = Duration::from_millis(4);
const STALL_FACTOR: u32 = 8;
/// The gap is adjusted at this interval, and grows if there were [`STALLS_MIN`] stalls.
const WINDOW: Duration = Duration::from_millis(500);
const STALLS_MIN: u32 = 3;
const GAP_MAX: Duration = Duration::from_micros(1500);
const GAP_DECREASE: Duration = Duration::from_micros(50);

/// Returns whether a second copy of `bytes` costs less than syncing a segment of each log.
pub(crate) fn is_frame_cheaper(logs: usize, bytes: u64) -> bool {
    FRAME_COST_BYTES + bytes <= logs as u64 * SMALL_FLUSH_BYTES
}

/// The minimum time between the starts of two frames. It is zero unless the device stalls, as a
/// volume does that exceeds its limit on operations.
#[derive(Debug, Default)]
pub(crate) struct FrameGap {
    gap: Duration,
    mean: Duration,
    window_start: Duration,
    frames: u32,
    stalls: u32,
}

impl FrameGap {
    /// Records a frame, and returns the earliest start of the next one. `is_alone` means that no
    /// other flush arrived during the frame, so waiting is unlikely to gather more.
    pub(crate) fn next_start(
        &mut self,
        began: Duration,
        took: Duration,
        is_alone: bool,
    ) -> Duration {
        let elapsed = began.saturating_sub(self.window_start);
        if elapsed >= WINDOW {
            let interval = elapsed / self.frames.max(1);
            self.gap = if interval > 2 * GAP_MAX {
                // So few frames are not the cause of any stalls.
                Duration::ZERO
            } else if self.stalls >= STALLS_MIN {
                (interval.max(self.gap) * 5 / 4).min(GAP_MAX)
            } else {
                self.gap.saturating_sub(GAP_DECREASE)
            };
            (self.window_start, self.frames, self.stalls) = (began, 0, 0);
        }
        self.frames += 1;
        self.stalls += u32::from(took >= STALL_MIN.max(self.mean * STALL_FACTOR));
        self.mean = (self.mean * 15 + took) / 16;
        if is_alone { began } else { began + self.gap }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Duration = Duration::from_micros(300);

    #[derive(Default)]
    struct Writer {
        gap: FrameGap,
        now: Duration,
    }

    impl Writer {
        /// Writes frames for 20 s to a device that allows `limit` of them in every 100 ms. Returns
        /// how many stalled, and how many the writer delayed.
        fn run(&mut self, limit: u32, is_alone: bool) -> (u32, u32) {
            let (mut stalled, mut delayed) = (0, 0);
            for _ in 0..200 {
                let (end, mut frames) = (self.now + Duration::from_millis(100), 0);
                while self.now < end {
                    frames += 1;
                    let took = if frames > limit { end - self.now } else { SYNC };
                    let next = self.gap.next_start(self.now, took, is_alone);
                    stalled += u32::from(took >= STALL_MIN);
                    delayed += u32::from(next > self.now + took);
                    self.now = next.max(self.now + took);
                }
            }
            (stalled, delayed)
        }
    }

    #[test]
    fn frames_are_spaced_only_while_the_device_stalls() {
        let mut writer = Writer::default();
        assert_eq!(writer.run(u32::MAX, false), (0, 0));
        let (stalled, _) = writer.run(100, false);
        assert!(stalled < 40, "{stalled} of 200");
        writer.run(u32::MAX, false);
        assert_eq!(writer.run(u32::MAX, false), (0, 0));
    }

    #[test]
    fn a_lone_record_never_waits() {
        assert_eq!(Writer::default().run(100, true), (200, 0));
    }

    #[test]
    fn a_medium_flush_joins_a_frame_but_does_not_get_its_own() {
        assert!(is_frame_cheaper(1, 32 << 10));
        assert!(!is_frame_cheaper(1, 40 << 10));
        assert!(is_frame_cheaper(2, 41 << 10));
        assert!(!is_frame_cheaper(2, 90 << 10));
    }
}
