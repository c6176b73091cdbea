//! The arguments that the commands share.

use ottla_cli_common::connect::{Connect, Format};
use ottla_notation::value;

#[derive(Debug, clap::Args)]
pub(super) struct Output {
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    pub(super) format: Format,
    #[command(flatten)]
    pub(super) connect: Connect,
}

#[derive(Debug, clap::Args)]
pub(super) struct Target {
    /// The table's name, which is that of its topic.
    #[arg(value_parser = value::topic)]
    pub(super) table: String,
    #[command(flatten)]
    pub(super) output: Output,
}
