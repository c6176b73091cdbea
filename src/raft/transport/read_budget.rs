//! Bounds what is read from logs for a peer and not sent yet, over all groups.
//!
//! Readers ask first, are served in the order of asking, and hold nothing meanwhile that others
//! wait for. What is read counts until its memory is free again, wherever it went. Entries that are
//! still in memory (those not applied yet), heartbeats and votes need not ask.
//!
//! A request to a replica that could not be reached, or refused the last one, is made before it may
//! be sent, and kept until then. Such requests are small and have a budget of their own, so that no
//! other group waits for them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task_local;

use super::link::kib;
use super::route::{FAR_BEHIND, Route};

/// What is read at once for a replica that did not take the last request, unless the first entry
/// alone is larger.
const TRIAL_BYTES: u64 = 64 << 10;

task_local! {
    /// The replica that the present request is for. openraft tells the storage only what to read.
    static READER: Arc<Route>;
}

/// Runs `request`, and counts what it reads as read for `route`.
pub(super) async fn reading_for<T>(route: &Arc<Route>, request: impl Future<Output = T>) -> T {
    READER.scope(Arc::clone(route), request).await
}

/// Permission to read some bytes.
#[derive(Debug)]
pub(crate) struct ReadPermit(Option<OwnedSemaphorePermit>);

/// Returns how many of `bytes` may be read at once for the present request.
pub(crate) fn portion(bytes: u64) -> u64 {
    let is_trial = READER
        .try_with(|route| route.is_refused.load(Ordering::Relaxed))
        .unwrap_or(false);
    if is_trial {
        bytes.min(TRIAL_BYTES)
    } else {
        bytes
    }
}

/// Waits until `bytes` may be read for the peer of the present request, which lacks `lacks`
/// entries. A read larger than the whole budget waits until there is no other.
pub(crate) async fn turn(bytes: u64, lacks: u64) -> ReadPermit {
    let reads = READER.try_with(|route| {
        let link = route.peers.link(route.target.replica.broker)?;
        let reads = link.reads();
        Some(Arc::clone(if route.is_refused.load(Ordering::Relaxed) {
            &reads.tried
        } else if lacks > FAR_BEHIND && !route.votes.votes(route.target.group, route.target.replica)
        {
            &reads.filled
        } else {
            &reads.counting
        }))
    });
    // Without an address nothing is sent: what is read is dropped at once.
    let Some(reads) = reads.ok().flatten() else {
        return ReadPermit(None);
    };
    ReadPermit(reads.acquire_many_owned(kib(bytes)).await.ok())
}

impl ReadPermit {
    /// Keeps the `bytes` that were read counted until the last of these parts is dropped.
    pub fn keep<'a>(self, bytes: u64, parts: impl Iterator<Item = &'a mut Bytes>) {
        let Some(mut permit) = self.0 else { return };
        let unused = permit.num_permits().saturating_sub(kib(bytes) as usize);
        drop(permit.split(unused));
        let permit = Arc::new(permit);
        for part in parts {
            *part = Bytes::from_owner(Kept {
                bytes: std::mem::take(part),
                _permit: Arc::clone(&permit),
            });
        }
    }
}

struct Kept {
    bytes: Bytes,
    _permit: Arc<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Kept {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
