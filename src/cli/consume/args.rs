//! The arguments of `ottla consume`.

use ottla_command::connect::Connect;
use ottla_command::position::Position;
use ottla_command::value;
use ottla_config::lenient;
use reqwest::Url;

use super::template::Template;
use crate::http_registry::{self, RegistryLogin};

/// Consume records from a topic.
///
/// A key or value that names an Avro, Protobuf or JSON schema in the registry is decoded to JSON.
/// %k and %v then print that JSON, and %K and %V its length. `--format json` keeps the original
/// bytes, and adds the fields `key_decoded` and `value_decoded`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Positions (--offset):\n  start, end              the first record, or after the last record\n  47                      that offset\n  \
    +5, -5                  5 records after the start, or before the end\n  @1700000000000          the first record at or after that time (milliseconds)\n\n\
Format:\n  json                    one JSON object per line\n  \
%t topic  %p partition  %o offset  %e leader epoch  %d timestamp  %k key  %v value  %h headers  %H number of headers\n  \
%K %V lengths of key and value (-1: null)  %a attributes  %x producer id  %y producer epoch\n  \
%[ log start  %| last stable offset  %] high watermark  %% percent\n  \
%k{hex} %v{base64}      bytes as text        \\n \\r \\t \\0 \\\\ \\xHH\n\n\
Examples:\n  ottla consume orders\n  ottla consume orders:0,1 --offset -10 --exit-at-end\n  \
ottla consume orders --offset @1700000000000 --num 100 --format '%t %p %o %k %v\\n'\n  \
ottla consume orders --format json | jq .value\n  ottla consume orders --schema-registry http://registry:8081\n  ottla consume orders --group billing --exit-at-end\n\n\
Exit codes: 0 success, 1 rejected or corrupt data, 2 invalid arguments, 3 no broker responded, 4 no such topic or partition."
)]
pub struct Args {
    /// The topic, optionally with a list of partitions (default: all partitions).
    #[arg(value_name = "TOPIC[:PARTITION,...]", value_parser = parse_topic_selection)]
    pub(super) topic: TopicSelection,
    /// Consume as a member of this group, starting at its committed offsets. The offsets of printed
    /// records are committed however the command exits. Records written to a pipe count as printed,
    /// so prefer `--num 10` to `| head` with a group.
    #[arg(short, long, value_name = "GROUP", value_parser = value::group)]
    pub(super) group: Option<String>,
    /// Consume as a member of this share group, and accept each record once it is printed. The
    /// group's configs select the isolation level, and where a new group starts (by default, at the
    /// end). Prefer `--num 10` to `| head`, as with --group.
    #[arg(long, value_name = "GROUP", value_parser = value::group, conflicts_with_all = ["group", "offset", "read_committed"])]
    pub(super) queue: Option<String>,
    /// The position to start at. With --group, applies only to partitions without a committed
    /// offset.
    #[arg(
        short,
        long,
        default_value = "start",
        allow_hyphen_values = true,
        value_name = "POSITION"
    )]
    pub(super) offset: Position,
    /// Stop after this many records.
    #[arg(short, long, value_name = "COUNT", value_parser = value::number(0, u64::MAX))]
    pub(super) num: Option<u64>,
    /// Stop at the end of all partitions.
    #[arg(short, long, visible_alias = "exit")]
    pub(super) exit_at_end: bool,
    /// Skip the records of aborted transactions, and read each partition only up to its oldest open
    /// transaction.
    #[arg(long)]
    pub(super) read_committed: bool,
    /// The output format for each record: a template, or `json`.
    #[arg(short, long, default_value = r"%v\n")]
    pub(super) format: Template,
    /// Do not decode keys and values with their schemas.
    #[arg(long)]
    pub(super) no_decode: bool,
    /// Decode with the registry at this URL instead of the cluster's.
    #[arg(long = "schema-registry", value_name = "URL", value_parser = http_registry::url, conflicts_with = "no_decode")]
    pub(super) registry_url: Option<Url>,
    #[command(flatten)]
    pub(super) connect: Connect,
    #[command(flatten)]
    pub(super) registry_login: RegistryLogin,
}

/// A topic and the partitions to consume. An empty list means all partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TopicSelection {
    pub(super) topic: String,
    pub(super) partitions: Vec<i32>,
}

/// Parses a topic and an optional partition list, like `orders:0,2`.
fn parse_topic_selection(text: &str) -> Result<TopicSelection, String> {
    let (name, partitions) = match lenient::unquoted(text).split_once(':') {
        Some((_, partitions)) if lenient::list(partitions).is_empty() => {
            return Err("expected TOPIC:PARTITION,...".to_owned());
        }
        Some((name, partitions)) => (name, lenient::list(partitions)),
        None => (text, Vec::new()),
    };
    let partitions = partitions
        .into_iter()
        .map(value::number(0, i32::MAX))
        .collect::<Result<_, _>>()?;
    Ok(TopicSelection {
        topic: value::topic(name)?,
        partitions,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_list_is_parsed_after_the_topic_name() {
        let read = |text: &str| {
            parse_topic_selection(text).map(|chosen| (chosen.topic, chosen.partitions))
        };
        assert_eq!(read("a"), Ok(("a".to_owned(), vec![])));
        for typed in ["a:0,12", " a: 0, 12,", "'a:0 12'\r", "a:[\"0\", \"12\"]"] {
            assert_eq!(read(typed), Ok(("a".to_owned(), vec![0, 12])), "{typed:?}");
        }
        assert!(
            read("a:").is_err()
                && read("a:x").is_err()
                && read("a:-1").is_err()
                && read("a:0,,1").is_err()
        );
    }
}
