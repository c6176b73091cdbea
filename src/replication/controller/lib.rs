//! The interface through which the rest of a broker uses the controller.
//!
//! - [`handle`]: reads and changes cluster metadata.
//! - [`shared_metadata`]: lets readers use the metadata while entries are applied.
//! - [`quorum`]: reports the status of the controller quorum.
//! - [`leadership`]: performs planned transfers of partition leadership.
//! - [`pacing`]: limits the rate of operations that involve every broker.
//! - [`avoided_brokers`]: tells replica placement which brokers to avoid.

pub mod avoided_brokers;
pub mod handle;
pub mod leadership;
pub mod pacing;
pub mod quorum;
pub mod shared_metadata;

pub use handle::ControllerHandle;
