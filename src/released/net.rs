//! The released paths under `ottla::net`.

pub use ottla_net::{
    BoxFuture, Connection, Listener, Network, PeerClosed, Reader, TokioNetwork, Writer, connect,
    descriptor_limit,
};

#[deprecated(note = "renamed to `PeerClosed`")]
pub use ottla_net::PeerClosed as Probe;

pub mod tls_error {
    pub use ottla_net::tls_error::{cause, explain, reject_certificate};
}
