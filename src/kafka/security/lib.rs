//! Authentication of clients and brokers, and audit logging (decision 21). Authorization is in
//! [`ottla_state::access`].
//!
//! - TLS: [`tls`] (client configurations and handshakes), `certificates` (per-port certificates),
//!   [`peers`] (inter-broker TLS), `identity` (this process's chain and key), `trust` (peer
//!   verification), `pem`, `x509`, `subject` (principal names), `tls_error`, [`authority`] (issues
//!   certificates).
//! - SASL: [`sasl`] (the exchange), [`scram`], `passwords`, `token` and `jwks` (OAUTHBEARER),
//!   `kerberos` (GSSAPI), [`delegation`] (delegation tokens).
//! - [`proxy`]: the client's address behind a load balancer.
//! - Shared: [`audit`] (the audit log queue), [`buckets`] (rate limiting), `reloaded` (values
//!   reloaded when their files change).
//! - Outgoing requests: `http`, used by `jwks` and by the metrics `collector`.

pub mod audit;
pub mod authority;
pub mod buckets;
mod certificates;
pub mod delegation;
pub mod fuzzing;
mod identity;
mod jwks;
mod kerberos;
mod passwords;
pub mod peers;
mod pem;
mod principal;
pub mod proxy;
pub mod sasl;
pub mod scram;
mod state;
mod subject;
pub mod tls;
mod token;
mod trust;
mod x509;

pub use passwords::ADMIN;
pub use principal::Principal;
pub use state::Security;
