//! The messages that the failure detectors of two brokers exchange.

use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::health::BrokerHealth;
use super::timing::{Pace, Timing};

/// Groups that have lagging voters, each with the brokers of those voters.
pub type Lagging = Vec<(PartitionId, Vec<BrokerId>)>;

/// The part of a heartbeat that carries the sender's claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beat {
    /// The sender's boot id, which changes each time it starts.
    pub boot: u64,
    /// When the heartbeat was sent, by the sender's clock. The response echoes it.
    pub sent: Duration,
    /// The version of the sender's claims that the changes apply to, or 0 if `claimed` has all
    /// claims.
    pub since: u64,
    /// The version that results from the changes.
    pub version: u64,
    /// Groups that the sender leads, each with its term.
    pub claimed: Vec<(PartitionId, Term)>,
    /// Groups that the sender no longer leads.
    pub withdrawn: Vec<PartitionId>,
    /// The claims of brokers that the receiver cannot reach.
    pub relays: Vec<Relay>,
    /// The groups in `claimed` that have lagging voters.
    pub behind: Lagging,
}

/// The part of a heartbeat response that acknowledges claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The boot id of the heartbeat's sender.
    pub to: u64,
    /// When the heartbeat was sent.
    pub sent: Duration,
    /// The version of the sender's claims that the responder has.
    pub version: u64,
    /// Brokers that the responder cannot reach.
    pub unheard: Vec<BrokerId>,
    /// The responder and its boot id.
    pub by: Option<(BrokerId, u64)>,
}

/// All claims of a third broker, as known to the sender of a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relay {
    /// The broker that makes the claims.
    pub broker: BrokerId,
    /// The groups that it leads, each with its term.
    pub claimed: Vec<(PartitionId, Term)>,
}

/// The replicas that a heartbeat response has shown to be reachable again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reached {
    /// Whether the peer has responded for the first time, or after a gap.
    pub is_back: bool,
    /// Groups led by this broker whose replica the peer has opened since its previous response.
    pub opened: Vec<PartitionId>,
}

/// A heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    pub(crate) base: Beat,
    pub(crate) extension: HeartbeatExtension,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HeartbeatExtension {
    /// The pace that the sender asks for.
    pub(crate) pace: Pace,
    /// Whether the sender needs heartbeats from the receiver.
    pub(crate) wants_heartbeats: bool,
    /// The version of the receiver's accepted claims that the sender has.
    pub(crate) accepted_version: u64,
    pub(crate) directory: Option<DirectoryUpdate>,
    pub(crate) health: BrokerHealth,
    pub(crate) is_link_poor: bool,
    /// Whether the response should have the receiver's claims, because its heartbeats do not arrive.
    pub(crate) wants_claims: bool,
    /// The timing that the sender asks for.
    pub(crate) timing: Timing,
}

/// The response to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HeartbeatResponse {
    pub(crate) base: Ack,
    pub(crate) extension: ResponseExtension,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResponseExtension {
    /// The pace whose promise the responder has made.
    pub(crate) pace: Pace,
    pub(crate) accepted: AcceptedDelta,
    pub(crate) directory: Option<DirectoryAck>,
    /// The timing of the promise.
    pub(crate) timing: Timing,
    pub(crate) claims: Option<Relay>,
}

/// Changes to the set of claims that a broker accepts from one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AcceptedDelta {
    /// The version that the changes apply to, or 0 if `added` is the whole set.
    pub(crate) since: u64,
    pub(crate) version: u64,
    pub(crate) added: Vec<PartitionId>,
    pub(crate) removed: Vec<PartitionId>,
}

/// Changes to one broker's claims. See [`Beat`] for the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClaimsDelta {
    pub(crate) since: u64,
    pub(crate) version: u64,
    pub(crate) claimed: Vec<(PartitionId, Term)>,
    pub(crate) withdrawn: Vec<PartitionId>,
    pub(crate) behind: Lagging,
}

/// The controller leader's report on the brokers that have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DirectoryUpdate {
    /// Identifies the state that this update describes.
    pub(crate) sequence: u64,
    /// Asks for the receiver's position in every broker's claims.
    pub(crate) wants_positions: bool,
    pub(crate) brokers: Vec<BrokerUpdate>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BrokerUpdate {
    pub(crate) broker: BrokerId,
    pub(crate) status: BrokerStatus,
    pub(crate) health: BrokerHealth,
    /// The broker's boot id and the changes to its claims, unless it is down.
    pub(crate) claims: Option<(u64, ClaimsDelta)>,
}

/// Whether the controller leader can reach a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum BrokerStatus {
    #[default]
    Down,
    /// Its heartbeat connection has closed, but it is not suspected yet.
    Disconnected,
    Alive,
}

/// The response to a [`DirectoryUpdate`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DirectoryAck {
    pub(crate) sequence: u64,
    /// Whether this responds to `wants_positions`.
    pub(crate) is_complete: bool,
    pub(crate) positions: Vec<(BrokerId, ClaimsPosition)>,
}

/// Identifies a copy of a broker's claims.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClaimsPosition {
    pub(crate) boot: u64,
    pub(crate) version: u64,
}
