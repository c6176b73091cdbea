//! Creates, renews, expires and describes delegation tokens (KIP-48).
//!
//! These responses have no error message, so the cause of a refusal that the code does not explain
//! is logged.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_controller::handle::ChangeError;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::delegation_tokens::{DescribedDelegationToken, TokenPrincipal};
use ottla_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use ottla_protocol::value::Text;
use ottla_security::audit::Event;
use ottla_security::delegation::{TokenIssuer, digest_of};
use ottla_state::access::{Operation, ResourceType};
use ottla_state::clients::{ClientChange, DelegationToken};
use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_state::tenants::Selection;
use tokio::time::Instant;

use super::access::check_name;
use crate::call::Call;

const USER: &str = "User";
const TENANT_TOKENS_MAX: usize = 1_000;
/// Every broker keeps all tokens in memory.
const RENEWER_BYTES_MAX: usize = 2 << 10;
/// How many tokens are described before other tasks and metadata changes get their turn.
const TOKENS_PER_STEP: usize = 256;

/// Logs why a request is refused, and returns `code`.
fn refuse(call: &Call, code: ErrorCode, why: String) -> ErrorCode {
    if call
        .context
        .incompatible
        .is_due(call.peer.ip(), code.to_string(), Instant::now())
    {
        tracing::warn!(peer = %call.peer, why, "refused a delegation token request (logged once per hour per client)");
    }
    code
}

