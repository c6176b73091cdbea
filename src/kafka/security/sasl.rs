//! The server side of a SASL exchange: processes client messages, and produces challenges and
//! finally the client's principal.

use std::net::IpAddr;

use ottla_base::ids::Timestamp;
use ottla_config::Mechanism;
use ottla_state::access::{Credential, NAME_BYTES_MAX, ScramHash};
use ottla_state::clients::DelegationToken;

use crate::passwords::CredentialLookup;
use crate::principal::Principal;
use crate::scram::{ChallengeState, ClientFirst};
use crate::state::Security;
use crate::token::TokenError;
use crate::{kerberos, scram};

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
    Proof(Account, ChallengeState),
    Kerberos(kerberos::Exchange),
    /// The broker has sent the invalid-token error and is waiting for the client's acknowledgment.
    Refused(AuthenticationFailure),
}

/// The name with which a SCRAM client authenticates.
enum Account {
    User(String),
    Token(String),
}

/// A function that looks up a delegation token by its id in the controller state.
pub type TokenLookup<'a> = &'a (dyn Fn(&str) -> Option<DelegationToken> + Sync);

/// The reason why an exchange has ended without a login.
#[derive(Debug)]
pub enum Rejection {
    /// The client should get an error, which clients treat as fatal.
    Final(AuthenticationFailure),
    /// The connection should be closed without an error, so that the client tries again.
    Temporary(AuthenticationFailure),
}

impl From<AuthenticationFailure> for Rejection {
    fn from(failure: AuthenticationFailure) -> Self {
        Self::Final(failure)
    }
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
pub enum ExchangeStep<M = String> {
    /// A challenge to send to the client, and the exchange that expects the client's response.
    Challenge(M, Exchange),
    /// Authentication succeeded. Holds the final message to send to the client, and the resulting
    /// login.
    Done(M, Login),
}

impl<M> ExchangeStep<M> {
    pub(crate) fn map<N>(self, convert: impl FnOnce(M) -> N) -> ExchangeStep<N> {
        match self {
            Self::Challenge(message, exchange) => {
                ExchangeStep::Challenge(convert(message), exchange)
            }
            Self::Done(message, login) => ExchangeStep::Done(convert(message), login),
        }
    }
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
    pub async fn advance(
        self,
        setting: ExchangeContext<'_>,
        tokens: TokenLookup<'_>,
        message: &[u8],
    ) -> Result<ExchangeStep<Vec<u8>>, Rejection> {
        match self.mechanism {
            Mechanism::Gssapi => gssapi(setting, self.state, message),
            _ => Ok(self
                .advance_text(setting, tokens, message)
                .await?
                .map(String::into_bytes)),
        }
    }

