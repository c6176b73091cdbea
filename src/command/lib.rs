//! What all commands share: connection and login flags, value parsers, output formats and exit
//! codes.

pub mod config_value;
pub mod connect;
pub mod escape;
pub mod exit;
pub mod host;
pub mod json;
pub mod login;
pub mod position;
pub mod quantity;
pub mod suggest;
pub mod times;
pub mod value;
