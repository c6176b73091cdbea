//! Computes the send time of each record in a fixed-rate benchmark.

use std::time::{Duration, Instant};

/// The send schedule of a fixed-rate benchmark.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    start: Instant,
    rate: u64,
    lanes: u64,
}

impl Schedule {
    /// Creates a schedule that starts now and sends `rate` records per second across `lanes`
    /// connections.
    pub(super) fn new(rate: u32, lanes: usize) -> Self {
        let lanes = u64::try_from(lanes).expect("a number of connections");
        Self {
            start: Instant::now(),
            rate: rate.into(),
            lanes,
        }
    }

    /// Returns the scheduled send time of record `number` on connection `lane`. Connections send
    /// round-robin.
    pub(super) fn due(&self, lane: u64, number: u64) -> Instant {
        let turn = u128::from(number * self.lanes + lane);
        let nanos = turn * 1_000_000_000 / u128::from(self.rate);
        self.start + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_are_scheduled_round_robin_at_the_requested_rate() {
        let start = Instant::now();
        let schedule = Schedule {
            start,
            rate: 1000,
            lanes: 4,
        };
        let due = |lane, number| schedule.due(lane, number) - start;
        assert_eq!(due(0, 0), Duration::ZERO);
        assert_eq!(due(1, 0), Duration::from_millis(1));
        assert_eq!(due(0, 1), Duration::from_millis(4));
        assert_eq!(due(3, 1_000_000), Duration::from_millis(4_000_003));
    }
}
