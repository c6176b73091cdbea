//! The server side of a SASL exchange: processes client messages, and produces challenges and
//! finally the client's principal.

use std::net::IpAddr;

use ottla_base::ids::Timestamp;
use ottla_config::Mechanism;
use ottla_state::access::{NAME_BYTES_MAX, ScramHash};

use crate::passwords::CredentialLookup;
use crate::principal::Principal;
use crate::scram;
use crate::scram::{ChallengeState, ClientFirst};
use crate::state::Security;

/// The maximum size of a PLAIN or SCRAM message.
const MESSAGE_BYTES_MAX: usize = 8 << 10;
/// The error sent to a client whose token is rejected (RFC 7628). The reason is only logged.
const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;
const AUTHORIZATION_ID_MISMATCH: &str =
    "Authentication failed: Client requested an authorization id that is different from username";

/// A SASL exchange in progress.
pub struct Exchange {
    mechanism: Mechanism,
    state: State,
}

enum State {
    First,
    Proof(String, ChallengeState),
    /// The broker has sent the invalid-token error and is waiting for the client's acknowledgment.
    Refused(AuthenticationFailure),
}

/// The broker state and client details that a SASL exchange needs.
#[derive(Clone, Copy)]
pub struct ExchangeContext<'a> {
    /// The broker's secrets and keys.
    pub security: &'a Security,
    /// Looks up a user's credential in the controller state.
    pub stored: CredentialLookup<'a>,
    /// The client's address.
    pub address: IpAddr,
    /// The current wall-clock time.
    pub now: Timestamp,
}

/// The result of processing one client message.
pub enum ExchangeStep {
    /// A challenge to send to the client, and the exchange that expects the client's response.
    Challenge(String, Exchange),
    /// Authentication succeeded. Holds the final message to send to the client, and the resulting
    /// login.
    Done(String, Login),
}

/// The result of a successful authentication.
#[derive(Debug)]
pub struct Login {
    /// The authenticated principal.
    pub principal: Principal,
    /// The expiry time of the client's token, or `None` if the client used a password.
    pub ends: Option<Timestamp>,
}

/// The reason for an authentication failure.
#[derive(Debug)]
pub struct AuthenticationFailure {
    /// The error message for the client, or `None` for the generic "invalid credentials" message.
    pub told: Option<String>,
    /// The user name that the client claimed.
    pub user: Option<String>,
    /// The detailed reason, for the broker log and the audit log.
    pub why: String,
}

impl AuthenticationFailure {
    /// Creates a failure for which the client gets only the generic error message.
    #[must_use]
    pub fn new(why: &str) -> Self {
        Self {
            told: None,
            user: None,
            why: why.to_owned(),
        }
    }

    /// Sets the error message that is sent to the client.
    #[must_use]
    pub fn with_client_message(self, told: &str) -> Self {
        Self {
            told: Some(told.to_owned()),
            ..self
        }
    }

    fn of(user: &str, why: &str) -> Self {
        Self {
            user: Some(user[..user.floor_char_boundary(NAME_BYTES_MAX)].to_owned()),
            ..Self::new(why)
        }
    }
}

impl Exchange {
    /// Starts an exchange with the given mechanism.
    #[must_use]
    pub const fn new(mechanism: Mechanism) -> Self {
        Self {
            mechanism,
            state: State::First,
        }
    }

    /// Returns the exchange's SASL mechanism.
    #[must_use]
    pub const fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Returns the reason why the client's token was rejected, if it was. The client should
    /// acknowledge the error, but may disconnect instead.
    #[must_use]
    pub const fn refusal(&self) -> Option<&AuthenticationFailure> {
        if let State::Refused(failure) = &self.state {
            Some(failure)
        } else {
            None
        }
    }

    /// Processes the client's next message.
    ///
    /// # Errors
    /// Fails if authentication fails, which ends the exchange.
    pub async fn step(
        self,
        setting: ExchangeContext<'_>,
        message: &[u8],
    ) -> Result<ExchangeStep, AuthenticationFailure> {
        let Self { mechanism, state } = self;
        if let State::Refused(failure) = state {
            return Err(failure);
        }

        let is_short = mechanism == Mechanism::OauthBearer || message.len() <= MESSAGE_BYTES_MAX;
        let message = std::str::from_utf8(message).ok().filter(|_| is_short);
        let message = message
            .ok_or_else(|| AuthenticationFailure::new("a message is too long, or not UTF-8"))?;

        let next =
            |(challenge, state)| ExchangeStep::Challenge(challenge, Self { mechanism, state });
        match (state, mechanism) {
            (State::Proof(user, challenged), _) => {
                scram_proof(setting, &user, &challenged, message).await
            }
            (_, Mechanism::Plain) => plain(setting, message).await,
            (_, Mechanism::ScramSha256) => {
                scram_first(setting, ScramHash::Sha256, message).map(next)
            }
            (_, Mechanism::ScramSha512) => {
                scram_first(setting, ScramHash::Sha512, message).map(next)
            }
            (_, Mechanism::OauthBearer) => {
                let (acts_as, token) = parse_bearer_message(message)
                    .ok_or_else(|| AuthenticationFailure::new("a malformed OAUTHBEARER message"))?;
                Ok(match check_token(setting, acts_as, token).await {
                    Ok(login) => ExchangeStep::Done(String::new(), login),
                    Err(failure) => next((
                        INVALID_TOKEN.to_owned(),
                        State::Refused(failure.with_client_message(INVALID_TOKEN)),
                    )),
                })
            }
        }
    }
}

