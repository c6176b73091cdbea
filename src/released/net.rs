//! The released paths under `ottla::net`.

pub use ottla_net::{
    BoxFuture, Connection, Listener, Network, PeerClosed, Reader, TokioNetwork, Writer, connect,
    descriptor_limit,
};

pub mod tls_error {
    pub use ottla_net::tls_error::{cause, explain, reject_certificate};
}
