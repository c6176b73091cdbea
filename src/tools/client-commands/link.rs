//! `ottla link ...`: mirrors topics from another cluster, and moves applications to this one.

mod common;
mod configure;
mod describe;
mod failover;
mod promote;
mod reader;
mod remove;
mod reverse;
mod verify;

use ottla_admin_client::links::Action;
use ottla_cli_common::connect;
use ottla_cli_common::exit::Exit;

/// Mirror another cluster's topics with the same offsets, and move applications here.
///
/// The brokers read the source's addresses and credentials from LINK.properties in
/// links.profiles_dir.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Start mirroring topics, with their configs, groups, ACLs, quotas and schemas.
    #[command(mut_arg("topics", |it| it.required(true)), after_help = "Examples:\n  ottla link create old --topics '.*' --dry-run\n  ottla link create old --topics 'orders.*' --exclude orders-test --rate 50MB")]
    Create(configure::Args),
    /// Change a link's settings. A given list replaces the present one.
    #[command(
        after_help = "Examples:\n  ottla link alter old --rate 0\n  ottla link alter old --topics 'orders.*' --topics payments"
    )]
    Alter(configure::Args),
    List(describe::ListArgs),
    /// Show a link's mirrors, their lag and their problems.
    ///
    /// Exits with code 1 if there is a problem.
    #[command(
        after_help = "Examples:\n  ottla link describe old\n  ottla link describe old --format json"
    )]
    Describe(common::Target),
    /// Stop fetching and syncing. Cancels the promotions that are not decided.
    #[command(after_help = "Examples:\n  ottla link pause old")]
    Pause(common::Target),
    /// Continue mirroring. Cancels the promotions that are not decided.
    #[command(after_help = "Examples:\n  ottla link resume old")]
    Resume(common::Target),
    Verify(verify::Args),
    Promote(promote::Args),
    Failover(failover::Args),
    /// Make this cluster's topics mirrors of the cluster to which they were promoted or failed over.
    ///
    /// Run it in the old source. It creates the link if needed. A topic with records that the other
    /// cluster lacks is exported, deleted and copied again. To fail back, promote the link afterward.
    #[command(
        after_help = "Examples:\n  ottla link reverse west --all --source-profile west.properties\n  ottla link reverse west --all --source-profile west.properties --export unmirrored.jsonl --apply"
    )]
    Reverse(reverse::Args),
    /// Undo a promotion or a failover, if nothing has been written here since.
    ///
    /// Copies the group offsets back to the source, makes the topics mirrors again, and removes their
    /// fences. The source profile's user must be allowed to read the topics and their configs, commit
    /// offsets and delete ACLs.
    #[command(
        after_help = "Examples:\n  ottla link rollback old --all --source-profile admin.properties --apply"
    )]
    Rollback {
        #[command(flatten)]
        options: reverse::RollbackOptions,
        #[command(flatten)]
        args: reverse::Args,
    },
    Resync(remove::ResyncArgs),
    Release(remove::ReleaseArgs),
    Delete(remove::DeleteArgs),
}

/// Runs `ottla link ...`.
pub fn run(args: &Args) -> Exit {
    connect::run(async {
        match &args.command {
            Command::Create(args) => Box::pin(configure::run(args, true)).await,
            Command::Alter(args) => Box::pin(configure::run(args, false)).await,
            Command::List(args) => Box::pin(describe::list(args)).await,
            Command::Describe(target) => Box::pin(describe::run(target)).await,
            Command::Pause(target) => {
                Box::pin(configure::switch(target, Action::Pause, "Paused")).await
            }
            Command::Resume(target) => {
                Box::pin(configure::switch(target, Action::Resume, "Resumed")).await
            }
            Command::Verify(args) => Box::pin(verify::run(args)).await,
            Command::Promote(args) => Box::pin(promote::run(args)).await,
            Command::Failover(args) => Box::pin(failover::run(args)).await,
            Command::Reverse(args) => Box::pin(reverse::run(args, None)).await,
            Command::Rollback { args, options } => {
                Box::pin(reverse::run(args, Some(options))).await
            }
            Command::Resync(args) => Box::pin(remove::resync(args)).await,
            Command::Release(args) => Box::pin(remove::release(args)).await,
            Command::Delete(args) => Box::pin(remove::delete(args)).await,
        }
    })
}
