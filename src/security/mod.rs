//! Who a client or a broker is, and what is written down about it (decision 21). What it may do is in
//! [`crate::machine::access`].
//!
//! - TLS: [`tls`] (clients, handshakes), `certificates` (of each port), [`peers`] (between brokers), `identity` (our
//!   chain and key), `trust` (verifies peers), `pem`, `x509`, `subject` (a principal's name), `tls_error`,
//!   [`authority`] (makes certificates).
//! - SASL: [`sasl`] (the exchange), [`scram`], `passwords`, `token` and `jwks` (OAUTHBEARER).
//! - [`audit`]: the queue of audit lines. [`buckets`]: rates. `reloaded`: what is read from files that change.
//! - Requests to others: `http`, for `jwks` and for the `collector` of metrics.

pub mod audit;
pub mod authority;
pub mod buckets;
mod certificates;
mod collector;
pub(crate) mod http;
mod identity;
mod jwks;
mod passwords;
pub mod peers;
mod pem;
mod principal;
mod reloaded;
pub mod sasl;
pub mod scram;
mod state;
mod subject;
pub mod tls;
pub(crate) mod tls_error;
mod token;
mod trust;
mod x509;

pub use collector::Collector;
pub use passwords::ADMIN;
pub use principal::Principal;
pub use state::Security;