    async fn advance_text(
        self,
        setting: ExchangeContext<'_>,
        tokens: TokenLookup<'_>,
        message: &[u8],
    ) -> Result<ExchangeStep, Rejection> {
        let Self { mechanism, state } = self;
        if let State::Refused(failure) = state {
            return Err(failure.into());
        }

        let is_short = mechanism == Mechanism::OauthBearer || message.len() <= MESSAGE_BYTES_MAX;
        let message = std::str::from_utf8(message).ok().filter(|_| is_short);
        let message = message
            .ok_or_else(|| AuthenticationFailure::new("a message is too long, or not UTF-8"))?;

        let next =
            |(challenge, state)| ExchangeStep::Challenge(challenge, Self { mechanism, state });
        match (state, mechanism) {
            (State::Proof(account, challenged), _) => {
                Ok(scram_proof(setting, tokens, &account, &challenged, message).await?)
            }
            (_, Mechanism::Gssapi) => unreachable!("its messages are not text"),
            (_, Mechanism::Plain) => Ok(plain(setting, message).await?),
            (_, Mechanism::ScramSha256) => Ok(next(scram_first(
                setting,
                tokens,
                ScramHash::Sha256,
                message,
            )?)),
            (_, Mechanism::ScramSha512) => Ok(next(scram_first(
                setting,
                tokens,
                ScramHash::Sha512,
                message,
            )?)),
            (_, Mechanism::OauthBearer) => {
                let (acts_as, token) = parse_bearer_message(message)
                    .ok_or_else(|| AuthenticationFailure::new("a malformed OAUTHBEARER message"))?;
                Ok(match check_token(setting, acts_as, token).await {
                    Ok(login) => ExchangeStep::Done(String::new(), login),
                    Err(Rejection::Temporary(failure)) => {
                        return Err(Rejection::Temporary(failure));
                    }
                    Err(Rejection::Final(failure)) => next((
                        INVALID_TOKEN.to_owned(),
                        State::Refused(failure.with_client_message(INVALID_TOKEN)),
                    )),
                })
            }
        }
    }
}

fn gssapi(
    setting: ExchangeContext<'_>,
    state: State,
    message: &[u8],
) -> Result<ExchangeStep<Vec<u8>>, Rejection> {
    let acceptor = setting.security.kerberos.as_ref();
    let acceptor =
        acceptor.ok_or_else(|| AuthenticationFailure::new("kerberos.keytab is not set"))?;
    let (user, step) = match state {
        State::Kerberos(exchange) => (Some(exchange.user().to_owned()), exchange.step(message)),
        _ => (
            None,
            kerberos::Exchange::start(acceptor, message, setting.now),
        ),
    };
    let failure = |why: &str| AuthenticationFailure {
        user,
        ..AuthenticationFailure::new(why)
    };
    match step {
        Ok(kerberos::Step::Challenge(challenge, exchange)) => {
            let (mechanism, state) = (Mechanism::Gssapi, State::Kerberos(exchange));
            Ok(ExchangeStep::Challenge(
                challenge,
                Exchange { mechanism, state },
            ))
        }
        Ok(kerberos::Step::Done(user)) => {
            let principal = setting.security.principal(&user);
            Ok(ExchangeStep::Done(
                Vec::new(),
                Login {
                    principal,
                    ends: None,
                },
            ))
        }
        Err(kerberos::Refusal::Temporary(why)) => Err(Rejection::Temporary(failure(why))),
        Err(kerberos::Refusal::Invalid(why)) => {
            let told = format!("Kerberos authentication failed: {why}");
            Err(failure(&why).with_client_message(&told).into())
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

impl Account {
    fn name(&self) -> &str {
        let (Self::User(name) | Self::Token(name)) = self;
        name
    }

    fn credential(
        &self,
        setting: ExchangeContext<'_>,
        tokens: TokenLookup<'_>,
        hash: ScramHash,
    ) -> Option<Credential> {
        match self {
            Self::User(user) => setting
                .security
                .passwords
                .credential(setting.stored, user, hash),
            Self::Token(id) => tokens(id)?.credential(hash),
        }
    }
}

fn scram_first(
    setting: ExchangeContext<'_>,
    tokens: TokenLookup<'_>,
    hash: ScramHash,
    message: &str,
) -> Result<(String, State), AuthenticationFailure> {
    let first = ClientFirst::parse(message)
        .ok_or_else(|| AuthenticationFailure::new("a malformed first SCRAM message"))?;
    let (account, unknown) = match first.is_token {
        true => (
            Account::Token(first.user.clone()),
            "there is no such delegation token",
        ),
        false => (
            Account::User(first.user.clone()),
            "there is no such user with this mechanism",
        ),
    };
    let known = account.credential(setting, tokens, hash);
    let known = known.ok_or_else(|| AuthenticationFailure::of(&first.user, unknown))?;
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
    Ok((challenge, State::Proof(account, challenged)))
}

async fn scram_proof(
    setting: ExchangeContext<'_>,
    tokens: TokenLookup<'_>,
    account: &Account,
    challenged: &ChallengeState,
    message: &str,
) -> Result<ExchangeStep, AuthenticationFailure> {
    let (passwords, name) = (&setting.security.passwords, account.name());
    // Look up the credential again, because the user may have been deleted since the challenge was
    // sent.
    let verify = || {
        challenged.verify(
            &account.credential(setting, tokens, challenged.hash)?,
            message,
        )
    };
    let Some(own_proof) = passwords.verify_proof(setting.address, name, verify).await else {
        return Err(AuthenticationFailure::of(
            name,
            "the password is wrong, or the proof is not for this exchange",
        ));
    };
    let login = match account {
        Account::User(user) => password_login(setting, user),
        // The client has proved that it holds the token, so it may learn what is wrong with it.
        Account::Token(id) => token_login(setting, tokens(id)).map_err(|why| {
            AuthenticationFailure::of(id, why)
                .with_client_message(&format!("Authentication failed: {why}"))
        })?,
    };
    Ok(ExchangeStep::Done(own_proof, login))
}

fn token_login(
    setting: ExchangeContext<'_>,
    token: Option<DelegationToken>,
) -> Result<Login, &'static str> {
    let security = setting.security;
    let issuer = security.tokens.as_ref();
    let issuer = issuer.ok_or("this broker has no delegation_tokens.secret")?;
    let token = token.ok_or("the delegation token was deleted")?;
    issuer.check(&token, setting.now)?;

    let mut principal = security.principal(&token.owner);
    // A Kerberos principal or a certificate may have the name of the configured admin too.
    principal.is_super |= token.is_of_admin && security.has_password_of(&token.owner);
    principal.token_id = Some(token.id);
    Ok(Login {
        principal,
        ends: Some(Timestamp(token.expires)),
    })
}

/// Parses an OAUTHBEARER message into its optional authorization id and its token (RFC 7628,
/// section 3.1).
pub(super) fn parse_bearer_message(message: &str) -> Option<(Option<String>, &str)> {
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
) -> Result<Login, Rejection> {
    let issuer = setting
        .security
        .issuer
        .as_ref()
        .ok_or_else(|| AuthenticationFailure::new("oauth.jwks is not set"))?;
    let claims = issuer.check(token, setting.now).await.map_err(|why| {
        let failure = AuthenticationFailure::new(&why.to_string());
        match why {
            TokenError::NoKeys => Rejection::Temporary(failure),
            _ => Rejection::Final(failure),
        }
    })?;
    if acts_as.is_some_and(|name| name != claims.user) {
        let why = "the authorization id names another user";
        return Err(AuthenticationFailure::of(&claims.user, why).into());
    }
    Ok(Login {
        principal: setting.security.principal(&claims.user),
        ends: Some(claims.ends),
    })
}
