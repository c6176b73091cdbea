//! The arguments of `ottla topic import`.

use std::path::PathBuf;

use ottla_cli_common::connect::{Connect, Format, config};
use ottla_cli_common::consent::Consent;
use ottla_notation::value;

/// Import topics with their records, configs and group offsets from an export.
///
/// Reads a file written by `ottla topic export`. The whole file is validated before anything is
/// written, and the topics are read back and verified afterwards. Each target topic must either not
/// exist or never have contained a record. Offsets start at 0, and group offsets are translated
/// accordingly. A dry run also validates the import against the cluster.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla topic import orders.jsonl\n  ottla topic import \
                  backup.jsonl.zst --topic orders --as orders-restored --no-groups\n  ottla topic \
                  import orders.jsonl --config retention.ms=-1\n  ottla topic import \
                  backup.jsonl.zst --check"
)]
pub struct Args {
    /// The export file, uncompressed or compressed with gzip or zstd. Use - for standard input.
    pub(super) file: PathBuf,
    /// Import only these topics (default: all topics in the file).
    #[arg(long = "topic", value_delimiter = ',', value_name = "TOPIC,...", value_parser = value::topic)]
    pub(super) topics: Vec<String>,
    /// Import under a different name. Requires that exactly one topic is imported.
    #[arg(long = "as", value_name = "TOPIC", value_parser = value::topic)]
    pub(super) new_name: Option<String>,
    /// The number of replicas per partition (default: the exported replication factor, capped at
    /// the number of brokers).
    #[arg(short, long, value_parser = value::number(1, i16::MAX))]
    pub(super) replication_factor: Option<i16>,
    /// Set a topic config, overriding any exported value; may be repeated.
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = config)]
    pub(super) config: Vec<(String, String)>,
    /// Exported configs to skip, such as those that this cluster does not support.
    #[arg(long, value_delimiter = ',', value_name = "KEY,...", value_parser = value::name)]
    pub(super) skip_config: Vec<String>,
    /// Do not import group offsets.
    #[arg(long)]
    pub(super) no_groups: bool,
    /// Import records that are older than the topic's retention.ms, even though the broker may
    /// delete them immediately.
    #[arg(long)]
    pub(super) allow_expiry: bool,
    /// Resume an interrupted import. The existing records must be a prefix of the export.
    #[arg(long)]
    pub(super) resume: bool,
    #[command(flatten)]
    pub(super) consent: Consent,
    /// Only validate the file and list its contents, without contacting a broker.
    #[arg(long, conflicts_with_all = ["dry_run", "resume"])]
    pub(super) check: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    pub(super) format: Format,
    #[command(flatten)]
    pub(super) connect: Connect,
}
