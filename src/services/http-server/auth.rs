//! Verifies the `Authorization` header against the broker's users and its OAuth issuer.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use axum::http::{HeaderMap, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_base::sync::Mutex;
use ottla_config::Mechanism;
use ottla_security::Principal;
use ottla_security::audit::Event;
use ottla_security::sasl::{
    AuthenticationFailure, Exchange, ExchangeContext, ExchangeStep, Login, Rejection,
};
use ottla_server::Context;
use ottla_state::access::ScramHash;
use tokio::time::{Instant, sleep_until, timeout};

/// The value of `WWW-Authenticate` in a 401 response.
pub const CHALLENGE: &str = "Basic realm=\"ottla\", charset=\"UTF-8\"";
/// How long verified credentials are accepted without hashing the password again.
const CACHE_TTL: Duration = Duration::from_secs(10);
const CACHE_ENTRIES_MAX: usize = 10_000;
/// How long an attempt may be delayed by earlier failures.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time until a failure is reported, whatever its cause.
const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// The contents of an `Authorization` header.
#[derive(Clone)]
pub struct Authorization {
    /// The user name, or `None` for a bearer token.
    pub user: Option<String>,
    /// The password or token.
    pub secret: String,
    /// A hash that identifies these credentials.
    pub digest: [u8; 32],
    /// The namespace of the caller's tenant, once the credentials have been verified.
    pub namespace: String,
}

impl Authorization {
    /// Returns the request's credentials, if it has any.
    ///
    /// # Errors
    /// Returns a message for the client if the header is malformed.
    pub fn of(headers: &HeaderMap) -> Result<Option<Self>, &'static str> {
        let Some(value) = headers.get(header::AUTHORIZATION) else {
            return Ok(None);
        };
        let parse = || {
            let (scheme, rest) = value.to_str().ok()?.split_once(' ')?;
            if scheme.eq_ignore_ascii_case("Bearer") {
                return Some((None, rest.trim().to_owned()));
            }
            let decoded = STANDARD
                .decode(rest.trim())
                .ok()
                .filter(|_| scheme.eq_ignore_ascii_case("Basic"))?;
            let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
            Some((Some(user.to_owned()), password.to_owned()))
        };
        let (user, secret) =
            parse().ok_or("The Authorization header must be Basic or Bearer credentials.")?;
        let mut digest = [0; 32];
        digest.copy_from_slice(
            ring::digest::digest(&ring::digest::SHA256, value.as_bytes()).as_ref(),
        );
        Ok(Some(Self {
            user,
            secret,
            digest,
            namespace: String::new(),
        }))
    }
}

/// The reason why credentials were not accepted.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum AuthError {
    /// They are wrong. The reason is only logged.
    #[error("The broker rejected these credentials. The broker's log has the reason.")]
    Rejected,
    /// They could not be checked in time.
    #[error("Too many logins are waiting, or too many have failed for this user. Try again.")]
    Busy,
    /// The broker cannot check them now.
    #[error(
        "The broker cannot fetch the token issuer's keys, so it cannot check this token. Try again."
    )]
    Unchecked,
}

/// The client's address is part of the key. Otherwise a quick response would confirm a guessed
/// password in spite of the rate limit.
type Cache = BTreeMap<(IpAddr, [u8; 32]), Verified>;

struct Verified {
    principal: Principal,
    /// When a request verifies the credentials again. Others meanwhile go on using this entry.
    refresh_at: Instant,
    expires: Instant,
}

/// Authenticates the clients of one port.
pub struct Authenticator {
    listener: &'static str,
    protocol: &'static str,
    verified: Mutex<Cache>,
}

impl Authenticator {
    /// Creates an authenticator for the port that the audit log calls `listener`.
    #[must_use]
    pub fn new(listener: &'static str) -> Self {
        Self::for_protocol(listener, "HTTP")
    }

    /// Like [`Authenticator::new`], for a port with another protocol.
    #[must_use]
    pub fn for_protocol(listener: &'static str, protocol: &'static str) -> Self {
        Self {
            listener,
            protocol,
            verified: Mutex::default(),
        }
    }

