//! The Kafka wire protocol codec, for both brokers and clients. See [`frame`] for usage.
//!
//! - [`frame`] encodes and decodes size-prefixed requests and responses, and enforces size limits.
//! - [`header`] defines the request and response headers.
//! - [`api`] is the table of APIs and versions, and [`error_code`] is the table of error codes.
//! - [`messages`] declares the messages, and [`wire`] generates their encoders and decoders.
//! - [`batch`], [`record`] and [`compression`] implement the record batch format (KIP-98).
//!   [`record_check`] validates the records.
//! - [`consumer_protocol`] defines the subscriptions and assignments of classic consumer groups.
//! - [`primitive`] and [`value`] provide bounds-checked reading and zero-copy writing of records.
//!
//! Input from a peer never causes a panic or an allocation of unchecked size.

pub mod api;
pub mod batch;
pub mod compression;
pub mod consumer_protocol;
pub mod error_code;
pub mod extension;
pub mod frame;
pub mod header;
pub mod marker;
pub mod messages;
pub mod names;
pub mod primitive;
pub mod record;
pub mod record_check;
pub mod value;
pub mod wire;
