//! `ottla txn ...`: inspects and aborts transactions.

mod abort;
mod describe;
mod list;

use clap::Subcommand;
use ottla_cli_common::connect;
use ottla_cli_common::exit::Exit;

/// List, describe and abort transactions.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit codes: 0 success, 1 rejected, 2 invalid arguments, 3 no broker responded, \
                  4 no such transactional id, topic or partition."
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    List(list::Args),
    Describe(describe::Args),
    Abort(abort::Args),
}

/// Runs `ottla txn ...`.
pub fn run(args: &Args) -> Exit {
    connect::run(async {
        match &args.command {
            Command::List(args) => list::run(args).await,
            Command::Describe(args) => describe::run(args).await,
            Command::Abort(args) => abort::run(args).await,
        }
    })
}