fn password_login(setting: ExchangeContext<'_>, user: &str) -> Login {
    let mut principal = setting.security.principal(user);
    principal.is_super |= setting.security.passwords.is_configured(user);
    Login {
        principal,
        ends: None,
    }
}

/// Authenticates a SASL/PLAIN message (RFC 4616). The error messages match Kafka's, because clients
/// display them.
async fn plain(
    setting: ExchangeContext<'_>,
    message: &str,
) -> Result<ExchangeStep, AuthenticationFailure> {
    let malformed = |told: &str| {
        Err(AuthenticationFailure::new("a malformed PLAIN message").with_client_message(told))
    };
    let (acts_as, user, password) = match message.splitn(4, '\0').collect::<Vec<_>>()[..] {
        [_, "", _] => return malformed("Authentication failed: username not specified"),
        [_, _, ""] => return malformed("Authentication failed: password not specified"),
        [acts_as, user, password] => (acts_as, user, password),
        ref parts => {
            return malformed(&format!(
                "Invalid SASL/PLAIN response: expected 3 tokens, got {}",
                parts.len()
            ));
        }
    };

    let passwords = &setting.security.passwords;
    let known = ScramHash::ALL
        .iter()
        .filter_map(|hash| Some((*hash, passwords.credential(setting.stored, user, *hash)?)));
    let known: Vec<_> = known.collect();
    let invalid = |why| {
        Err(AuthenticationFailure::of(user, why)
            .with_client_message("Authentication failed: Invalid username or password"))
    };
    if known.is_empty() {
        return invalid("there is no such user");
    }
    if !passwords
        .check(setting.address, user, known, password)
        .await
    {
        return invalid("the password is wrong");
    }
    if !acts_as.is_empty() && acts_as != user {
        return Err(
            AuthenticationFailure::of(user, "the authorization id names another user")
                .with_client_message(AUTHORIZATION_ID_MISMATCH),
        );
    }
    Ok(ExchangeStep::Done(
        String::new(),
        password_login(setting, user),
    ))
}

fn scram_first(
    setting: ExchangeContext<'_>,
    hash: ScramHash,
    message: &str,
) -> Result<(String, State), AuthenticationFailure> {
    let first = ClientFirst::parse(message)
        .ok_or_else(|| AuthenticationFailure::new("a malformed first SCRAM message"))?;
    let known = setting
        .security
        .passwords
        .credential(setting.stored, &first.user, hash);
    let known = known.ok_or_else(|| {
        AuthenticationFailure::of(&first.user, "there is no such user with this mechanism")
    })?;
    if first
        .acts_as
        .as_ref()
        .is_some_and(|name| *name != first.user)
    {
        return Err(AuthenticationFailure::of(
            &first.user,
            "the authorization id names another user",
        )
        .with_client_message(AUTHORIZATION_ID_MISMATCH));
    }
    let (challenge, challenged) = first.challenge(hash, &known, &scram::nonce());
    Ok((challenge, State::Proof(first.user, challenged)))
}

async fn scram_proof(
    setting: ExchangeContext<'_>,
    user: &str,
    challenged: &ChallengeState,
    message: &str,
) -> Result<ExchangeStep, AuthenticationFailure> {
    let passwords = &setting.security.passwords;
    // Look up the credential again, because the user may have been deleted since the challenge was
    // sent.
    let verify = || {
        challenged.verify(
            &passwords.credential(setting.stored, user, challenged.hash)?,
            message,
        )
    };
    match passwords.verify_proof(setting.address, user, verify).await {
        Some(own_proof) => Ok(ExchangeStep::Done(own_proof, password_login(setting, user))),
        None => Err(AuthenticationFailure::of(
            user,
            "the password is wrong, or the proof is not for this exchange",
        )),
    }
}

/// Parses an OAUTHBEARER message into its optional authorization id and its token (RFC 7628,
/// section 3.1).
fn parse_bearer_message(message: &str) -> Option<(Option<String>, &str)> {
    let (acts_as, pairs) = scram::split_header(message)?;
    let mut pairs = pairs
        .strip_prefix('\x01')?
        .strip_suffix("\x01\x01")?
        .split('\x01');
    let (scheme, token) = pairs
        .find_map(|pair| pair.strip_prefix("auth="))?
        .split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("Bearer")
        .then_some((acts_as, token.trim_start()))
}

async fn check_token(
    setting: ExchangeContext<'_>,
    acts_as: Option<String>,
    token: &str,
) -> Result<Login, AuthenticationFailure> {
    let issuer = setting
        .security
        .issuer
        .as_ref()
        .ok_or_else(|| AuthenticationFailure::new("oauth.jwks is not set"))?;
    let claims = issuer
        .check(token, setting.now)
        .await
        .map_err(|why| AuthenticationFailure::new(&why.to_string()))?;
    if acts_as.is_some_and(|name| name != claims.user) {
        return Err(AuthenticationFailure::of(
            &claims.user,
            "the authorization id names another user",
        ));
    }
    Ok(Login {
        principal: setting.security.principal(&claims.user),
        ends: Some(claims.ends),
    })
}