/// Checks that tokens are enabled, and that the client authenticated with something other than a
/// token, which could otherwise be extended forever.
fn issuer(call: &Call) -> Result<&TokenIssuer, ErrorCode> {
    let (session, context) = (&call.session, &call.context);
    let is_anonymous =
        session.principal.is_anonymous() && !session.listener.config.protocol.has_sasl();
    if is_anonymous || session.principal.token_id().is_some() {
        return Err(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
    }
    let disabled = || {
        refuse(
            call,
            ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED,
            "delegation_tokens.secret is not set".to_owned(),
        )
    };
    context.security.tokens.as_ref().ok_or_else(disabled)
}

/// Returns whether a client may renew, expire and describe a token without an ACL. A Kerberos
/// principal or a certificate may have the name of the configured admin, but not its permissions, so it
/// manages only tokens with which it could do nothing more.
fn manages(call: &Call, token: &DelegationToken) -> bool {
    let principal = &call.session.principal;
    call.is_super
        || match call.context.security.has_password_of(principal.user()) {
            true => token.owner == principal.user() && !token.is_of_admin,
            false => token.is_managed_by(principal.user()),
        }
}

/// Returns whether a user, named with its suffix, is in the client's tenant.
fn is_in_tenant(call: &Call, user: &str) -> bool {
    call.context.controller.read(|it| is_in(it, call, user))
}

fn is_in(metadata: &ClusterMetadata, call: &Call, user: &str) -> bool {
    match metadata.tenants().select(user) {
        Selection::Default => call.namespace().is_empty(),
        Selection::Tenant(tenant) => tenant.settings.namespace == call.namespace(),
        Selection::Deleted => false,
    }
}

/// Returns the resource by which the ACLs of the client's tenant name one of its users.
fn user_resource(call: &Call, user: &str) -> String {
    let local = user
        .rsplit_once('@')
        .filter(|_| !call.namespace().is_empty());
    format!("{USER}:{}", local.map_or(user, |it| it.0))
}

/// Returns `limit`, or `wanted` if it is positive and lower.
fn at_most(wanted: i64, limit: i64) -> i64 {
    if wanted > 0 { wanted.min(limit) } else { limit }
}

fn user_of(call: &Call, kind: &str, name: &str) -> Result<String, ErrorCode> {
    if kind != USER {
        return Err(ErrorCode::INVALID_PRINCIPAL_TYPE);
    }
    check_name(name).map_err(|why| refuse(call, ErrorCode::INVALID_REQUEST, why))?;
    if !is_in_tenant(call, name) {
        return Err(ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED);
    }
    Ok(name.to_owned())
}

async fn commit<T: Send>(
    call: &Call,
    decide: impl Fn(&ClusterMetadata) -> Result<(Vec<ClientChange>, T), ErrorCode> + Sync,
) -> Result<T, ErrorCode> {
    let controller = &call.context.controller;
    let changed = controller.change(|metadata| {
        let (changes, value) = decide(metadata)?;
        Ok((changes.into_iter().map(Record::Client).collect(), value))
    });
    changed.await.map_err(|error| match error {
        ChangeError::Refused(code) => code,
        ChangeError::Unavailable(_) => {
            call.audit_change("the outcome is not known: the controller has not answered");
            ErrorCode::REQUEST_TIMED_OUT
        }
    })
}

/// Waits until a client that reaches any broker finds the token as it now is.
async fn await_everywhere(call: &Call) -> Result<(), ErrorCode> {
    let applied = call.context.controller.await_everywhere().await;
    applied.map_err(|_| ErrorCode::REQUEST_TIMED_OUT)
}

fn code_of<T>(call: &Call, outcome: &Result<T, ErrorCode>) -> ErrorCode {
    let code = *outcome.as_ref().err().unwrap_or(&ErrorCode::NONE);
    call.context.metrics.error(call.header.api.key(), code.0);
    // These denials do not come from ACLs, whose checks write to the audit log themselves.
    let is_denied = matches!(
        code,
        ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH
            | ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
    );
    if let Some(audit) = call.context.security.audit.as_ref().filter(|_| is_denied) {
        audit.record(
            Event {
                detail: code.meaning(),
                ..call.event("access", false)
            },
            false,
        );
    }
    code
}

/// Handles one CreateDelegationToken request.
pub async fn create(
    call: &Call,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let requester = Text::from(call.session.principal.user());
    let (principal_type, principal_name) = match request.owner_principal_name.clone() {
        Some(name) if !name.is_empty() => (
            request.owner_principal_type.clone().unwrap_or_default(),
            name,
        ),
        _ => (USER.into(), requester.clone()),
    };
    let created = issue(call, &request, (&principal_type, &principal_name)).await;
    let error_code = code_of(call, &created);
    let (token, hmac) = created.unwrap_or_else(|_| {
        let none = DelegationToken {
            issued: -1,
            expires: -1,
            expires_at_latest: -1,
            ..Default::default()
        };
        (none, Vec::new())
    });
    CreateDelegationTokenResponse {
        error_code,
        principal_type,
        principal_name,
        token_requester_principal_type: USER.into(),
        token_requester_principal_name: requester,
        issue_timestamp_ms: token.issued,
        expiry_timestamp_ms: token.expires,
        max_timestamp_ms: token.expires_at_latest,
        token_id: token.id.into(),
        hmac: hmac.into(),
        ..Default::default()
    }
}

async fn issue(
    call: &Call,
    request: &CreateDelegationTokenRequest,
    (kind, name): (&str, &str),
) -> Result<(DelegationToken, Vec<u8>), ErrorCode> {
    let (issuer, context, principal) = (issuer(call)?, &call.context, &call.session.principal);
    let owner = user_of(call, kind, name)?;
    if owner != principal.user() {
        call.check(
            Operation::CreateTokens,
            ResourceType::User,
            &user_resource(call, &owner),
        )?;
    }
    let renewers = request
        .renewers
        .iter()
        .map(|it| user_of(call, &it.principal_type, &it.principal_name));
    let renewers = renewers.collect::<Result<Vec<_>, _>>()?;
    if renewers
        .iter()
        .map(|it| it.len() + size_of::<String>())
        .sum::<usize>()
        > RENEWER_BYTES_MAX
    {
        let why = format!("a token's renewers can take at most {RENEWER_BYTES_MAX} bytes");
        return Err(refuse(call, ErrorCode::POLICY_VIOLATION, why));
    }

    let security = Arc::clone(&context.security);
    let drawn =
        tokio::task::spawn_blocking(move || security.tokens.as_ref().map(TokenIssuer::draw)).await;
    let (drawn, hmac) = drawn
        .ok()
        .flatten()
        .ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
    let now = context.clock.now();
    let lifetime = at_most(request.max_lifetime_ms, issuer.lifetime_max_ms);
    let token = DelegationToken {
        is_of_admin: principal.is_super
            && owner == principal.user()
            && context.security.has_password_of(&owner),
        owner,
        requester: principal.user().to_owned(),
        renewers,
        issued: now.0,
        expires: now.0 + lifetime.min(issuer.renewal_max_ms),
        expires_at_latest: now.0 + lifetime,
        ..drawn
    };

    let capacity = commit(call, |metadata| {
        if !is_in(metadata, call, &token.owner) {
            return Err(ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED);
        }
        let tokens = &metadata.clients().tokens;
        let (expired, mut capacity) = tokens.check_capacity(&token.owner, now);
        if let Some(tenant) = &call.tenant {
            let suffix = format!("@{}", tenant.name());
            if tokens
                .iter()
                .filter(|it| it.owner.ends_with(&suffix) && !it.is_expired(now))
                .count()
                >= TENANT_TOKENS_MAX
            {
                capacity = Err(format!(
                    "a tenant can have {TENANT_TOKENS_MAX} tokens: expire the unused ones"
                ));
            }
        }
        let created = capacity
            .is_ok()
            .then(|| ClientChange::TokenSet(Box::new(token.clone())));
        Ok((
            expired
                .into_iter()
                .map(ClientChange::TokenRemoved)
                .chain(created)
                .collect(),
            capacity,
        ))
    });
    capacity
        .await?
        .map_err(|why| refuse(call, ErrorCode::POLICY_VIOLATION, why))?;
    call.audit_change(format_args!("created: {token:?}, until {}", token.expires));
    await_everywhere(call).await?;
    Ok((token, hmac))
}

/// Handles one RenewDelegationToken request.
pub async fn renew(
    call: &Call,
    request: RenewDelegationTokenRequest,
) -> RenewDelegationTokenResponse {
    let renewed = set_expiry(
        call,
        &request.hmac,
        Some(at_most(request.renew_period_ms, i64::MAX)),
    )
    .await;
    RenewDelegationTokenResponse {
        error_code: code_of(call, &renewed),
        expiry_timestamp_ms: renewed.unwrap_or(-1),
        ..Default::default()
    }
}

/// Handles one ExpireDelegationToken request.
pub async fn expire(
    call: &Call,
    request: ExpireDelegationTokenRequest,
) -> ExpireDelegationTokenResponse {
    let period = Some(request.expiry_time_period_ms).filter(|it| *it >= 0);
    let expired = set_expiry(call, &request.hmac, period).await;
    ExpireDelegationTokenResponse {
        error_code: code_of(call, &expired),
        expiry_timestamp_ms: expired.unwrap_or(-1),
        ..Default::default()
    }
}

/// Lets a token expire `period` from now, or deletes it. Returns the new expiry time. Unlike in
/// Kafka, ExpireDelegationToken cannot extend a token further than a renewal could.
async fn set_expiry(call: &Call, hmac: &[u8], period: Option<i64>) -> Result<i64, ErrorCode> {
    let (issuer, digest, now) = (issuer(call)?, digest_of(hmac), call.context.clock.now());
    let changed = commit(call, |metadata| {
        let token = metadata
            .clients()
            .tokens
            .by_digest(&digest)
            .filter(|it| is_in(metadata, call, &it.owner));
        let mut token = token.ok_or(ErrorCode::DELEGATION_TOKEN_NOT_FOUND)?.clone();
        if !manages(call, &token) {
            return Err(ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH);
        }
        let Some(period) = period else {
            token.expires = now.0;
            return Ok((vec![ClientChange::TokenRemoved(token.id.clone())], token));
        };
        if issuer.check(&token, now).is_err() {
            return Err(ErrorCode::DELEGATION_TOKEN_EXPIRED);
        }
        token.expires = token
            .expires_at_latest
            .min(now.0 + period.min(issuer.renewal_max_ms));
        Ok((vec![ClientChange::TokenSet(Box::new(token.clone()))], token))
    });
    let token = changed.await?;
    match period {
        Some(_) => call.audit_change(format_args!("set: {token:?} expires at {}", token.expires)),
        None => call.audit_change(format_args!("revoked: {token:?}")),
    }
    await_everywhere(call).await?;
    Ok(token.expires)
}

/// Handles one DescribeDelegationToken request.
pub async fn describe(
    call: &Call,
    request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    let tokens = match issuer(call) {
        Ok(issuer) => Ok(visible_tokens(call, issuer, request.owners.as_deref()).await),
        Err(code) => Err(code),
    };
    DescribeDelegationTokenResponse {
        error_code: code_of(call, &tokens),
        tokens: tokens.unwrap_or_default(),
        ..Default::default()
    }
}

/// Returns the unexpired tokens that one of `users` manages and that the client may see. Their
/// HMACs are passwords, so without ACLs a client still sees only its own tokens.
async fn visible_tokens(
    call: &Call,
    issuer: &TokenIssuer,
    users: Option<&[TokenPrincipal]>,
) -> Vec<DescribedDelegationToken> {
    let users: Option<BTreeSet<&str>> = users.map(|all| {
        let all = all.iter().filter(|it| it.principal_type == USER);
        all.map(|it| &*it.principal_name).collect()
    });
    let (controller, now) = (&call.context.controller, call.context.clock.now());
    let is_wanted = |token: &DelegationToken| {
        let mut managers = [&token.owner, &token.requester]
            .into_iter()
            .chain(&token.renewers);
        !token.is_expired(now)
            && users
                .as_ref()
                .is_none_or(|users| managers.any(|it| users.contains(&**it)))
    };
    let allows = |operation, kind, name: &str| {
        let client = call.client();
        controller.read(|it| {
            it.access_in(call.namespace())
                .acls
                .allows(client, operation, kind, name)
        })
    };
    let is_visible = |token: &DelegationToken| {
        manages(call, token)
            || allows(
                Operation::Describe,
                ResourceType::DelegationToken,
                &token.id,
            )
            || allows(
                Operation::DescribeTokens,
                ResourceType::User,
                &user_resource(call, &token.owner),
            )
    };

    let user = |name: String| TokenPrincipal {
        principal_type: USER.into(),
        principal_name: name.into(),
    };
    let describe = |token: DelegationToken| {
        Some(DescribedDelegationToken {
            hmac: issuer.hmac_of(&token)?.into(),
            principal_type: USER.into(),
            principal_name: token.owner.into(),
            token_requester_principal_type: USER.into(),
            token_requester_principal_name: token.requester.into(),
            issue_timestamp: token.issued,
            expiry_timestamp: token.expires,
            max_timestamp: token.expires_at_latest,
            token_id: token.id.into(),
            renewers: token.renewers.into_iter().map(user).collect(),
        })
    };

    let (mut described, mut last_id) = (Vec::new(), String::new());
    loop {
        let tokens: Vec<_> = controller.read(|it| {
            let rest = it.clients().tokens.after(&last_id);
            rest.take(TOKENS_PER_STEP).cloned().collect()
        });
        let Some(last) = tokens.last() else {
            return described;
        };
        last_id.clone_from(&last.id);
        described.extend(
            tokens
                .into_iter()
                .filter(|it| is_in_tenant(call, &it.owner))
                .filter(is_wanted)
                .filter(is_visible)
                .filter_map(describe),
        );
        tokio::task::yield_now().await;
    }
}
