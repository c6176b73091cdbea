//! Parses what people type, and formats what they read: names, sizes, durations, times, configs and
//! positions in a log.

pub mod config_value;
pub mod escape;
pub mod position;
pub mod quantity;
pub mod suggest;
pub mod times;
pub mod units;
pub mod value;
