//! Users, with what SCRAM (RFC 5802) stores in place of their passwords.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

use super::coded::coded;

coded! {
    /// The hash of a SCRAM mechanism.
    ScramHash {
        Sha256 = 1 "SCRAM-SHA-256",
        Sha512 = 2 "SCRAM-SHA-512",
    }
}

/// What proves a password, and does not tell it.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// The salt.
    pub salt: Vec<u8>,
    /// Rounds of the hash.
    pub iterations: u32,
    /// Checks a client's proof.
    pub stored_key: Vec<u8>,
    /// Makes the broker's proof.
    pub server_key: Vec<u8>,
}

impl Credential {
    /// Kafka's limits for rounds of the hash.
    pub const ITERATIONS: RangeInclusive<u32> = 4096..=16_384;
}

/// The keys allow guessing the password offline: no log may have them.
impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

/// The credentials of all users, by name. Each user has one at least.
pub type Users = BTreeMap<String, BTreeMap<ScramHash, Credential>>;
