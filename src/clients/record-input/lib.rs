//! Turns people's text into keys and values, for the CLI, the gateway and the console (decision 38).
//!
//! - [`options`] and [`notes`]: what a front end passes in, and the warnings that it prints.
//! - [`decoded`] converts character encodings, [`table`] reads CSV, and [`json`] finds fields.
//! - [`Converter`] applies the rules for keys, and encodes with schemas.

mod converter;
pub mod decoded;
mod encoding;
pub mod json;
mod key;
pub mod notes;
pub mod options;
mod preview;
mod rows;
pub mod table;

pub use converter::{Converter, FormRecord, encode_form};
pub use encoding::ConvertError;
pub use preview::preview;
