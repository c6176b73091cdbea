//! `ottla schema ...`: manages the schema registry through the Kafka connection.

mod common;
mod config;
mod delete;
mod diff;
mod export;
mod get;
mod import;
mod list;
mod records;
mod register;
mod schema_file;
pub(crate) mod survey;

use clap::Subcommand;
pub(crate) use common::{subject, version};
use ottla_cli_common::connect;
use ottla_cli_common::exit::Exit;

/// Manage the schema registry.
///
/// These commands use the Kafka connection and its credentials, so they also work while the
/// registry's HTTP port is closed. A subject outside the default context is written
/// `:.CONTEXT:NAME`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit codes: 0 success, 1 rejected, 2 invalid arguments, 3 no broker responded \
                  or the registry is unavailable, 4 no such subject, version or id."
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    List(list::Args),
    Get(get::Args),
    Register(register::Args),
    Check(register::CheckArgs),
    Diff(diff::Args),
    Delete(delete::Args),
    Config(config::Args),
    Import(Box<import::Args>),
    Export(export::Args),
}

/// Runs `ottla schema ...`.
pub fn run(args: &Args) -> Exit {
    connect::run(async {
        match &args.command {
            Command::List(args) => list::run(args).await,
            Command::Get(args) => get::run(args).await,
            Command::Register(args) => register::run(args).await,
            Command::Check(args) => register::check(args).await,
            Command::Diff(args) => diff::run(args).await,
            Command::Delete(args) => delete::run(args).await,
            Command::Config(args) => config::run(args).await,
            Command::Import(args) => Box::pin(import::run(args)).await,
            Command::Export(args) => Box::pin(export::run(args)).await,
        }
    })
}
