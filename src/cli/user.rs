//! `ottla user ...`: manages users and their passwords.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde_json::json;

use super::client::{Client, ClientError, read_secret, secret};
use super::connect::{self, Connect, Failure, Format, print_json, print_table, print_text};
use super::exit::Exit;
use super::value;
use crate::machine::access::{Credential, ScramHash};
use crate::protocol::error_code::ErrorCode;
use crate::protocol::messages::alter_user_scram_credentials::{ScramCredentialDeletion, ScramCredentialUpsertion};
use crate::protocol::messages::describe_user_scram_credentials::{DescribeUserScramCredentialsResult, UserName};
use crate::protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use crate::security::scram;

/// Manage users and their passwords.
#[derive(Debug, clap::Args)]
#[command(after_help = "Exit codes: 0 success, 1 rejected, 2 invalid arguments, 3 no broker responded, 4 no such user.")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a user or change a password.
    ///
    /// The password is valid for SCRAM-SHA-256, SCRAM-SHA-512 and PLAIN.
    #[command(after_help = "Examples:\n  ottla user set ann --new-password-file ann.password\n  \
ottla user set ann > ann.password\n  pass show kafka/ann | ottla user set ann --new-password-file -")]
    Set {
        /// The user name.
        #[arg(value_parser = value::user)]
        name: String,
        /// A file with the new password, or - for standard input. If omitted, a password is generated and printed once.
        #[arg(long, value_name = "FILE")]
        new_password_file: Option<PathBuf>,
        #[command(flatten)]
        connect: Connect,
    },
    /// Delete a user's password.
    ///
    /// The user's ACLs, quotas and open connections are not affected.
    #[command(after_help = "Example:\n  ottla user delete ann && ottla acl delete --principal ann")]
    Delete {
        /// The user name.
        #[arg(value_parser = value::user)]
        name: String,
        /// Do not fail if the user does not exist.
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        connect: Connect,
    },
    /// List users.
    ///
    /// The admin user defined in the broker configuration is not listed.
    #[command(after_help = "Examples:\n  ottla user list\n  ottla user list --format json")]
    List {
        /// The output format.
        #[arg(long, value_enum, default_value_t)]
        format: Format,
        #[command(flatten)]
        connect: Connect,
    },
}

/// Runs `ottla user ...`.
pub fn run(args: &Args) -> Exit {
    connect::run(async {
        match &args.command {
            Command::Set { name, new_password_file, connect } => set(name, new_password_file.as_deref(), connect).await,
            Command::Delete { name, if_exists, connect } => {
                delete_password(&mut connect.client().await?, name, *if_exists).await
            }
            Command::List { format, connect } => list(*format, connect).await,
        }
    })
}

/// Generates a random password that needs no quoting in any file format.
pub(super) fn new_password() -> String {
    scram::nonce().replace('+', "p").replace('/', "s")
}

fn read_password(file: &Path) -> Result<String, Failure> {
    if file != Path::new("-") {
        return read_secret(file).map_err(Failure::Usage);
    }
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes).map_err(|source| Failure::Io { what: "standard input", source })?;
    secret(&bytes).map_err(|why| Failure::Usage(format!("standard input {why}")))
}

async fn set(name: &str, file: Option<&Path>, connect: &Connect) -> Result<(), Failure> {
    let password = file.map(read_password).transpose()?.unwrap_or_else(new_password);
    set_password(&mut connect.client().await?, name, &password).await?;
    if file.is_some() { Ok(()) } else { print_text(&format!("{password}\n")) }
}

pub(super) async fn set_password(client: &mut Client, name: &str, password: &str) -> Result<(), ClientError> {
    // A request may contain each user only once, so send one request per mechanism.
    for (done, hash) in ScramHash::ALL.iter().enumerate() {
        let (salt, rounds) = (scram::nonce().into_bytes(), *Credential::ITERATIONS.start());
        let upsertion = ScramCredentialUpsertion {
            name: name.into(),
            mechanism: hash.code(),
            iterations: rounds.cast_signed(),
            salted_password: scram::salted_password(*hash, password, &salt, rounds).into(),
            salt: salt.into(),
        };
        let request = AlterUserScramCredentialsRequest { upsertions: vec![upsertion], deletions: Vec::new() };
        let hint = "the old password may still be valid for one mechanism: set the new password again";
        let hinted = |error| if done > 0 { ClientError::Hinted { error: Box::new(error), hint } } else { error };
        alter(client, &request, &format!("setting the password of user {name}")).await.map_err(hinted)?;
    }
    Ok(())
}

pub(super) async fn delete_password(client: &mut Client, name: &str, if_exists: bool) -> Result<(), Failure> {
    let found = describe(client, Some(name)).await?;
    if found.is_empty() && !if_exists {
        return Err(Failure::NotFound(format!("user {name} does not exist")));
    }
    for credential in found.iter().flat_map(|user| &user.credential_infos) {
        let deletion = ScramCredentialDeletion { name: name.into(), mechanism: credential.mechanism };
        let request = AlterUserScramCredentialsRequest { deletions: vec![deletion], upsertions: Vec::new() };
        alter(client, &request, &format!("deleting user {name}")).await?;
    }
    Ok(())
}

async fn list(format: Format, connect: &Connect) -> Result<(), Failure> {
    let mut users = describe(&mut connect.client().await?, None).await?;
    users.sort_by(|a, b| a.user.cmp(&b.user));
    if format == Format::Json {
        let users: Vec<_> = users.iter().map(|it| json!({"user": &*it.user, "mechanisms": mechanisms(it)})).collect();
        return print_json(&json!({ "users": users }));
    }
    let rows: Vec<_> = users.iter().map(|it| [value::shown(&it.user), mechanisms(it).join(",")]).collect();
    print_table(["USER", "MECHANISMS"], &rows)
}

pub(super) fn mechanisms(user: &DescribeUserScramCredentialsResult) -> Vec<&'static str> {
    user.credential_infos.iter().filter_map(|it| ScramHash::from_code(it.mechanism)).map(ScramHash::name).collect()
}

async fn alter(client: &mut Client, request: &AlterUserScramCredentialsRequest, what: &str) -> Result<(), ClientError> {
    // Use the open connection rather than a new one to the controller: it stays authenticated if this client changes its own password.
    let results = client.call_any(request).await?.results;
    results.iter().try_for_each(|result| ClientError::check(what, result.error_code, result.error_message.as_deref()))
}

/// Describes the named user, or all users if `name` is `None`. The result is empty if the named user does not exist.
pub(super) async fn describe(
    client: &mut Client,
    name: Option<&str>,
) -> Result<Vec<DescribeUserScramCredentialsResult>, ClientError> {
    let request = DescribeUserScramCredentialsRequest { users: name.map(|name| vec![UserName { name: name.into() }]) };
    let mut response = client.call_any(&request).await?;
    ClientError::check("listing users", response.error_code, response.error_message.as_deref())?;
    response.results.retain(|result| result.error_code != ErrorCode::RESOURCE_NOT_FOUND);
    for result in &response.results {
        ClientError::check("listing users", result.error_code, result.error_message.as_deref())?;
    }
    Ok(response.results)
}
