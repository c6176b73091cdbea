//! `ottla user ...`: manages users and their passwords.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use ottla_admin_client::impact;
use ottla_admin_client::users::{delete_password, describe, mechanisms, set_password};
use ottla_cli_common::connect;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::exit::Exit;
use ottla_cli_common::output::{check_stdout_is_open, print_json, print_product, print_table};
use ottla_client::{Client, read_secret, secret};
use ottla_notation::value;
use ottla_security::scram;
use serde_json::json;

/// Manage users and their passwords.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit codes: 0 success, 1 rejected, 2 invalid arguments, 3 no broker responded, \
                  4 no such user."
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a user or change a password.
    ///
    /// The password is valid for SCRAM-SHA-256, SCRAM-SHA-512 and PLAIN.
    #[command(
        after_help = "Examples:\n  ottla user set ann --new-password-file ann.password\n  ottla \
                      user set ann > ann.password\n  pass show kafka/ann | ottla user set ann \
                      --new-password-file -"
    )]
    Set(SetArgs),
    /// Create a user.
    ///
    /// Like `ottla user set`, but asks on a terminal before it replaces an existing password.
    #[command(after_help = "Example:\n  ottla user create ann --new-password-file ann.password")]
    Create(SetArgs),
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
        consent: Consent,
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

#[derive(Debug, clap::Args)]
struct SetArgs {
    /// The user name.
    #[arg(value_parser = value::user)]
    name: String,
    /// A file with the new password, or - for standard input. If omitted, a password is
    /// generated and printed once.
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    connect: Connect,
}

/// Runs `ottla user ...`.
pub fn run(args: &Args) -> Exit {
    connect::run(async {
        match &args.command {
            Command::Set(args) => set(args, args.consent.explicit_if(true)).await,
            Command::Create(args) => set(args, args.consent).await,
            Command::Delete {
                name,
                if_exists,
                consent,
                connect,
            } => delete(name, *if_exists, *consent, connect).await,
            Command::List { format, connect } => list(*format, connect).await,
        }
    })
}

/// Generates a random password that needs no quoting in any file format.
pub fn new_password() -> String {
    scram::nonce().replace('+', "p").replace('/', "s")
}

pub(crate) fn read_password(file: &Path) -> Result<String, Failure> {
    if file != Path::new("-") {
        return read_secret(file).map_err(Failure::Usage);
    }
    let mut bytes = Vec::new();
    std::io::stdin()
        .read_to_end(&mut bytes)
        .map_err(|source| Failure::Io {
            what: "standard input",
            source,
        })?;
    secret(&bytes).map_err(|why| Failure::Usage(format!("standard input {why}")))
}

async fn set(args: &SetArgs, consent: Consent) -> Result<(), Failure> {
    let (name, file) = (&args.name, args.new_password_file.as_deref());
    let password = file
        .map(read_password)
        .transpose()?
        .unwrap_or_else(new_password);
    if file.is_none() {
        let unprintable =
            |why| Failure::Rejected(format!("cannot print to standard output: {why}"));
        check_stdout_is_open().map_err(unprintable)?;
    }
    let mut client = consent.connect(&args.connect).await?;
    let assess = async |client: &mut Client| impact::of_password_change(client, name).await;
    consent.review(&mut client, assess).await?;
    if consent.dry_run {
        return Ok(());
    }

    set_password(&mut client, name, &password).await?;
    if file.is_some() {
        return Ok(());
    }
    print_product(&format!("{password}\n")).map_err(|why| {
        Failure::Rejected(format!(
            "the password was set but not printed, so set it again: {why}"
        ))
    })
}

async fn delete(
    name: &str,
    if_exists: bool,
    consent: Consent,
    connect: &Connect,
) -> Result<(), Failure> {
    let mut client = consent.connect(connect).await?;
    let exists = !describe(&mut client, Some(name)).await?.is_empty();
    if !exists && !if_exists {
        return Err(Failure::NotFound(format!("user {name} does not exist")));
    }
    let effect = exists.then(|| format!("delete user {name}, which locks out its clients"));
    consent.review_effects(&mut client, effect).await?;
    if consent.dry_run || !exists {
        return Ok(());
    }
    Ok(delete_password(&mut client, name, if_exists).await?)
}

async fn list(format: Format, connect: &Connect) -> Result<(), Failure> {
    let mut users = describe(&mut connect.client().await?, None).await?;
    users.sort_by(|a, b| a.user.cmp(&b.user));
    if format == Format::Json {
        let users: Vec<_> = users
            .iter()
            .map(|it| json!({"user": &*it.user, "mechanisms": mechanisms(it)}))
            .collect();
        return print_json(&json!({ "users": users }));
    }
    let rows: Vec<_> = users
        .iter()
        .map(|it| [value::shown(&it.user), mechanisms(it).join(",")])
        .collect();
    print_table(["USER", "MECHANISMS"], &rows)
}
