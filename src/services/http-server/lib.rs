//! What the console, the schema registry and the gateway share: the guards against web pages of
//! other sites, HTTP listeners with their limits, and authentication.

pub mod auth;
pub mod body;
mod connection;
pub mod guard;
pub mod port;
pub mod shares;
pub mod site;
pub mod target;

pub use connection::{Handler, Peer};
