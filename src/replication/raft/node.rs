//! This broker's view of its peers. Sends and receives heartbeats, and acts on the failure
//! detector's decisions.

mod awake;
pub mod cluster_clock;
mod demand;
pub mod directory_witness;
mod election_requests;
mod followers;
mod full_disks;
mod health;
mod heartbeats;
mod leases;
mod peer_log;
mod resync;
mod resync_queue;
mod run;
mod served;
mod serving;
mod state;
mod transfers;
mod votes;
mod watchdog;

pub use followers::FollowerVersion;
pub use full_disks::Refusals;
pub use leases::CachedLease;
pub use serving::ServingHook;
pub use state::Node;
pub use transfers::TransferHook;
