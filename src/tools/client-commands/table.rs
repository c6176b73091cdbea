//! `ottla table ...`: the Iceberg tables of topics.

mod change;
mod describe;
mod target;

use ottla_cli_common::connect;
use ottla_cli_common::exit::Exit;
use target::{Output, Target};

/// Show and repair the Iceberg tables of topics.
///
/// A topic gets a table with `ottla topic alter TOPIC --set ottla.table.enable=true`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the tables, with their state and lag.
    #[command(after_help = "Examples:\n  ottla table list")]
    List(Output),
    /// Show a table's state, lag and columns, and how to query it.
    ///
    /// Exits with code 1 if the table has failed or stopped.
    #[command(
        after_help = "Examples:\n  ottla table describe orders\n  ottla table describe orders --format json"
    )]
    Describe(Target),
    /// Empty a table, and fill it again from its topic.
    ///
    /// Rows whose records the topic no longer has are gone once the earlier snapshots expire.
    #[command(
        after_help = "Examples:\n  ottla table rebuild orders\n  ottla table rebuild orders --apply"
    )]
    Rebuild(change::Args),
    /// Disable a table, and delete its files. The topic keeps its records.
    #[command(after_help = "Examples:\n  ottla table drop orders --apply")]
    Drop(change::Args),
    /// Remove the rows whose records have a timestamp before a time.
    ///
    /// The files are deleted once the earlier snapshots expire.
    #[command(
        after_help = "Examples:\n  ottla table expire orders --before -90d\n  ottla table expire orders --before 2026-01-01 --apply"
    )]
    Expire {
        /// A time like '2026-01-31 14:00' (UTC), a time ago like -90d, or @MILLISECONDS.
        #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = change::time)]
        before: i64,
        #[command(flatten)]
        args: change::Args,
    },
}

/// Runs `ottla table`.
#[must_use]
pub fn run(args: &Args) -> Exit {
    match &args.command {
        Command::List(output) => connect::run(describe::list(output)),
        Command::Describe(target) => connect::run(describe::describe(target)),
        Command::Rebuild(args) => connect::run(change::rebuild(args)),
        Command::Drop(args) => connect::run(change::drop(args)),
        Command::Expire { before, args } => connect::run(change::expire(*before, args)),
    }
}
