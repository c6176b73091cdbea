//! Inspects the local host and its broker, for `doctor`, `support` and `bench disk`.

mod broker;
mod contact;
pub(super) mod probe;
mod process;
pub(super) mod program;
mod units;
mod user;
mod volume;

pub(super) use broker::{LocalBroker, BrokerSelector};
pub(super) use contact::{NoContact, contact};
pub(super) use process::{Process, listening_on};
pub(super) use units::{in_units, now_ms};
pub(super) use user::User;
pub(super) use volume::Volume;
