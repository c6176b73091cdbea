//! `ottla broker ...`: lists the brokers, and manages their configs and log levels.

pub mod config;
mod logger;
mod requests;

use clap::Subcommand;
pub use logger::ROOT_LOGGER;
use ottla_admin_client::cluster_status::fetch_detailed_health;
use ottla_cli_common::connect::{self, Connect, Failure, Format};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::output::{print_json, print_table};
use serde_json::json;

/// List brokers, and manage their configs and log levels.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the brokers with their addresses, racks and partition counts.
    #[command(
        visible_alias = "ls",
        after_help = "Examples:\n  ottla broker list\n  ottla broker list --format json"
    )]
    List {
        /// The output format.
        #[arg(long, value_enum, default_value_t)]
        format: Format,
        #[command(flatten)]
        connect: Connect,
    },
    Config(config::Args),
    Logger(logger::Args),
}

/// Runs `ottla broker ...`.
pub fn run(args: &Args) -> Exit {
    match &args.command {
        Command::List { format, connect } => connect::run(list(*format, connect)),
        Command::Config(args) => connect::run(config::run(args)),
        Command::Logger(args) => connect::run(logger::run(args)),
    }
}

async fn list(format: Format, connect: &Connect) -> Result<(), Failure> {
    let health = fetch_detailed_health(&mut connect.client().await?, 0).await?;
    if format == Format::Json {
        let brokers = &health.json(0)["brokers"];
        return print_json(&json!({"controller": health.controller, "brokers": brokers}));
    }

    let mut rows = health.broker_rows();
    for (id, [.., state]) in health.brokers.keys().zip(&mut rows) {
        if health.controller == Some(*id) {
            state.push_str(", controller");
        }
    }
    print_table(
        ["BROKER", "ADDRESS", "RACK", "LEADERS", "REPLICAS", "STATE"],
        &rows,
    )
}
