//! Inspects the local host and its broker, for `doctor`, `support` and `bench disk`.

mod broker;
mod contact;
mod process;
pub(super) mod program;
mod user;

pub(super) use broker::{BrokerSelector, LocalBroker};
pub(super) use contact::{NoContact, admin_login, connect_to_listener, contact};
pub(super) use process::{Process, listening_on};
pub(super) use user::User;