    /// Returns the principal that the credentials belong to.
    ///
    /// # Errors
    /// Fails if the credentials are wrong or cannot be checked in time.
    pub async fn verify(
        &self,
        context: &Context,
        address: SocketAddr,
        credentials: &Authorization,
    ) -> Result<Principal, AuthError> {
        let (key, began) = ((address.ip(), credentials.digest), Instant::now());
        if let Some(known) = self
            .verified
            .lock()
            .get_mut(&key)
            .filter(|it| it.expires > began)
        {
            if known.refresh_at > began {
                return Ok(known.principal.clone());
            }
            known.refresh_at = known.expires;
        }

        let outcome = timeout(
            ATTEMPT_TIMEOUT,
            exchange(context, address.ip(), credentials),
        );
        let outcome = outcome.await.map_err(|_| AuthError::Busy)?;
        let is_unchecked = matches!(outcome, Err(Rejection::Temporary(_)));
        let outcome =
            outcome.map_err(|(Rejection::Final(failure) | Rejection::Temporary(failure))| failure);
        self.record(context, address, &outcome);
        if is_unchecked {
            return Err(AuthError::Unchecked);
        }
        let Ok(Login { principal, ends }) = outcome else {
            self.verified.lock().remove(&key);
            sleep_until(began + FAILURE_DELAY).await;
            return Err(AuthError::Rejected);
        };

        let left = ends.map(|ends| {
            ends.0
                .saturating_sub(context.clock.now().0)
                .try_into()
                .unwrap_or(0)
        });
        let ttl = left.map_or(CACHE_TTL, Duration::from_millis).min(CACHE_TTL);
        let mut verified = self.verified.lock();
        if verified.len() >= CACHE_ENTRIES_MAX {
            verified.clear();
        }
        verified.insert(
            key,
            Verified {
                principal: principal.clone(),
                refresh_at: began + ttl * 3 / 4,
                expires: began + ttl,
            },
        );
        Ok(principal)
    }

    fn record(
        &self,
        context: &Context,
        address: SocketAddr,
        outcome: &Result<Login, AuthenticationFailure>,
    ) {
        let security = &context.security;
        let (principal, detail) = match outcome {
            Ok(login) => {
                security.metrics.logins.inc();
                (login.principal.name().to_owned(), self.protocol.to_owned())
            }
            Err(failure) => {
                security.metrics.logins_failed.inc();
                let why = format!("{}: {}", self.protocol, failure.why);
                let user = failure.user.as_deref().unwrap_or_default();
                if context
                    .incompatible
                    .is_due(address.ip(), why.clone(), Instant::now())
                {
                    tracing::warn!(peer = %address, ?user, why, "authentication failed (logged once per hour per client)");
                }
                (
                    failure
                        .user
                        .iter()
                        .map(|user| format!("User:{user}"))
                        .collect(),
                    why,
                )
            }
        };
        if let Some(audit) = &security.audit {
            let event = Event {
                event: "login",
                allowed: outcome.is_ok(),
                principal: &principal,
                address: Some(address),
                listener: self.listener,
                detail: &detail,
                ..Event::default()
            };
            audit.record(event, false);
        }
    }
}

/// Checks the credentials as a SASL exchange does, under the same rate limit.
async fn exchange(
    context: &Context,
    address: IpAddr,
    credentials: &Authorization,
) -> Result<Login, Rejection> {
    let secret = &credentials.secret;
    let (mechanism, message) = match &credentials.user {
        Some(user) => (Mechanism::Plain, format!("\0{user}\0{secret}")),
        None => (
            Mechanism::OauthBearer,
            format!("n,,\x01auth=Bearer {secret}\x01\x01"),
        ),
    };
    let is_offered = |it: &Mechanism| (*it == Mechanism::OauthBearer) == credentials.user.is_none();
    if !context.security.mechanisms.iter().any(is_offered) {
        let why = "the mechanism is not offered (security.mechanisms)";
        return Err(AuthenticationFailure::new(why).into());
    }

    let stored = |user: &str, hash: ScramHash| context.credential(user, hash);
    let setting = ExchangeContext {
        security: &context.security,
        stored: &stored,
        address,
        now: context.clock.now(),
    };
    match Exchange::new(mechanism)
        .advance(setting, &|_| None, message.as_bytes())
        .await?
    {
        ExchangeStep::Done(_, login) => Ok(Login {
            principal: context
                .select_tenant(login.principal)
                .map_err(AuthenticationFailure::new)?,
            ..login
        }),
        ExchangeStep::Challenge(_, exchange) => Err(AuthenticationFailure::new(
            exchange
                .refusal()
                .map_or("the token is invalid", |it| &it.why),
        )
        .into()),
    }
}
