//! `ottla acl ...`: manages ACLs.

mod add;
mod enforce;
mod find;
mod why;

use clap::Subcommand;
use ottla_cli_common::connect;
use ottla_cli_common::exit::Exit;
use ottla_state::access::Permission;

/// Manage ACLs.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "An operation is permitted if at least one ACL allows it and no ACL denies \
                  it.\n\nExit codes: 0 success, 1 rejected, 2 invalid arguments, 3 no broker \
                  responded, 4 no such ACL."
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Add ACLs that allow operations.
    #[command(
        alias = "create",
        after_help = "Examples:\n  ottla acl allow --principal ann --topic orders --operation \
                      read write\n  ottla acl allow --principal shop --producer --topic shop. \
                      --prefix\n  ottla acl allow --principal billing --consumer --topic orders \
                      --group billing --host 10.0.0.0/8"
    )]
    Allow(add::Args),
    /// Add ACLs that deny operations, overriding any allow ACLs.
    #[command(
        after_help = "Example:\n  ottla acl deny --principal '*' --topic payroll --operation read"
    )]
    Deny(add::Args),
    Delete(find::DeleteArgs),
    List(find::ListArgs),
    Why(why::Args),
    Enforce(enforce::Args),
}

/// Runs `ottla acl ...`.
pub fn run(args: &Args) -> Exit {
    connect::run(async {
        match &args.command {
            Command::Allow(args) => add::run(args, Permission::Allow).await,
            Command::Deny(args) => add::run(args, Permission::Deny).await,
            Command::Delete(args) => find::delete(args).await,
            Command::List(args) => find::list(args).await,
            Command::Why(args) => why::run(args).await,
            Command::Enforce(args) => enforce::run(args).await,
        }
    })
}
