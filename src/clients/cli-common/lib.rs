//! What all commands share: connection and login flags, value parsers, output formats and exit
//! codes.

mod bootstrap;
pub mod config_value;
pub mod connect;
pub mod escape;
pub mod exit;
mod failure;
pub mod host;
pub mod login;
pub mod output;
pub mod position;
pub mod quantity;
mod source;
pub mod suggest;
pub mod times;
pub mod value;
