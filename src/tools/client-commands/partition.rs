//! `ottla partition ...`: reassigns partitions and moves their leaders.

mod cancel;
mod elect;
mod layout;
mod move_leader;
mod placement;
mod plan;
mod progress;
mod reassign;
mod reassignments;
mod selection;
mod throttle;

use clap::Subcommand;
use ottla_cli_common::connect;
use ottla_cli_common::exit::Exit;

/// Reassign partitions and move their leaders.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit codes: 0 success, 1 rejected, 2 invalid arguments, 3 no broker responded, \
                  4 no such topic, partition or broker."
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(visible_alias = "move")]
    Reassign(reassign::Args),
    #[command(visible_alias = "move-status")]
    Reassignments(reassignments::Args),
    #[command(visible_alias = "move-cancel")]
    Cancel(cancel::Args),
    Throttle(throttle::Args),
    #[command(visible_alias = "transfer-leadership")]
    MoveLeader(move_leader::Args),
    ElectLeaders(elect::Args),
}

/// Runs `ottla partition ...`.
pub fn run(args: &Args) -> Exit {
    connect::run(async {
        match &args.command {
            Command::Reassign(args) => reassign::run(args).await,
            Command::Reassignments(args) => reassignments::run(args).await,
            Command::Cancel(args) => cancel::run(args).await,
            Command::Throttle(args) => throttle::run(args).await,
            Command::MoveLeader(args) => move_leader::run(args).await,
            Command::ElectLeaders(args) => elect::run(args).await,
        }
    })
}
