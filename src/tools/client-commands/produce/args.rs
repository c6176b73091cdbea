//! The arguments of `ottla produce`.

use std::path::PathBuf;
use std::time::Duration;

use ottla_cli_common::connect::{Connect, Format, seconds, setting};
use ottla_config::lenient;
use ottla_notation::value::acks;
use ottla_notation::{quantity, value};
use ottla_protocol::compression::Compression;

use super::encoding::SchemaArgs;
use super::shape::InputFormat;

/// Produce records to a topic from standard input.
///
/// Each line, JSON value or CSV row becomes one record. With --file, a whole file does.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  echo hello | ottla produce greetings\n  ottla produce photos --file cat.jpg\n  ottla produce orders \
                  --key-separator : --compression zstd < orders.txt\n  ottla produce orders -K \
                  '\\t' < orders.tsv\n  echo | ottla produce orders --key 4711 --tombstone\n  \
                  ottla produce orders --transactional-id import < orders.txt\n  ottla produce \
                  orders --header source=import --partition 3 < orders.txt\n  ottla consume \
                  orders --exit-at-end --format json | ottla produce orders-copy --json \
                  --keep-partitions\n  ottla produce customers --json-values --key-field id < \
                  customers.json\n  ottla produce customers --csv --key-field id --encoding \
                  windows-1252 < customers.csv\n  ottla produce orders --schema orders-value \
                  < orders.jsonl\n  ottla produce orders --csv --schema orders-value --key-field id \
                  --key-schema orders-key < orders.csv\n  ottla produce orders --csv --schema orders-value \
                  --decimal-comma --date-format %d.%m.%Y --dry-run < orders.csv\n\n\
                  Records without a key are distributed \
                  round-robin, one batch per partition. Keyed records are partitioned like in the \
                  Java client.\nExit codes: 0 all acknowledged, 1 rejected or malformed input, 2 \
                  invalid arguments, 3 no broker responded, 4 no such topic, partition or schema."
)]
// In this command --key sets the record key, so remove it as an alias of --tls-key.
#[command(mut_arg("tls_key", |argument| argument.alias(None)))]
pub struct Args {
    /// The topic.
    #[arg(value_parser = value::topic)]
    pub(super) topic: String,
    /// Write to this partition only.
    #[arg(short, long, value_parser = value::number(0, i32::MAX))]
    pub(super) partition: Option<i32>,
    /// Produce this whole file as one record; may be repeated. `-` is standard input.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["key_separator", "form", "tombstone", "encoding"])]
    pub(super) file: Vec<PathBuf>,
    /// The separator between key and value in each line. Supports the escapes \t \n \r \0 \\ \xHH.
    /// A line without the separator has no key, but at least one line must contain it.
    #[arg(short = 'K', long, value_name = "SEPARATOR", conflicts_with = "key")]
    pub(super) key_separator: Option<String>,
    /// The key of every record.
    #[arg(short, long)]
    pub(super) key: Option<String>,
    /// A header to add to every record; may be repeated.
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = setting)]
    pub(super) header: Vec<(String, String)>,
    /// Write empty values as null (tombstones).
    #[arg(short = 'Z', long)]
    pub(super) tombstone: bool,
    /// Split the input at line feeds, but keep all other bytes. Without this, lines must be text,
    /// end in LF, CR LF or CR, and lose a byte-order mark.
    #[arg(long, conflicts_with = "encoding")]
    pub(super) raw: bool,
    /// The compression codec: none, gzip, snappy, lz4 or zstd.
    #[arg(short = 'z', long, default_value = "none", value_parser = codec)]
    pub(super) compression: Compression,
    /// The required acknowledgments: all, 1 (leader only) or 0 (none, so delivery is not
    /// confirmed).
    #[arg(short = 'X', long, default_value = "all", value_parser = acks)]
    pub(super) acks: i16,
    /// Disable idempotence. A retried request may then write duplicates.
    #[arg(long)]
    pub(super) no_idempotence: bool,
    /// Write all records in one transaction, which commits at the end of the input and aborts on an
    /// error, Ctrl-C or SIGTERM. Fences any other producer with this id.
    #[arg(long, value_name = "ID", value_parser = value::transactional_id, conflicts_with = "no_idempotence")]
    pub(super) transactional_id: Option<String>,
    /// The broker aborts the transaction this many seconds after its first record.
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = seconds, requires = "transactional_id")]
    pub(super) transaction_timeout: Duration,
    /// The target batch size in bytes, before compression. Batches are smaller if the topic's
    /// max.message.bytes requires it.
    #[arg(long, value_name = "BYTES", default_value_t = 256 << 10, value_parser = quantity::size(1, 64_u32 << 20))]
    pub(super) batch_bytes: u32,
    /// Do not ask on a terminal before writing data that the topic's subjects do not
    /// describe. OTTLA_YES=1 also disables the question.
    #[arg(long)]
    pub(super) yes: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    pub(super) format: Format,
    #[command(flatten)]
    pub(super) connect: Connect,
    #[command(flatten)]
    pub(super) shape: InputFormat,
    #[command(flatten)]
    pub(super) schemas: SchemaArgs,
}

fn codec(text: &str) -> Result<Compression, String> {
    Compression::from_name(&lenient::unquoted(text).to_lowercase())
        .ok_or_else(|| "expected one of none, gzip, snappy, lz4, zstd".to_owned())
}
