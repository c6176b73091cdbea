//! `ottla cluster ...`: cluster administration commands.

mod accept_loss;
mod backup;
mod balance;
pub(crate) mod can_stop;
mod certs;
mod deployment;
mod drain;
mod erase;
mod info;
mod operation_output;
mod remove;
mod restore;
pub(super) mod status;
mod stop_lock;
mod storage;
mod unsafe_recover;
mod upgrade;
mod verify;

use clap::Subcommand;
use ottla_cli_common::connect;
use ottla_cli_common::exit::Exit;

/// Inspect and manage the cluster, its brokers and its certificates.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Status(status::Args),
    Config(ottla_client_commands::broker::config::Args),
    Info(info::Args),
    CanStop(can_stop::Args),
    AcceptLoss(accept_loss::Args),
    UnsafeRecover(unsafe_recover::Args),
    Drain(drain::Args),
    Balance(balance::Args),
    Remove(remove::Args),
    Upgrade(upgrade::Args),
    Storage(storage::Args),
    Backup(backup::Args),
    Verify(verify::Args),
    Restore(restore::Args),
    Erase(erase::Args),
    Certs(certs::Args),
    #[command(hide = true)]
    CheckChange(deployment::CheckArgs),
    #[command(hide = true)]
    FinishChange(deployment::FinishArgs),
    // rpk has `ottla partition` here.
    #[command(hide = true)]
    Partitions(ottla_client_commands::partition::Args),
}

/// Runs `ottla cluster ...`.
pub fn run(args: &Args) -> Exit {
    match &args.command {
        Command::Status(args) => connect::run(status::run(args)),
        Command::Config(args) => connect::run(ottla_client_commands::broker::config::run(args)),
        Command::Info(args) => connect::run(info::run(args)),
        Command::CanStop(args) => connect::run(can_stop::run(args)),
        Command::Drain(args) => connect::run(drain::run(args)),
        Command::Balance(args) => connect::run(balance::run(args)),
        Command::Remove(args) => connect::run(remove::run(args)),
        Command::Upgrade(args) => connect::run(upgrade::run(args)),
        Command::Storage(args) => connect::run(storage::run(args)),
        Command::Backup(args) => connect::run(backup::run(args)),
        Command::Verify(args) => connect::run(verify::run(args)),
        Command::Restore(args) => connect::run(restore::run(args)),
        Command::Erase(args) => connect::run(erase::run(args)),
        Command::Certs(args) => connect::finish(certs::run(args)),
        Command::CheckChange(args) => connect::run(deployment::check(args)),
        Command::FinishChange(args) => connect::run(deployment::finish(args)),
        Command::Partitions(args) => ottla_client_commands::partition::run(args),
        Command::AcceptLoss(args) => accept_loss::run(args),
        Command::UnsafeRecover(args) => unsafe_recover::run(args),
    }
}
