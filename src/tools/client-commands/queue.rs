//! `ottla queue ...`: manages share groups, and runs workers for them.

mod config;
mod create;
mod describe;
mod redrive;
mod reset;
mod start;
mod work;

use clap::Subcommand;
pub use describe::state_json;
use ottla_cli_common::connect;
use ottla_cli_common::exit::Exit;

/// Manage queues (share groups) and run workers.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "To delete a queue, use `ottla group delete`.\n\nExit codes: 0 success, 1 \
                  rejected, 2 invalid arguments, 3 no broker responded, 4 no such group or topic."
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Create(create::Args),
    List(describe::ListArgs),
    Describe(describe::Args),
    Config(config::Args),
    Reset(reset::Args),
    Purge(reset::PurgeArgs),
    Redrive(redrive::Args),
    Work(work::Args),
}

/// Runs `ottla queue ...`.
pub fn run(args: &Args) -> Exit {
    connect::run(async {
        match &args.command {
            Command::Create(args) => create::run(args).await,
            Command::List(args) => describe::list(args).await,
            Command::Describe(args) => describe::run(args).await,
            Command::Config(args) => config::run(args).await,
            Command::Reset(args) => reset::run(args).await,
            Command::Purge(args) => reset::purge(args).await,
            Command::Redrive(args) => redrive::run(args).await,
            Command::Work(args) => work::run(args).await,
        }
    })
}
