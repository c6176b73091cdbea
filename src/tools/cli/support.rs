//! `ottla support ...`: collects diagnostics to attach to a support request.

mod archive;
mod bundle;
mod configuration;
mod listing;
mod logs;
mod redact;
mod scrape;
mod states;
mod system;

use clap::Subcommand;
use ottla_cli_common::connect;
use ottla_cli_common::exit::Exit;

/// Collect diagnostics for troubleshooting.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Bundle(bundle::Args),
}

/// Runs `ottla support ...`.
pub fn run(args: &Args) -> Exit {
    let Command::Bundle(args) = &args.command;
    connect::run(bundle::run(args))
}
