//! Delegation tokens (KIP-48).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;

use ottla_base::ids::Timestamp;
use prost::Message;

use crate::access::{Credential, ScramHash};

const TOKENS_MAX: usize = 100_000;
const TOKENS_PER_OWNER_MAX: usize = 10_000;
/// The maximum number of expired tokens that one creation removes.
const REMOVED_AT_ONCE_MAX: usize = 100;

/// A delegation token, without its HMAC. Users are named without the `User:` prefix.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct DelegationToken {
    /// The token id.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The user as whom the token authenticates.
    #[prost(string, tag = "2")]
    pub owner: String,
    /// The user that created the token.
    #[prost(string, tag = "3")]
    pub requester: String,
    /// The other users that may renew or expire it.
    #[prost(string, repeated, tag = "4")]
    pub renewers: Vec<String>,
    /// The time of its creation, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "5")]
    pub issued: i64,
    /// The time at which it expires unless it is renewed.
    #[prost(int64, tag = "6")]
    pub expires: i64,
    /// The time beyond which it cannot be renewed.
    #[prost(int64, tag = "7")]
    pub expires_at_latest: i64,
    /// The SHA-256 digest of its HMAC.
    #[prost(bytes = "vec", tag = "8")]
    pub digest: Vec<u8>,
    /// Its SCRAM credentials.
    #[prost(message, repeated, tag = "9")]
    pub credentials: Vec<TokenCredential>,
    /// Whether the owner created it after authenticating with `security.admin_password`.
    #[prost(bool, tag = "10")]
    pub is_of_admin: bool,
}

/// The SCRAM credential of a token for one mechanism. Its salt is the token id.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TokenCredential {
    /// The code of the [`ScramHash`].
    #[prost(int32, tag = "1")]
    pub hash: i32,
    /// The key that verifies the client's proof.
    #[prost(bytes = "vec", tag = "2")]
    pub stored_key: Vec<u8>,
    /// The key that generates the server signature.
    #[prost(bytes = "vec", tag = "3")]
    pub server_key: Vec<u8>,
}

/// Omits the credentials.
impl fmt::Debug for DelegationToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "token {} of {:?}", self.id, self.owner)
    }
}

impl DelegationToken {
    /// The number of hash iterations of the credentials.
    pub const ITERATIONS: u32 = *Credential::ITERATIONS.start();

    /// Returns whether the token has expired.
    #[must_use]
    pub const fn is_expired(&self, now: Timestamp) -> bool {
        self.expires <= now.0
    }

    /// Returns whether a user is the owner, the requester or a renewer.
    #[must_use]
    pub fn is_managed_by(&self, user: &str) -> bool {
        self.owner == user || self.requester == user || self.renewers.iter().any(|it| it == user)
    }

    /// Returns the token's credential for a SCRAM mechanism.
    #[must_use]
    pub fn credential(&self, hash: ScramHash) -> Option<Credential> {
        let stored = self
            .credentials
            .iter()
            .find(|it| it.hash == i32::from(hash.code()))?;
        Some(Credential {
            salt: self.id.clone().into_bytes(),
            iterations: Self::ITERATIONS,
            stored_key: stored.stored_key.clone(),
            server_key: stored.server_key.clone(),
        })
    }
}

/// All delegation tokens of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tokens {
    by_id: BTreeMap<String, DelegationToken>,
    by_digest: BTreeMap<Vec<u8>, String>,
    by_expiry: BTreeSet<(i64, String)>,
    /// The expiry times and ids of each owner's tokens.
    by_owner: BTreeMap<String, BTreeSet<(i64, String)>>,
}

impl Tokens {
    /// Returns the token with the given id.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&DelegationToken> {
        self.by_id.get(id)
    }

    /// Returns the token whose HMAC has the given digest.
    #[must_use]
    pub fn by_digest(&self, digest: &[u8]) -> Option<&DelegationToken> {
        self.get(self.by_digest.get(digest)?)
    }

    /// Iterates over the tokens, ordered by id.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &DelegationToken> {
        self.by_id.values()
    }

    /// Iterates over the tokens whose ids follow `id`.
    pub fn after(&self, id: &str) -> impl Iterator<Item = &DelegationToken> {
        let range = (Bound::Excluded(id), Bound::Unbounded);
        self.by_id.range::<str, _>(range).map(|(_, token)| token)
    }

    /// Returns the ids of the expired tokens to remove when `owner` gets another token, and an
    /// error if a limit is reached even then.
    pub fn check_capacity(&self, owner: &str, now: Timestamp) -> (Vec<String>, Result<(), String>) {
        let expired = |tokens: &BTreeSet<(i64, String)>| {
            let expired = tokens.iter().take_while(|(expires, _)| *expires <= now.0);
            expired
                .take(REMOVED_AT_ONCE_MAX)
                .map(|(_, id)| id.clone())
                .collect::<BTreeSet<_>>()
        };
        let own = self.by_owner.get(owner);
        let mut removed = own.map(expired).unwrap_or_default();
        let is_owner_full = own.map_or(0, BTreeSet::len) - removed.len() >= TOKENS_PER_OWNER_MAX;
        removed.extend(expired(&self.by_expiry));
        let capacity = match is_owner_full || self.by_id.len() - removed.len() >= TOKENS_MAX {
            false => Ok(()),
            true => Err(format!(
                "a user can have {TOKENS_PER_OWNER_MAX} tokens, and a cluster {TOKENS_MAX}: expire \
                 the unused ones"
            )),
        };
        (removed.into_iter().collect(), capacity)
    }

    pub(super) fn insert(&mut self, token: DelegationToken) {
        self.remove(&token.id);
        let entry = (token.expires, token.id.clone());
        self.by_owner
            .entry(token.owner.clone())
            .or_default()
            .insert(entry.clone());
        self.by_expiry.insert(entry);
        self.by_digest
            .insert(token.digest.clone(), token.id.clone());
        self.by_id.insert(token.id.clone(), token);
    }

    pub(super) fn remove(&mut self, id: &str) {
        let Some(token) = self.by_id.remove(id) else {
            return;
        };
        let entry = (token.expires, token.id);
        self.by_digest.remove(&token.digest);
        self.by_expiry.remove(&entry);
        let own = self.by_owner.get_mut(&token.owner);
        if own.is_some_and(|own| own.remove(&entry) && own.is_empty()) {
            self.by_owner.remove(&token.owner);
        }
    }
}
