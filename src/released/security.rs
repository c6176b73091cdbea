//! The released paths under `ottla::security`.

pub use ottla_security::{ADMIN, Principal, Security};

pub use ottla_http_client::otlp::Collector;

pub mod audit {
    pub use ottla_security::audit::{Audit, Event, rfc_3339};
}
pub mod authority {
    pub use ottla_security::authority::{CertificateAuthority, IssuedCertificate};

    #[deprecated(note = "renamed to `IssuedCertificate`")]
    pub type Issued = ottla_security::authority::IssuedCertificate;
    #[deprecated(note = "renamed to `CertificateAuthority`")]
    pub use ottla_security::authority::CertificateAuthority as Authority;
}
pub mod buckets {
    pub use ottla_security::buckets::{Bucket, Buckets};
}
pub mod peers {
    pub use ottla_security::peers::SecureNetwork;
}
pub mod sasl {
    pub use ottla_security::sasl::{
        AuthenticationFailure, Exchange, ExchangeContext, ExchangeStep, Login,
    };

    #[deprecated(note = "renamed to `ExchangeContext`")]
    pub use ottla_security::sasl::ExchangeContext as Setting;
    #[deprecated(note = "renamed to `ExchangeStep`")]
    pub use ottla_security::sasl::ExchangeStep as Step;
    #[deprecated(note = "renamed to `AuthenticationFailure`")]
    pub type Failure = ottla_security::sasl::AuthenticationFailure;
}
pub mod scram {
    pub use ottla_security::scram::{Client, credential, nonce, salted_password};
}
pub mod tls {
    pub use ottla_security::tls::{
        FILES, client_config, connect, expiries, local_config, profile_config, server_name,
        unverified_config,
    };
}
