//! `ottla txn ...`: transactions, as their coordinators and their partitions know them.

mod abort;
mod describe;
pub(super) mod hanging;
pub(super) mod known;
mod list;

use clap::Subcommand;

use super::connect;
use super::exit::Exit;

/// List, look at and abort transactions.
#[derive(Debug, clap::Args)]
#[command(after_help = "Exit codes: 0 done, 1 refused, 2 wrong arguments, 3 no broker answered, \
4 no such transactional id, topic or partition.")]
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
