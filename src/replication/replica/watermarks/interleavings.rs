//! Tests under thread interleavings that a waiting fetch never misses a watermark update.

#![allow(clippy::unwrap_used)]

use ottla_base::sync::explore;
use shuttle::thread;

use super::*;

const MOVES: i64 = 3;

#[test]
fn interleaved_watermark_updates_reach_a_waiting_fetch() {
    explore(|| {
        let published = Arc::new(PublishedWatermarks::default());
        let moves = {
            let published = Arc::clone(&published);
            thread::spawn(move || {
                (1..=MOVES).for_each(|offset| {
                    published.update(|marks| marks.high_watermark = Offset(offset))
                });
            })
        };
        let list = ReadyList::new();
        let mut seen = published.subscribe(&list, 7).high_watermark;
        // Like a fetch, only read the watermarks of partitions that are reported as changed.
        while seen < Offset(MOVES) {
            if list.take().contains(&7) {
                seen = published.get().high_watermark;
            } else {
                thread::yield_now();
            }
        }
        moves.join().unwrap();
    });
}
