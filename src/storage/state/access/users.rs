//! Users and their SCRAM (RFC 5802) credentials, which are stored instead of passwords.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

use super::coded::coded;

coded! {
    /// The hash function of a SCRAM mechanism.
    ScramHash {
        Sha256 = 1 "SCRAM-SHA-256",
        Sha512 = 2 "SCRAM-SHA-512",
    }
}

/// A SCRAM credential, which can verify a password without revealing it.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// The salt.
    pub salt: Vec<u8>,
    /// The number of hash iterations.
    pub iterations: u32,
    /// The key that verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// The key that generates the server signature.
    pub server_key: Vec<u8>,
}

impl Credential {
    /// The range of iteration counts that Kafka accepts.
    pub const ITERATIONS: RangeInclusive<u32> = 4096..=16_384;
}

/// Omits the keys, which must never be logged because they allow offline password guessing.
impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// The credentials of all users, by user name. Every user has at least one credential.
pub type Users = BTreeMap<String, BTreeMap<ScramHash, Credential>>;
