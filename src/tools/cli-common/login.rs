//! Resolves a command's TLS and SASL settings from its flags, the environment and a profile, in
//! that order of precedence.

mod flags;
mod named;
mod profile;
mod properties;

pub use flags::Login;
pub use named::{ProfileName, Profiles};
pub use profile::Profile;
pub use properties::escaped;
