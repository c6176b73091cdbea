//! `ottla topic ...`: manages topics, their partitions and their configs.

mod add_partitions;
mod alter;
pub(crate) mod archive;
mod compact;
mod compaction;
mod create;
mod delete;
mod describe;
mod export;
mod import;
mod list;
mod retry;
pub(crate) mod scan;
mod trim;
mod usage;

use clap::Subcommand;
use ottla_cli_common::connect;
use ottla_cli_common::exit::Exit;

/// Manage topics.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "To write and read records, see `ottla produce` and `ottla consume`.\n\n\
                  Exit codes: 0 success, 1 rejected, 2 invalid arguments, 3 no broker responded, \
                  4 no such topic or partition."
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Create(create::Args),
    List(list::Args),
    Describe(describe::Args),
    Delete(delete::Args),
    Alter(alter::Args),
    AddPartitions(add_partitions::Args),
    Trim(trim::Args),
    Compact(compact::Args),
    Export(export::Args),
    Import(import::Args),
}

/// Runs `ottla topic ...`.
pub fn run(args: &Args) -> Exit {
    connect::run(async {
        match &args.command {
            Command::Create(args) => create::run(args).await,
            Command::List(args) => list::run(args).await,
            Command::Describe(args) => describe::run(args).await,
            Command::Delete(args) => delete::run(args).await,
            Command::Alter(args) => alter::run(args).await,
            Command::AddPartitions(args) => add_partitions::run(args).await,
            Command::Trim(args) => trim::run(args).await,
            Command::Compact(args) => compact::run(args).await,
            Command::Export(args) => Box::pin(export::run(args)).await,
            Command::Import(args) => Box::pin(import::run(args)).await,
        }
    })
}
