//! Derives and verifies the secrets of delegation tokens (KIP-48, decision 21).

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ottla_base::ids::Timestamp;
use ottla_config::DelegationTokens;
use ottla_config::reloaded::{self, Reloaded};
use ottla_state::access::ScramHash;
use ottla_state::clients::{DelegationToken, TokenCredential};
use ring::rand::SecureRandom as _;
use ring::{digest, hmac};

use crate::scram;

/// Every token holder can test guesses of the secret offline.
const SECRET_BYTES_MIN: usize = 16;

/// The secret and the lifetimes of this broker's delegation tokens.
pub struct TokenIssuer {
    key: Reloaded<hmac::Key>,
    /// The longest time for which a token can be renewed, in milliseconds.
    pub lifetime_max_ms: i64,
    /// The longest time until a token must be renewed, in milliseconds.
    pub renewal_max_ms: i64,
}

/// Identifies one loaded secret, so that a token need not be verified again until it changes.
pub struct SecretVersion(Arc<hmac::Key>);

impl PartialEq for SecretVersion {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// Returns the digest under which the controller knows the token with this HMAC.
#[must_use]
pub fn digest_of(hmac: &[u8]) -> Vec<u8> {
    digest::digest(&digest::SHA256, hmac).as_ref().to_vec()
}

impl TokenIssuer {
    /// Loads the secret, if one is configured. Performs blocking I/O.
    pub(crate) fn open(delegation_tokens: &DelegationTokens) -> Result<Option<Self>, String> {
        let Some(place) = &delegation_tokens.secret else {
            return Ok(None);
        };
        let key =
            reloaded::checked_secret("delegation_tokens.secret", place, |secret| {
                match secret.len() >= SECRET_BYTES_MIN {
                    true => Ok(hmac::Key::new(hmac::HMAC_SHA512, secret.as_bytes())),
                    false => Err(format!(
                        "the secret must be at least {SECRET_BYTES_MIN} bytes long"
                    )),
                }
            })?;
        Ok(Some(Self {
            key,
            lifetime_max_ms: i64::from(delegation_tokens.lifetime_seconds) * 1000,
            renewal_max_ms: i64::from(delegation_tokens.renewal_seconds) * 1000,
        }))
    }

    pub(crate) fn reload(&self) -> bool {
        self.key.reload()
    }

    /// Returns the version of the current secret.
    #[must_use]
    pub fn secret_version(&self) -> SecretVersion {
        SecretVersion(self.key.get())
    }

    /// Returns a token's HMAC, or `None` if the token was issued with another secret.
    #[must_use]
    pub fn hmac_of(&self, token: &DelegationToken) -> Option<Vec<u8>> {
        let hmac = hmac::sign(&self.key.get(), token.id.as_bytes());
        (digest_of(hmac.as_ref()) == token.digest).then(|| hmac.as_ref().to_vec())
    }

    /// Checks that a token can be used now.
    ///
    /// # Errors
    /// Returns the reason why it cannot.
    pub fn check(&self, token: &DelegationToken, now: Timestamp) -> Result<(), &'static str> {
        if token.is_expired(now) {
            Err("the delegation token has expired")
        } else if self.hmac_of(token).is_none() {
            Err(
                "the delegation token was issued with another delegation_tokens.secret than this broker's",
            )
        } else {
            Ok(())
        }
    }

    /// Returns a token with only a random id and its credentials, and its HMAC. Takes milliseconds
    /// of CPU time.
    ///
    /// # Panics
    /// Panics if the operating system's random source fails.
    #[must_use]
    pub fn draw(&self) -> (DelegationToken, Vec<u8>) {
        let mut bytes = [0; 16];
        let random = ring::rand::SystemRandom::new();
        random
            .fill(&mut bytes)
            .expect("the system random source is available");
        // An id that starts with a hyphen would look like a flag.
        bytes[0] &= 0x7f;
        let id = URL_SAFE_NO_PAD.encode(bytes);

        let hmac = hmac::sign(&self.key.get(), id.as_bytes()).as_ref().to_vec();
        let (password, salt, rounds) = (
            STANDARD.encode(&hmac),
            id.as_bytes(),
            DelegationToken::ITERATIONS,
        );
        let credential = |hash: &ScramHash| {
            let salted = scram::salted_password(*hash, &password, salt, rounds);
            let credential = scram::credential(*hash, &salted, salt, rounds);
            TokenCredential {
                hash: hash.code().into(),
                stored_key: credential.stored_key,
                server_key: credential.server_key,
            }
        };
        let token = DelegationToken {
            credentials: ScramHash::ALL.iter().map(credential).collect(),
            digest: digest_of(&hmac),
            id,
            ..Default::default()
        };
        (token, hmac)
    }
}
