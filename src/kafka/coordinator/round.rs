//! Represents a coordinator request as a closure that runs in one of the coordinator's rounds.

use ottla_base::ids::Term;
use ottla_state::last_values::LastValues;
use ottla_state::shard::{Effects, Now, Shard, Ticket};

/// A closure that processes a request. The response for its ticket may be produced immediately or
/// in a later round.
pub type Work<S> = Box<dyn FnOnce(&mut CoordinatorRound<'_, S>, Ticket) + Send>;

/// The context of a coordinator round, in which a set of requests is processed and then committed
/// together.
pub struct CoordinatorRound<'a, S: Shard> {
    /// The coordinator's in-memory state for the partition.
    pub shard: &'a mut S,
    /// The committed state, which excludes this round's changes.
    pub committed: &'a LastValues,
    /// The time at which the round started.
    pub now: Now,
    /// The term in which the shard was loaded.
    pub term: Term,
    /// The records and responses produced in this round.
    pub out: &'a mut Effects<S::Answer>,
}
