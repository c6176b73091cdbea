//! The released paths under `ottla::config`.

pub use ottla_config::{
    Admin, Audit, BROKER_NAME, Broker, COMPATIBILITY_LEVELS, CertificateFiles, ClientCertificates,
    Cluster, Compaction, Config, ConfigEntry, CredentialSource, DelegationTokens, Durability, Flag,
    Gateway, Groups, HostPort, HttpListen, Kafka, Kerberos, KerberosRules, Limits, Links, Listener,
    Log, LogFormat, Mechanism, Oauth, PeerTls, PrincipalRules, Problem, Problems, Protocol, Queues,
    REQUEST_BYTES_MAX, Registry, Secret, Security, Sources, Storage, StorageLocation,
    StorageService, Tls, Topics, Transactions, ValueOrigin, entries, kafka_hint,
};

#[deprecated(note = "renamed to `ConfigEntry`")]
pub type Entry = ottla_config::ConfigEntry;
#[deprecated(note = "renamed to `ValueOrigin`")]
pub use ottla_config::ValueOrigin as Origin;

pub mod lenient {
    pub use ottla_config::lenient::{
        TextDecodeError, address, decode, describe_confusable, is_dash, list, normalize_dashes,
        number, strip_scheme, unquoted,
    };

    #[deprecated(note = "renamed to `TextDecodeError`")]
    pub type NotText = ottla_config::lenient::TextDecodeError;
}
pub mod reloaded {
    pub use ottla_config::reloaded::{FILE_BYTES_MAX, Reloaded, read, secret};
}
