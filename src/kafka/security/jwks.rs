//! Loads a token issuer's public keys (JWKS) from a file or a URL. While the issuer is unreachable,
//! the last fetched keys stay in use.

use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use ottla_base::ids::Timestamp;
use ottla_base::sync::Mutex;
use ottla_config::Oauth;
use ottla_config::reloaded::Reloaded;
use ottla_http_client::client;
use ottla_http_client::client::{Endpoint, HttpError, RoutingPolicy};
use tokio::time::Instant;

use crate::token::{Claims, KeySet, TokenError};

/// The key refresh interval, which bounds how long a key is still accepted after the issuer revokes
/// it.
const REFRESH_AFTER: Duration = Duration::from_secs(300);
/// The minimum interval between key fetches that are triggered by a token with an unknown key or by
/// a failed fetch.
const RETRY_AFTER: Duration = Duration::from_secs(5);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Validates OAuth tokens against the issuer's keys.
pub(super) struct Issuer {
    rules: Oauth,
    source: KeySource,
}

enum KeySource {
    File(Reloaded<KeySet>),
    Url(RemoteKeys),
}

struct RemoteKeys {
    endpoint: Endpoint,
    /// `None` until a fetch has succeeded.
    keys: Mutex<Option<Arc<KeySet>>>,
    /// When the last fetch finished and whether it succeeded. The lock is held during a fetch.
    last: tokio::sync::Mutex<Option<(Instant, bool)>>,
}

impl Issuer {
    /// Creates the validator if `oauth.jwks` is set. Performs blocking I/O.
    pub(super) fn open(oauth: &Oauth) -> Result<Option<Self>, String> {
        let Some(place) = &oauth.jwks else {
            return Ok(None);
        };
        let source = if place.starts_with("https://") || place.starts_with("http://") {
            let tls = crate::tls::client_config(oauth.ca.as_deref(), None)
                .map_err(|why| format!("oauth.ca: {why}"))?;
            let endpoint = Endpoint::open("oauth.jwks", place, tls, RoutingPolicy::Indirect)?;
            if endpoint.is_plain() {
                tracing::warn!(
                    "oauth.jwks is fetched without TLS: an attacker on the network path can \
                     authenticate as any user"
                );
            }
            KeySource::Url(RemoteKeys {
                endpoint,
                keys: Mutex::default(),
                last: Default::default(),
            })
        } else {
            let path = place
                .strip_prefix("file://")
                .or_else(|| place.strip_prefix("file:"))
                .unwrap_or(place);
            let keys = Reloaded::open("oauth.jwks", vec![path.into()], |files| {
                KeySet::parse(&files[0])
            })?;
            if keys.get().has_only_unusable() {
                return Err("oauth.jwks: the key set contains no public signing key".to_owned());
            }
            KeySource::File(keys)
        };
        Ok(Some(Self {
            rules: oauth.clone(),
            source,
        }))
    }

    pub(super) async fn check(&self, token: &str, now: Timestamp) -> Result<Claims, TokenError> {
        let remote = match &self.source {
            KeySource::File(keys) => return keys.get().check(token, &self.rules, now),
            KeySource::Url(remote) => remote,
        };
        let check = || {
            let keys = remote.keys().ok_or(TokenError::NoKeys)?;
            keys.check(token, &self.rules, now)
        };
        match check() {
            // After a key rotation, a token without `kid` fails with a wrong signature rather than
            // an unknown key.
            Err(TokenError::NoKeys | TokenError::UnknownKey | TokenError::WrongSignature) => {
                let is_current = remote.refresh(RETRY_AFTER).await;
                match check() {
                    // The issuer may have added the key since the last fetch.
                    Err(TokenError::UnknownKey | TokenError::WrongSignature) if !is_current => {
                        Err(TokenError::NoKeys)
                    }
                    checked => checked,
                }
            }
            checked => checked,
        }
    }

    /// Returns whether no token can be checked yet.
    pub(super) fn lacks_keys(&self) -> bool {
        matches!(&self.source, KeySource::Url(remote) if remote.keys().is_none())
    }

    /// Reloads the keys if they come from a file. Returns `false` if the file cannot be used.
    /// Performs blocking I/O.
    pub(super) fn reload(&self) -> bool {
        match &self.source {
            KeySource::File(keys) => keys.reload(),
            KeySource::Url(_) => true,
        }
    }

    /// Fetches the keys from the URL if a refresh is due. Returns whether the most recent fetch
    /// succeeded.
    pub(super) async fn refresh(&self) -> bool {
        match &self.source {
            KeySource::File(_) => true,
            KeySource::Url(remote) => remote.refresh(REFRESH_AFTER).await,
        }
    }
}

impl RemoteKeys {
    fn keys(&self) -> Option<Arc<KeySet>> {
        self.keys.lock().clone()
    }

    async fn refresh(&self, after: Duration) -> bool {
        let mut last = self.last.lock().await;
        let before = match *last {
            Some((at, is_good)) if at.elapsed() < if is_good { after } else { RETRY_AFTER } => {
                return is_good;
            }
            last => last.is_none_or(|(_, is_good)| is_good),
        };
        let fetched = self.fetch().await;
        *last = Some((Instant::now(), fetched.is_ok()));
        match fetched {
            Ok(keys) => *self.keys.lock() = Some(Arc::new(keys)),
            Err(error) if before && self.keys().is_none() => {
                tracing::warn!(host = self.endpoint.host(), %error, "failed to fetch oauth.jwks: clients with tokens are asked to try again until a fetch succeeds");
            }
            Err(error) if before => {
                tracing::warn!(host = self.endpoint.host(), %error, "failed to fetch oauth.jwks: the previous keys stay in use");
            }
            Err(_) => {}
        }
        last.is_some_and(|(_, is_good)| is_good)
    }

    async fn fetch(&self) -> Result<KeySet, HttpError> {
        Ok(KeySet::parse(
            &client::send(self.endpoint.request(Method::GET, FETCH_TIMEOUT)).await?,
        )?)
    }
}
