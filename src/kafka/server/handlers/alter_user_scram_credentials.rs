//! AlterUserScramCredentials: sets and removes passwords (KIP-554). Removing a user does not end
//! that user's existing sessions.

use std::collections::BTreeMap;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsResult, ScramCredentialUpsertion,
};
use ottla_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use ottla_protocol::value::Text;
use ottla_security::scram;
use ottla_state::access::{Access, AccessChange, Credential, NAME_BYTES_MAX, Operation, ScramHash};

use super::access::{self, check_name, too_many};
use super::alter::{self, ApiError, Outcome, denied};
use crate::call::Call;

/// The requested change to a user's credential. `None` deletes the credential.
pub(super) type CredentialAlteration = Result<(ScramHash, Option<Credential>), ApiError>;

/// Handles one AlterUserScramCredentials request.
pub async fn handle(
    call: &Call,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let allowed = call.check_cluster(Operation::Alter).map_err(denied);
    let deletions = request.deletions.iter().map(|it| {
        (
            &it.name,
            hash(&it.name, it.mechanism).map(|hash| (hash, None)),
        )
    });
    let upsertions = request.upsertions.iter().map(|it| {
        (
            &it.name,
            allowed
                .clone()
                .and_then(|()| access::check_user(call, &it.name).map_err(unacceptable))
                .and_then(|()| {
                    upsertion(
                        it,
                        call.namespace().is_empty()
                            && call.context.security.has_password_of(&it.name),
                    )
                }),
        )
    });
    let mut wanted: BTreeMap<&Text, CredentialAlteration> = BTreeMap::new();
    for (user, one) in deletions.chain(upsertions) {
        let twice = (
            ErrorCode::DUPLICATE_RESOURCE,
            "A user credential cannot be altered twice in the same request",
        );
        let one = wanted
            .remove(user)
            .map_or(one, |first| first.and(Err((twice.0, twice.1.to_owned()))));
        wanted.insert(user, one);
    }

    let outcomes = match allowed {
        Ok(()) => {
            access::commit_access_changes(call, |access| Ok(decide(call, access, &wanted))).await
        }
        Err(why) => Err(why),
    };
    let outcomes = outcomes.unwrap_or_else(|why| vec![Err(why); wanted.len()]);
    let results = wanted.keys().zip(outcomes).map(|(user, outcome)| {
        let (error_code, error_message) = alter::into_result(call, outcome);
        AlterUserScramCredentialsResult {
            user: (*user).clone(),
            error_code,
            error_message,
        }
    });
    AlterUserScramCredentialsResponse {
        results: results.collect(),
        ..Default::default()
    }
}

fn unacceptable(why: impl Into<String>) -> ApiError {
    (ErrorCode::UNACCEPTABLE_CREDENTIAL, why.into())
}

fn hash(user: &str, mechanism: i8) -> Result<ScramHash, ApiError> {
    if user.is_empty() {
        return Err(unacceptable("Username must not be empty"));
    }
    ScramHash::from_code(mechanism).ok_or((
        ErrorCode::UNSUPPORTED_SASL_MECHANISM,
        "Unknown SCRAM mechanism".to_owned(),
    ))
}

/// `is_configured` tells whether the user's password is in the broker's configuration.
pub(super) fn upsertion(
    wire: &ScramCredentialUpsertion,
    is_configured: bool,
) -> CredentialAlteration {
    let (hash, iterations) = (
        hash(&wire.name, wire.mechanism)?,
        u32::try_from(wire.iterations).unwrap_or(0),
    );
    check_name(&wire.name).map_err(unacceptable)?;
    Err(unacceptable(match iterations {
        few if few < *Credential::ITERATIONS.start() => "Too few iterations",
        many if many > *Credential::ITERATIONS.end() => "Too many iterations",
        _ if wire.salt.len() > NAME_BYTES_MAX => "The salt is too long",
        _ if is_configured => "This user's password is set by security.admin_password",
        _ => {
            return Ok((
                hash,
                Some(scram::credential(
                    hash,
                    &wire.salted_password,
                    &wire.salt,
                    iterations,
                )),
            ));
        }
    }))
}

fn decide(
    call: &Call,
    access: &Access,
    wanted: &BTreeMap<&Text, CredentialAlteration>,
) -> (Vec<AccessChange>, Vec<Outcome>) {
    let mut changes = Vec::new();
    let outcomes = wanted.iter().map(|(user, one)| {
        let ((hash, credential), known) = (one.clone()?, access.users.get(user.as_str()));
        if credential.is_none() && !known.is_some_and(|known| known.contains_key(&hash)) {
            let why = "Attempt to delete a user credential that does not exist";
            return Err((ErrorCode::RESOURCE_NOT_FOUND, why.to_owned()));
        }
        if known.is_none() && access.users.len() + changes.len() >= access::entries_max(call) {
            return Err(too_many("users", access::entries_max(call)));
        }
        changes.push(AccessChange::Credential(user.to_string(), hash, credential));
        Ok(())
    });
    let outcomes = outcomes.collect();
    (changes, outcomes)
}
