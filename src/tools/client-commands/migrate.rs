//! `ottla migrate ...`: checks an Apache Kafka cluster before a migration, and copies its
//! definitions.

mod check;
mod compatibility;
mod copy;
mod inventory;
mod source;

use clap::Subcommand;
use ottla_cli_common::connect;
use ottla_cli_common::exit::Exit;

pub(crate) use self::inventory::{describe_acl, describe_entity};
pub(crate) use self::source::describe_configs;

/// Migrate from Apache Kafka.
///
/// docs/guides/migrate-from-kafka.md describes the whole procedure.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Check(Box<check::Args>),
    Copy(Box<copy::Args>),
}

/// Runs `ottla migrate ...`.
pub fn run(args: &Args) -> Exit {
    match &args.command {
        Command::Check(args) => check::run(args),
        Command::Copy(args) => connect::run(Box::pin(copy::run(args))),
    }
}
