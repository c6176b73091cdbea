//! The released paths under `ottla::admin`.

pub use ottla_http::admin::{
    Console, Health, PeerAddress, SMALL_BODY_BYTES, announced_bytes, serve,
};
