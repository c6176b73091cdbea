//! Lists SCRAM users, and sets and deletes their passwords.

use crate::AdminError;
use ottla_client::{Client, ClientError};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::alter_user_scram_credentials::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ottla_protocol::messages::describe_user_scram_credentials::{
    DescribeUserScramCredentialsResult, UserName,
};
use ottla_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use ottla_security::scram;
use ottla_state::access::{Credential, ScramHash};

/// Sets a user's password for every SCRAM mechanism. A failure may leave only some mechanisms
/// updated.
pub async fn set_password(
    client: &mut Client,
    name: &str,
    password: &str,
) -> Result<(), ClientError> {
    // A request may contain each user only once, so send one request per mechanism.
    for (done, hash) in ScramHash::ALL.iter().enumerate() {
        let upsertion = upsertion(name, password, *hash);
        let request = AlterUserScramCredentialsRequest {
            upsertions: vec![upsertion],
            deletions: Vec::new(),
        };
        let hint =
            "the old password may still be valid for one mechanism: set the new password again";
        let hinted = |error| {
            if done > 0 {
                ClientError::Hinted {
                    error: Box::new(error),
                    hint,
                }
            } else {
                error
            }
        };
        alter(
            client,
            &request,
            &format!("setting the password of user {name}"),
        )
        .await
        .map_err(hinted)?;
    }
    Ok(())
}

/// Deletes all SCRAM credentials of a user. A missing user is an error unless `if_exists` is set.
pub async fn delete_password(
    client: &mut Client,
    name: &str,
    if_exists: bool,
) -> Result<(), AdminError> {
    let found = describe(client, Some(name)).await?;
    if found.is_empty() && !if_exists {
        return Err(AdminError::NotFound(format!("user {name} does not exist")));
    }
    for credential in found.iter().flat_map(|user| &user.credential_infos) {
        let deletion = ScramCredentialDeletion {
            name: name.into(),
            mechanism: credential.mechanism,
        };
        let request = AlterUserScramCredentialsRequest {
            deletions: vec![deletion],
            upsertions: Vec::new(),
        };
        alter(client, &request, &format!("deleting user {name}")).await?;
    }
    Ok(())
}

/// Returns the names of the known SCRAM mechanisms for which a user has credentials.
pub fn mechanisms(user: &DescribeUserScramCredentialsResult) -> Vec<&'static str> {
    user.credential_infos
        .iter()
        .filter_map(|it| ScramHash::from_code(it.mechanism))
        .map(ScramHash::name)
        .collect()
}

async fn alter(
    client: &mut Client,
    request: &AlterUserScramCredentialsRequest,
    what: &str,
) -> Result<(), ClientError> {
    // With ZooKeeper, only the controller accepts it. Ottla gets it on the open connection, which stays
    // authenticated if this client changes its own password.
    let results = client.call_controller(request).await?.results;
    results.iter().try_for_each(|result| {
        ClientError::check(what, result.error_code, result.error_message.as_deref())
    })
}

/// Describes the named user, or all users if `name` is `None`. The result is empty if the named
/// user does not exist.
pub async fn describe(
    client: &mut Client,
    name: Option<&str>,
) -> Result<Vec<DescribeUserScramCredentialsResult>, ClientError> {
    let request = DescribeUserScramCredentialsRequest {
        users: name.map(|name| vec![UserName { name: name.into() }]),
    };
    let mut response = client.call_any(&request).await?;
    ClientError::check(
        "listing users",
        response.error_code,
        response.error_message.as_deref(),
    )?;
    response
        .results
        .retain(|result| result.error_code != ErrorCode::RESOURCE_NOT_FOUND);
    for result in &response.results {
        ClientError::check(
            "listing users",
            result.error_code,
            result.error_message.as_deref(),
        )?;
    }
    Ok(response.results)
}

/// Returns a password as the brokers store it for one mechanism.
#[must_use]
pub fn upsertion(name: &str, password: &str, hash: ScramHash) -> ScramCredentialUpsertion {
    let (salt, rounds) = (scram::nonce().into_bytes(), *Credential::ITERATIONS.start());
    ScramCredentialUpsertion {
        name: name.into(),
        mechanism: hash.code(),
        iterations: rounds.cast_signed(),
        salted_password: scram::salted_password(hash, password, &salt, rounds).into(),
        salt: salt.into(),
    }
}
