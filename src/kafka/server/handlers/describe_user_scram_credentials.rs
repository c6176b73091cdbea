//! DescribeUserScramCredentials: lists the users that have SCRAM credentials, without revealing any
//! secrets (KIP-554).

use std::collections::BTreeMap;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use ottla_protocol::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use ottla_state::access::{Credential, Operation, ScramHash, Users};

use crate::call::Call;

/// Handles one DescribeUserScramCredentials request.
pub async fn handle(
    call: &Call,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let asked = request.users.unwrap_or_default();
    if let Err(error_code) = call.check_cluster(Operation::Describe) {
        let results = vec![
            DescribeUserScramCredentialsResult {
                error_code,
                ..Default::default()
            };
            asked.len()
        ];
        return DescribeUserScramCredentialsResponse {
            error_code,
            results,
            ..Default::default()
        };
    }
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    asked
        .iter()
        .for_each(|user| *counts.entry(&user.name).or_default() += 1);
    let results = call.context.controller.read(|controller| {
        let users = &controller.access_in(call.namespace()).users;
        match counts.is_empty() {
            true => users.keys().map(|user| describe(users, user, 1)).collect(),
            false => counts
                .iter()
                .map(|(user, count)| describe(users, user, *count))
                .collect(),
        }
    });
    DescribeUserScramCredentialsResponse {
        error_message: Some("".into()),
        results,
        ..Default::default()
    }
}

fn describe(users: &Users, user: &str, times_named: usize) -> DescribeUserScramCredentialsResult {
    let info = |(hash, known): (&ScramHash, &Credential)| CredentialInfo {
        mechanism: hash.code(),
        iterations: known.iterations.cast_signed(),
    };
    let (error_code, message, credential_infos) = match users.get(user) {
        _ if times_named > 1 => {
            let why = format!(
                "Cannot describe SCRAM credentials for the same user twice in a single request: \
                 {user}"
            );
            (ErrorCode::DUPLICATE_RESOURCE, why, Vec::new())
        }
        None => {
            let why = format!("Attempt to describe a user credential that does not exist: {user}");
            (ErrorCode::RESOURCE_NOT_FOUND, why, Vec::new())
        }
        Some(credentials) => (
            ErrorCode::NONE,
            String::new(),
            credentials.iter().map(info).collect(),
        ),
    };
    // The message quotes the user name from the request, so truncate it to fit a protocol string.
    let message = &message[..message.floor_char_boundary(2048)];
    DescribeUserScramCredentialsResult {
        user: user.into(),
        error_code,
        error_message: Some(message.into()),
        credential_infos,
    }
}
