//! The state of sessions and links.

use crate::fault::Fault;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::event::{LinkId, Outcome};

/// Link credit and TCP limit what a peer sends, so the session's window need not.
pub(super) const WINDOW: u32 = i32::MAX.unsigned_abs();

#[derive(Debug, Default)]
pub(super) struct Session {
    /// The links by handle. One that the port has detached stays until the peer has done so too.
    pub(super) handles: BTreeMap<u32, LinkId>,
    pub(super) next_incoming: u32,
    /// The transfers that have arrived since the last flow frame.
    pub(super) used_window: u32,
    pub(super) next_outgoing: u32,
    pub(super) peer_window: u32,
    /// The next delivery id, which wraps only on the wire.
    pub(super) next_delivery: u64,
    /// The link and the tag of each unsettled delivery that the port has sent.
    pub(super) unsettled: BTreeMap<u64, (LinkId, u64)>,
    /// The messages that wait for the peer's window.
    pub(super) blocked: VecDeque<Outgoing>,
    /// The links that wait for the peer's window.
    pub(super) starved: BTreeSet<LinkId>,
    /// The unsettled deliveries of detached links, by handle. The peer may not know of that yet.
    pub(super) orphans: BTreeMap<u32, BTreeSet<u64>>,
}

#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) channel: u16,
    pub(super) handle: u32,
    /// Whether the port sends on this link.
    pub(super) is_sending: bool,
    pub(super) delivery_count: u32,
    pub(super) credit: u32,
    /// The messages that wait: for the peer's window if the port sends, or else for their outcome.
    pub(super) waiting: u32,
    pub(super) is_draining: bool,
    /// Whether a drain ends once no message waits.
    pub(super) owes_flow: bool,
    pub(super) is_presettled: bool,
    pub(super) default_outcome: Option<Outcome>,
    pub(super) message_bytes_max: usize,
    pub(super) unsettled: BTreeSet<u64>,
    pub(super) partial: Option<Partial>,
}

/// An attach frame that has not been answered.
#[derive(Debug)]
pub(super) struct PendingAttach {
    pub(super) id: LinkId,
    pub(super) link: Link,
    pub(super) frame: Vec<u8>,
}

/// A message of which more frames follow.
#[derive(Debug)]
pub(super) struct Partial {
    pub(super) delivery: u32,
    pub(super) is_settled: bool,
    pub(super) transaction: Option<u64>,
    pub(super) payload: Vec<u8>,
}

/// A message that has not been sent completely.
#[derive(Debug)]
pub(super) struct Outgoing {
    pub(super) link: LinkId,
    pub(super) tag: u64,
    /// Set once the first frame is sent.
    pub(super) delivery: Option<u64>,
    pub(super) rest: Bytes,
    /// Whether the window has held it up.
    pub(super) has_waited: bool,
}

pub(super) fn closed_link() -> Fault {
    Fault::illegal("One of its messages was on a link that has been closed.")
}
