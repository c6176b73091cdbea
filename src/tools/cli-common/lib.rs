//! What all commands share: connection and login flags, confirmations, output formats and exit
//! codes.

pub mod acl_flags;
pub mod arguments;
mod bootstrap;
pub mod connect;
pub mod consent;
pub mod exit;
mod failure;
pub mod host;
pub mod login;
pub mod outcome;
pub mod output;
pub mod registry_login;
pub mod reports;
mod source;
