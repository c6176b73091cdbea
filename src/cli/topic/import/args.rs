//! The arguments of `ottla topic import`.

use std::path::PathBuf;

use crate::cli::connect::{Connect, Format, config};
use crate::cli::value;

/// Make topics from a file of `ottla topic export`: their records, their configs, and the offsets of their groups.
///
/// The whole file is checked before anything is written, and the topics are read back and compared afterwards. A topic
/// must not exist, or never have had a record. Offsets begin at 0, and those of groups are translated.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  ottla topic import orders.jsonl\n  \
ottla topic import backup.jsonl.zst --topic orders --as orders-restored --no-groups\n  \
ottla topic import orders.jsonl --config retention.ms=-1\n  ottla topic import backup.jsonl.zst --check")]
pub struct Args {
    /// The file, plain or compressed with gzip or zstd; - is standard input.
    pub(super) file: PathBuf,
    /// Only these topics of the file; left out, all.
    #[arg(long = "topic", value_delimiter = ',', value_name = "TOPIC,...", value_parser = value::topic)]
    pub(super) topics: Vec<String>,
    /// Another name for the topic, if only one is imported.
    #[arg(long = "as", value_name = "TOPIC", value_parser = value::topic)]
    pub(super) new_name: Option<String>,
    /// Replicas of each partition; left out, as many as were exported, but no more than there are brokers.
    #[arg(short, long, value_parser = value::number(1, i16::MAX))]
    pub(super) replication_factor: Option<i16>,
    /// A config that replaces the exported one, or is added; may be repeated.
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = config)]
    pub(super) config: Vec<(String, String)>,
    /// Exported configs to leave out, like those that this cluster does not know.
    #[arg(long, value_delimiter = ',', value_name = "KEY,...", value_parser = value::name)]
    pub(super) skip_config: Vec<String>,
    /// Leave out the offsets of groups.
    #[arg(long)]
    pub(super) no_groups: bool,
    /// Import records that are older than the topic's retention.ms, though the broker may delete them at once.
    #[arg(long)]
    pub(super) allow_expiry: bool,
    /// Go on with an import that was interrupted. What the topics have must be the beginning of the export.
    #[arg(long)]
    pub(super) resume: bool,
    /// Only say whether it would work.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Only check the file, and show what it holds. No broker is asked.
    #[arg(long, conflicts_with_all = ["dry_run", "resume"])]
    pub(super) check: bool,
    /// How the result is printed.
    #[arg(long, value_enum, default_value_t)]
    pub(super) format: Format,
    #[command(flatten)]
    pub(super) connect: Connect,
}
