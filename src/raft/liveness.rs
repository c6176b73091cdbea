//! The failure detector: which brokers live, which of them lead, and so which reads, votes and
//! elections may happen.
//!
//! Pure: the caller passes in the time and random numbers. Idle groups send nothing. Instead each
//! broker sends every other one a *beat*, with the groups that it *claims* to lead, and gets an
//! *ack*:
//!
//! - A broker that is not heard for [`SUSPECT_AFTER`] is suspected. A group is an *orphan* if its
//!   leader is suspected, if no broker claims it, or if its leader has restarted and not claimed it
//!   again. Its voters stand for election, at random times, until a broker claims it.
//! - An ack is a promise: for [`PROMISE`] from the beat's arrival, the acker grants no vote against
//!   a leader whose claim it agreed to. So a leader may serve reads while a majority of the voters'
//!   brokers has acked a beat that it sent within the last [`LEASE`]. That is the shorter time: no
//!   other leader can have been elected meanwhile, whatever the network does. A broker that has
//!   just started may have promised before, and grants no vote for as long.
//! - A vote against a leader that is heard and claims the group is refused. Else, of three brokers,
//!   two that cannot reach each other would take its leadership from each other for ever.
//!
//! An ack counts for a group only if the acker has a replica that follows that leader in that term:
//! [`Ack::refused`] names the groups for which it has none. To the acker, a refused claim is no
//! leadership either, and gets no promise.

mod claims;
mod detector;
mod elections;
mod lease_deadline;
mod lease_inputs;
mod messages;
mod peer;
mod relay;
mod relayed_claims;
mod restarts;
#[cfg(test)]
mod tests;
mod timing;
mod votes;
#[cfg(test)]
mod votes_tests;

pub use claims::Claims;
pub use detector::{Due, Liveness, Stand};
pub(crate) use elections::BUSY_FOR;
pub use lease_inputs::LeaseInputs;
pub use messages::{Ack, Beat, Lagging};
pub use peer::Reached;
pub use relay::{RELAY_EVERY, Relay};
pub use timing::{BEAT_EVERY, LEASE, PROMISE, SUSPECT_AFTER};
