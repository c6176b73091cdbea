//! Finds out whether this process has forgotten entries that it has sent, because its machine has
//! resumed from a memory snapshot (decision 44).
//!
//! Each frame with entries gets a *stamp*: the monotonic clock in nanoseconds. A count would catch up
//! after a resume, but these do not repeat. The follower returns the last stamp as a *receipt*, and
//! the leader keeps its stamps until then.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use ottla_base::ids::BrokerId;
use ottla_base::sync::Mutex;
use tokio::time::Instant;

use super::proto::{AppendFrame, Receipt, StreamId};

/// The number of frames that can be in flight to a peer. Only a peer that sends no receipts lets a
/// stream keep this many stamps.
const KEPT_MAX: usize = 64 << 10;

/// A peer and a stream number.
type Key = (i32, u32);

/// The stamps that a broker has sent and received.
pub(crate) struct Stamps {
    origin: Instant,
    /// Identifies this process. Zero until its first run is durable.
    run: AtomicU64,
    sent: Mutex<BTreeMap<Key, Arc<Mutex<Sent>>>>,
    received: Mutex<BTreeMap<Key, (StreamId, Arc<AtomicU64>)>>,
}

/// The stamps of the streams with one [`StreamId`].
#[derive(Clone, Default)]
struct Sent {
    /// Stamps up to this one need no more checking.
    settled: u64,
    /// In ascending order.
    later: VecDeque<u64>,
}

impl Sent {
    fn issue(&mut self, now_ns: u64) -> u64 {
        if self.later.len() == KEPT_MAX {
            self.settle(self.later[0]);
        }
        let last = self.later.back().unwrap_or(&self.settled);
        let stamp = now_ns.max(last.saturating_add(1));
        self.later.push_back(stamp);
        stamp
    }

    fn has(&self, stamp: u64) -> bool {
        stamp <= self.settled || self.later.binary_search(&stamp).is_ok()
    }

    fn settle(&mut self, stamp: u64) {
        self.settled = self.settled.max(stamp);
        self.later
            .drain(..self.later.partition_point(|it| *it <= stamp));
    }
}

impl Stamps {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            origin: Instant::now(),
            run: AtomicU64::new(0),
            sent: Mutex::default(),
            received: Mutex::default(),
        })
    }

    /// Starts stamping frames. Only the first call has an effect.
    pub(crate) fn enable(&self, run: u64) {
        let _ = self.run.compare_exchange(0, run, Relaxed, Relaxed);
    }

    /// Returns the stamper of a new stream.
    pub(super) fn stamper(self: &Arc<Self>, from: BrokerId, to: BrokerId, number: u32) -> Stamper {
        Stamper {
            sent: Arc::clone(self.sent.lock().entry((to.0, number)).or_default()),
            stamps: Arc::clone(self),
            stream: StreamId {
                from: from.0,
                run: 0,
                to: to.0,
                number,
            },
            previous: AtomicU64::new(0),
        }
    }

    /// Calls `forgotten` for each receipt of a stamp that this process has sent but does not know.
    pub(crate) fn check(&self, receipts: &[Receipt], forgotten: impl Fn()) {
        for Receipt { stream, stamp } in receipts {
            let own = stream.filter(|it| it.run == self.run.load(Relaxed));
            let Some(key) = own.map(|it| (it.to, it.number)) else {
                continue;
            };
            // The stream may have been opened after the snapshot.
            let sent = Arc::clone(self.sent.lock().entry(key).or_default());
            let is_known = sent.lock().has(*stamp);
            if !is_known {
                forgotten();
            }
            // Only now, because a concurrent check must not pass before the verdict is recorded.
            sent.lock().settle(*stamp);
        }
    }

    /// Returns the cell for the last stamp that has arrived on a stream.
    pub(super) fn receiver(&self, stream: StreamId) -> Arc<AtomicU64> {
        let (mut received, new) = (self.received.lock(), (stream, Arc::default()));
        let entry = (received.entry((stream.from, stream.number))).or_insert_with(|| new.clone());
        if entry.0 != stream {
            *entry = new;
        }
        Arc::clone(&entry.1)
    }

    /// Returns the receipts for a peer's streams.
    pub(crate) fn receipts(&self, peer: BrokerId) -> Vec<Receipt> {
        let received = self.received.lock();
        let streams = received.range((peer.0, 0)..=(peer.0, u32::MAX));
        let receipts = streams.map(|(_, (stream, stamp))| Receipt {
            stream: Some(*stream),
            stamp: stamp.load(Relaxed),
        });
        receipts.collect()
    }

    /// Returns a function that makes this process forget what it sends until then.
    #[cfg(test)]
    pub(crate) fn snapshot(&self) -> impl FnOnce() + use<> {
        let streams: Vec<_> = self.sent.lock().values().cloned().collect();
        let copies: Vec<Sent> = streams.iter().map(|it| it.lock().clone()).collect();
        move || (streams.iter().zip(copies)).for_each(|(sent, copy)| *sent.lock() = copy)
    }
}

