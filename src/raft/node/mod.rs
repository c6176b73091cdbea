//! This broker among the others: sends beats, takes those of its peers, and does what the failure detector says.

mod awake;
mod beats;
mod full_disks;
mod peer_log;
mod served;
mod serving;
mod state;
mod votes;
mod watchdog;

pub use serving::ServingHook;
pub use state::Node;
