//! `ottla user ...`: manages users and their passwords.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use ottla_admin::users::{delete_password, describe, mechanisms, set_password};
use ottla_client::{read_secret, secret};
use ottla_command::connect::{Connect, Failure, Format, print_json, print_table, print_text};
use ottla_command::exit::Exit;
use ottla_command::{connect, value};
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
        visible_alias = "create",
        after_help = "Examples:\n  ottla user set ann --new-password-file ann.password\n  ottla \
                      user set ann > ann.password\n  pass show kafka/ann | ottla user set ann \
                      --new-password-file -"
    )]
    Set {
        /// The user name.
        #[arg(value_parser = value::user)]
        name: String,
        /// A file with the new password, or - for standard input. If omitted, a password is
        /// generated and printed once.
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
            Command::Set {
                name,
                new_password_file,
                connect,
            } => set(name, new_password_file.as_deref(), connect).await,
            Command::Delete {
                name,
                if_exists,
                connect,
            } => delete_password(&mut connect.client().await?, name, *if_exists).await,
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
    std::io::stdin()
        .read_to_end(&mut bytes)
        .map_err(|source| Failure::Io {
            what: "standard input",
            source,
        })?;
    secret(&bytes).map_err(|why| Failure::Usage(format!("standard input {why}")))
}

async fn set(name: &str, file: Option<&Path>, connect: &Connect) -> Result<(), Failure> {
    let password = file
        .map(read_password)
        .transpose()?
        .unwrap_or_else(new_password);
    set_password(&mut connect.client().await?, name, &password).await?;
    if file.is_some() {
        Ok(())
    } else {
        print_text(&format!("{password}\n"))
    }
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
