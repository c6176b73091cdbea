//! How a command gets into a cluster: its flags, the environment and a profile, in this order.

mod flags;
mod profile;
mod properties;

pub use flags::Login;
pub(super) use profile::Profile;
pub(super) use properties::escaped;
