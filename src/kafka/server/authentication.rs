//! SASL on one connection: initial authentication, re-authentication (KIP-368) and session expiry.

use std::time::Duration;

use bytes::Bytes;
use ottla_config::Mechanism;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::decode_request;
use ottla_protocol::messages::{
    ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use ottla_protocol::value::Text;
use ottla_security::Principal;
use ottla_security::audit::Event;
use ottla_security::delegation::SecretVersion;
use ottla_security::sasl::{
    AuthenticationFailure, Exchange, ExchangeContext, ExchangeStep, Login, Rejection,
};
use ottla_state::access::ScramHash;
use tokio::time::{Instant, sleep_until, timeout};

use crate::call::Call;
use crate::context::Context;
use crate::reply::{ConnectionError, Reply};
use crate::tenants::TenantConnection;

/// The maximum time that a connection may stay unauthenticated.
pub(super) const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The time from a client's message to the authentication failure response. It is the same for
/// every cause of failure.
const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// The SASL authentication state of a connection.
#[derive(Default)]
pub(super) struct SaslState {
    /// The authenticated principal, or `None` before the first successful authentication.
    pub(super) principal: Option<Principal>,
    /// Boxed, because every connection's task holds this state.
    exchange: Option<Box<Exchange>>,
    /// The session expiry, by which the client must re-authenticate.
    ends: Option<Instant>,
    /// The secret with which the client's delegation token was last verified.
    verified_secret: Option<SecretVersion>,
    /// The connection's place in its tenant, until the session takes it.
    pub(super) tenant: Option<TenantConnection>,
}

impl SaslState {
    /// Returns whether a SASL exchange is in progress.
    pub(super) const fn is_in_progress(&self) -> bool {
        self.exchange.is_some()
    }

    /// Returns the mechanism of the exchange that is in progress.
    pub(super) fn mechanism(&self) -> Option<Mechanism> {
        self.exchange.as_deref().map(Exchange::mechanism)
    }

    /// Returns whether the client's delegation token has been revoked. In Kafka, its open
    /// connections keep working.
    pub(super) fn is_revoked(&mut self, context: &Context) -> bool {
        let Some(id) = self.principal.as_ref().and_then(Principal::token_id) else {
            return false;
        };
        let Some(issuer) = &context.security.tokens else {
            return true;
        };
        let (controller, now) = (&context.controller, context.clock.now());
        let secret = Some(issuer.secret_version());
        if secret == self.verified_secret {
            return controller.read(|it| {
                it.clients()
                    .tokens
                    .get(id)
                    .is_none_or(|token| token.is_expired(now))
            });
        }

        let token = controller.read(|it| it.clients().tokens.get(id).cloned());
        let is_valid = token.is_some_and(|token| issuer.check(&token, now).is_ok());
        self.verified_secret = secret.filter(|_| is_valid);
        !is_valid
    }

    /// Returns whether an authenticated client's request must go to [`SaslState::handle`], because
    /// the client is re-authenticating or its session has expired.
    pub(super) fn intercepts(&self, api: ApiKey) -> bool {
        self.is_in_progress()
            || self
                .ends
                .is_some_and(|ends| api == ApiKey::SaslHandshake || ends <= Instant::now())
    }

    /// Handles a request from a client that must authenticate before it can use other APIs.
    pub(super) async fn handle(
        &mut self,
        call: &Call,
        body: Bytes,
    ) -> Result<Reply, ConnectionError> {
        let (api, error_code) = (call.header.api, ErrorCode::ILLEGAL_SASL_STATE);
        Ok(match (api, self.is_in_progress()) {
            (ApiKey::SaslHandshake, false) => {
                self.handshake(call, &decode_request(body, call.version())?)
            }
            (ApiKey::SaslAuthenticate, true) => {
                let request: SaslAuthenticateRequest = decode_request(body, call.version())?;
                let response = self.step(call, &request.auth_bytes).await?;
                if response.error_code.is_error() {
                    call.reply(&response).last()
                } else {
                    call.reply(&response)
                }
            }
            (ApiKey::SaslHandshake, true) => call
                .reply(&SaslHandshakeResponse {
                    error_code,
                    ..Default::default()
                })
                .last(),
            (ApiKey::ApiVersions, true) => call
                .reply(&ApiVersionsResponse {
                    error_code,
                    ..Default::default()
                })
                .last(),
            (_, true) => {
                return Err(ConnectionError::Refused(format!(
                    "received {api} during a SASL exchange"
                )));
            }
            (_, false) if self.principal.is_some() => return Err(ConnectionError::SessionOver),
            (_, false) => {
                let protocol = call.session.listener.config.protocol.name();
                let why = format!(
                    "received {api} before authentication: the client needs \
                     security.protocol={protocol} and credentials"
                );
                return Err(ConnectionError::Refused(why));
            }
        })
    }

    fn handshake(&mut self, call: &Call, request: &SaslHandshakeRequest) -> Reply {
        let offered = &call.context.security.mechanisms;
        let mechanisms = offered
            .iter()
            .map(|mechanism| Text::from_static(mechanism.name()))
            .collect();
        let Some(chosen) = offered
            .iter()
            .find(|mechanism| request.mechanism == mechanism.name())
        else {
            record_failure(
                call,
                &AuthenticationFailure::new("the mechanism is not offered (security.mechanisms)"),
                "SASL",
            );
            let error_code = ErrorCode::UNSUPPORTED_SASL_MECHANISM;
            return call
                .reply(&SaslHandshakeResponse {
                    error_code,
                    mechanisms,
                })
                .last();
        };
        self.exchange = Some(Box::new(Exchange::new(*chosen)));
        call.reply(&SaslHandshakeResponse {
            error_code: ErrorCode::NONE,
            mechanisms,
        })
    }

    /// Processes the client's next message in the SASL exchange that [is in
    /// progress](Self::is_in_progress). If the response has an error, the caller closes the
    /// connection. A temporary failure gets no response, because clients do not retry after one.
    pub(super) async fn step(
        &mut self,
        call: &Call,
        message: &[u8],
    ) -> Result<SaslAuthenticateResponse, ConnectionError> {
        let (exchange, began) = (
            self.exchange
                .take()
                .expect("a SASL exchange is in progress"),
            Instant::now(),
        );
        let (context, mechanism) = (&call.context, exchange.mechanism().name());
        let stored = |user: &str, hash: ScramHash| context.credential(user, hash);
        let setting = ExchangeContext {
            security: &context.security,
            stored: &stored,
            address: call.peer.ip(),
            now: context.clock.now(),
        };
        let is_noted = exchange.refusal().is_some();
        let tokens = |id: &str| {
            context
                .controller
                .read(|it| it.clients().tokens.get(id).cloned())
        };
        let step = timeout(
            AUTHENTICATION_TIMEOUT / 2,
            exchange.advance(setting, &tokens, message),
        )
        .await;

        let said = |message: Vec<u8>| SaslAuthenticateResponse {
            auth_bytes: message.into(),
            error_message: Some("".into()),
            ..Default::default()
        };
        let failure = match step.unwrap_or_else(|_| {
            Err(
                AuthenticationFailure::new("too many failed attempts from the client's address")
                    .into(),
            )
        }) {
            Ok(ExchangeStep::Challenge(challenge, exchange)) => {
                if let Some(failure) = exchange.refusal() {
                    record_failure(call, failure, mechanism);
                }
                self.exchange = Some(Box::new(exchange));
                return Ok(said(challenge));
            }
            Ok(ExchangeStep::Done(proof, login)) => {
                match self.begin_session(call, login, mechanism) {
                    Ok(session_lifetime_ms) => {
                        return Ok(SaslAuthenticateResponse {
                            session_lifetime_ms,
                            ..said(proof)
                        });
                    }
                    Err(failure) => failure,
                }
            }
            Err(Rejection::Final(failure)) => failure,
            Err(Rejection::Temporary(failure)) => {
                record_failure(call, &failure, mechanism);
                return Err(ConnectionError::Refused(failure.why));
            }
        };

        if !is_noted {
            record_failure(call, &failure, mechanism);
        }
        // Expire the previous session now, so that pipelined requests are not served under it.
        self.ends = Some(began);
        sleep_until(began + FAILURE_DELAY).await;

        let during = if self.principal.is_some() {
            "re-authentication"
        } else {
            "authentication"
        };
        let generic = || {
            format!(
                "Authentication failed during {during} due to invalid credentials with SASL \
                 mechanism {mechanism}"
            )
        };
        let error_message = Some(failure.told.unwrap_or_else(generic).into());
        Ok(SaslAuthenticateResponse {
            error_code: ErrorCode::SASL_AUTHENTICATION_FAILED,
            error_message,
            ..Default::default()
        })
    }

    /// Starts the authenticated session. Returns its lifetime in milliseconds, or 0 if it lasts as
    /// long as the connection.
    fn begin_session(
        &mut self,
        call: &Call,
        login: Login,
        mechanism: &str,
    ) -> Result<i64, AuthenticationFailure> {
        let user = login.principal.user().to_owned();
        let refusal = |why: &str| AuthenticationFailure {
            user: Some(user.clone()),
            ..AuthenticationFailure::new(why)
                .with_client_message(&format!("Authentication failed: {why}"))
        };
        let security = &call.context.security;
        let principal = call
            .context
            .select_tenant(login.principal)
            .map_err(refusal)?;
        if self.principal.is_none() {
            self.tenant = call
                .context
                .connect_tenant(&principal)
                .map_err(|why| refusal(&why))?;
        }
        if let Some(before) = self
            .principal
            .as_ref()
            .filter(|before| !before.has_rights_of(&principal))
        {
            let (old, new) = (before.user(), principal.user());
            let told = format!(
                "Cannot change principals during re-authentication from User.{old}: User.{new}"
            );
            return Err(AuthenticationFailure {
                user: Some(new.to_owned()),
                ..AuthenticationFailure::new("the client re-authenticated as another user")
                    .with_client_message(&told)
            });
        }

        let left = login.ends.map(|ends| {
            ends.0
                .saturating_sub(call.context.clock.now().0)
                .max(1)
                .unsigned_abs()
        });
        let lifetime = left
            .map(Duration::from_millis)
            .into_iter()
            .chain(security.session_max)
            .min();
        self.ends = lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime));
        security.metrics.logins.inc();
        if let Some(audit) = &security.audit {
            let token = principal
                .token_id()
                .map(|id| format!("{mechanism}: delegation token {id}"));
            audit.record(
                Event {
                    principal: principal.name(),
                    detail: token.as_deref().unwrap_or(mechanism),
                    ..call.event("login", true)
                },
                false,
            );
        }
        self.principal = Some(principal);

        // SaslAuthenticate v0 has no session lifetime field.
        let told = lifetime.filter(|_| call.version() > 0);
        Ok(told.map_or(0, |lifetime| {
            i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX)
        }))
    }
}

fn record_failure(call: &Call, failure: &AuthenticationFailure, mechanism: &str) {
    let (context, detail) = (&call.context, format!("{mechanism}: {}", failure.why));
    context.security.metrics.logins_failed.inc();
    if let Some(audit) = &context.security.audit {
        let principal = failure
            .user
            .as_ref()
            .map(|user| format!("User:{user}"))
            .unwrap_or_default();
        audit.record(
            Event {
                principal: &principal,
                detail: &detail,
                ..call.event("login", false)
            },
            false,
        );
    }
    // Later words may quote the client, which could then fill the limiter.
    let cause = detail.split(' ').take(6).collect::<String>();
    if context
        .incompatible
        .is_due(call.peer.ip(), cause, Instant::now())
    {
        let user = failure.user.as_deref().unwrap_or_default();
        tracing::warn!(peer = %call.peer, ?user, why = detail, "authentication failed (logged once per hour per client)");
    }
}
