//! What the failure detectors of two brokers send each other.

use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

/// Groups in which voters are behind, each with their brokers.
pub type Lagging = Vec<(PartitionId, Vec<BrokerId>)>;

/// One broker's sign of life.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beat {
    /// The sender's boot id: a new one each time it starts.
    pub boot: u64,
    /// When it was sent, by the sender's own clock: comes back in the ack.
    pub sent: Duration,
    /// The version of the claims that the receiver is taken to know: the beat has what changed
    /// since. 0: it has all.
    pub since: u64,
    /// The version that the receiver knows after this beat.
    pub version: u64,
    /// Groups that the sender leads, each with its term.
    pub claimed: Vec<(PartitionId, Term)>,
    /// Groups that the sender does not lead any more.
    pub withdrawn: Vec<PartitionId>,
    /// The digest of the groups that the receiver refused last.
    pub refusals: u64,
    /// The claims of brokers that the receiver does not hear.
    pub relays: Vec<Relay>,
    /// Groups that the sender leads and in which voters are behind.
    pub behind: Lagging,
}

/// The answer to a beat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The boot id of the beat's sender.
    pub to: u64,
    /// When the beat was sent.
    pub sent: Duration,
    /// The version of the sender's claims that the acker knows; 0 if it needs all of them.
    pub version: u64,
    /// The digest of the claimed groups in which the acker does not follow the sender in that term.
    pub refusals: u64,
    /// Those groups, unless the beat had their digest.
    pub refused: Option<Vec<PartitionId>>,
    /// Brokers that the acker does not hear.
    pub unheard: Vec<BrokerId>,
    /// The acker, and its boot id.
    pub by: Option<(BrokerId, u64)>,
}

/// All claims of a third broker, as the sender of a beat hears them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relay {
    /// The broker that claims them.
    pub broker: BrokerId,
    /// The groups that it leads, and in which term.
    pub claimed: Vec<(PartitionId, Term)>,
}
