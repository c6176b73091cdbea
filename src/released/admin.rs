//! The released paths under `ottla::admin`.

pub use ottla_admin_port::{
    Console, Health, PeerAddress, SMALL_BODY_BYTES, announced_bytes, serve,
};