/// Stamps the frames of one stream.
pub(super) struct Stamper {
    stamps: Arc<Stamps>,
    sent: Arc<Mutex<Sent>>,
    stream: StreamId,
    previous: AtomicU64,
}

impl Stamper {
    /// Must be called in the order in which the frames are sent.
    pub(super) fn stamp(&self, frame: &mut AppendFrame) {
        let run = self.stamps.run.load(Relaxed);
        if run == 0 || frame.entries.is_empty() {
            return;
        }
        let now_ns = u64::try_from(self.stamps.origin.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let stamp = self.sent.lock().issue(now_ns);
        let previous = self.previous.swap(stamp, Relaxed);
        // After a resume, TCP drops as many bytes as were sent since the snapshot, and may deliver the
        // rest. The sum of such deltas is not a stamp.
        frame.stamp_delta = stamp.wrapping_sub(previous);
        frame.stream = (previous == 0).then(|| Box::new(StreamId { run, ..self.stream }));
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use super::*;

    const LEADER: BrokerId = BrokerId(1);

    fn leader(run: u64) -> (Arc<Stamps>, Stamper) {
        let stamps = Stamps::new();
        stamps.enable(run);
        let stamper = stamps.stamper(LEADER, BrokerId(2), 0);
        (stamps, stamper)
    }

    async fn send(stamper: &Stamper, after_ms: u64) -> AppendFrame {
        tokio::time::advance(Duration::from_millis(after_ms)).await;
        let mut frame = AppendFrame {
            entries: vec![Default::default()],
            ..Default::default()
        };
        stamper.stamp(&mut frame);
        frame
    }

    fn is_forgotten(leader: &Stamps, frames: &[&AppendFrame]) -> bool {
        let receipt = Receipt {
            stream: frames[0].stream.as_deref().copied(),
            stamp: frames.iter().map(|it| it.stamp_delta).sum(),
        };
        let found = Cell::new(false);
        leader.check(&[receipt], || found.set(true));
        found.get()
    }

    #[tokio::test(start_paused = true)]
    async fn late_repeated_and_missing_receipts_are_no_evidence() {
        let (stamps, stamper) = leader(7);
        let [first, second] = [send(&stamper, 0).await, send(&stamper, 0).await];
        assert!(!is_forgotten(&stamps, &[&first, &second]));
        assert!(!is_forgotten(&stamps, &[&first]));
        assert!(!is_forgotten(&leader(8).0, &[&first, &second]));

        let third = send(&stamper, 1).await;
        for _ in 0..KEPT_MAX {
            send(&stamper, 0).await;
        }
        assert_eq!(stamper.sent.lock().later.len(), KEPT_MAX);
        assert!(!is_forgotten(&stamps, &[&first, &second, &third]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_forgotten_frame_is_evidence_once_whatever_was_sent_after_the_resume() {
        for is_spliced in [false, true] {
            let (stamps, stamper) = leader(7);
            let before = send(&stamper, 1).await;
            let (resume, previous) = (stamps.snapshot(), stamper.previous.load(Relaxed));
            let forgotten = send(&stamper, 10).await;
            resume();
            stamper.previous.store(previous, Relaxed);
            let [_dropped, delivered] = [send(&stamper, 3).await, send(&stamper, 4).await];

            let mut frames = vec![&before, &forgotten];
            frames.extend(is_spliced.then_some(&delivered));
            assert!(is_forgotten(&stamps, &frames));
            assert!(!is_forgotten(&stamps, &frames));
        }
    }
}
