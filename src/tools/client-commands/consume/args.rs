//! The arguments of `ottla consume`.

use ottla_admin_client::http_registry;
use ottla_admin_client::record_filter::RecordFilter;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::notice;
use ottla_cli_common::registry_login::RegistryLogin;
use ottla_notation::position::Position;
use ottla_notation::value;
use reqwest::Url;

use super::selection::Selection;
use super::template::Template;

/// Consume records from topics.
///
/// A key or value that names an Avro, Protobuf or JSON schema in the registry is decoded to JSON.
/// %k and %v then print that JSON, and %K and %V its length. `--format json` keeps the original
/// bytes, and adds the fields `key_decoded` and `value_decoded`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Positions (--offset):\n  start, end              the first record, or after the last record\n  47                      that offset\n  \
    +5, -5                  5 records after the start, or before the end\n  @1700000000000          the first record at or after that time (milliseconds)\n  \
    '2026-01-31 14:00'      the same, in UTC unless it ends with an offset like +01:00\n  -1h                     the same, one hour ago\n\n\
Format:\n  json                    one JSON object per line\n  \
%t topic  %p partition  %o offset  %e leader epoch  %d timestamp  %k key  %v value  %h headers  %H number of headers\n  \
%K %V lengths of key and value (-1: null)  %a attributes  %x producer id  %y producer epoch\n  \
%[ log start  %| last stable offset  %] high watermark  %% percent\n  \
%k{hex} %v{base64}      bytes as text        \\n \\r \\t \\0 \\\\ \\xHH\n\n\
Examples:\n  ottla consume orders\n  ottla consume orders:0,1 --offset -10 --exit-at-end\n  \
ottla consume orders --offset -1h --num 100 --format '%t %p %o %k %v\\n'\n  \
ottla consume orders --match-key o-742 --exit-at-end\n  ottla consume orders --filter 'customer.country=DE and total>100' --num 5\n  \
ottla consume orders payments\n  ottla consume --regex 'orders-.*'\n  \
ottla consume orders --format json | jq .value\n  ottla consume orders --schema-registry http://registry:8081\n  ottla consume orders --group billing --exit-at-end\n\n\
Exit codes: 0 success, 1 rejected or corrupt data, 2 invalid arguments, 3 no broker responded, 4 no such topic or partition."
)]
pub struct Args {
    /// The topics, each optionally with a list of partitions (default: all partitions).
    #[arg(required = true, value_name = "TOPIC[:PARTITION,...]", value_parser = value::name)]
    topics: Vec<String>,
    /// Treat the topics as regular expressions for whole names. Topics that are created later are
    /// consumed from their start.
    #[arg(short, long, conflicts_with = "queue")]
    regex: bool,
    /// The partitions of the topics that have no list of their own.
    #[arg(short, long, alias = "partition", value_delimiter = ',', value_name = "N,...", value_parser = value::number(0, i32::MAX), conflicts_with = "regex")]
    partitions: Vec<i32>,
    /// Consume as a member of this group, starting at its committed offsets. The offsets of printed
    /// records are committed however the command exits. Records written to a pipe count as printed,
    /// so prefer `--num 10` to `| head` with a group.
    #[arg(short, long, value_name = "GROUP", value_parser = value::group)]
    pub(super) group: Option<String>,
    /// Consume as a member of this share group, and accept each record once it is printed. The
    /// group's configs select the isolation level, and where a new group starts (by default, at the
    /// end). Records written to a pipe count as printed once they are read from it.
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
    offset: Position,
    /// The same as `--offset start`, which is the default.
    #[arg(long, conflicts_with_all = ["offset", "queue"])]
    from_beginning: bool,
    /// Print only the records whose JSON or decoded fields match, such as `customer.country=DE and
    /// total>100`. The operators are =, !=, >, >=, <, <= and ~ (contains). `@key.FIELD` and
    /// `@header.NAME` test the key and a header.
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// Print only the records whose key or value contains this text, ignoring case. The text is not
    /// a pattern.
    #[arg(long, value_name = "TEXT")]
    grep: Option<String>,
    /// Print only the records with exactly this key.
    #[arg(long, value_name = "KEY")]
    match_key: Option<String>,
    /// Stop after printing this many records.
    #[arg(short, long, visible_alias = "max-messages", value_name = "COUNT", value_parser = value::number(0, u64::MAX))]
    pub(super) num: Option<u64>,
    /// Stop at the end of all partitions.
    #[arg(short, long, visible_alias = "exit")]
    pub(super) exit_at_end: bool,
    /// Skip the records of aborted transactions, and read each partition only up to its oldest open
    /// transaction.
    #[arg(long)]
    pub(super) read_committed: bool,
    /// The output format for each record: a template, or `json`. The default is `%v\n`, or `%t\t%v\n`
    /// with several topics or --regex. With --group or --queue, a template needs a % specifier.
    #[arg(short, long)]
    format: Option<Template>,
    /// Do not decode keys and values with their schemas.
    #[arg(long)]
    pub(super) no_decode: bool,
    /// Name the branch of an Avro union, as in {"long":1}, wherever `produce --schema` would
    /// otherwise select another one. Filters still test the bare value.
    #[arg(long, conflicts_with = "no_decode")]
    pub(super) exact: bool,
    /// Decode with the registry at this URL instead of the cluster's.
    #[arg(long = "schema-registry", value_name = "URL", value_parser = http_registry::url, conflicts_with = "no_decode")]
    pub(super) registry_url: Option<Url>,
    #[command(flatten)]
    pub(super) connect: Connect,
    #[command(flatten)]
    pub(super) registry_login: RegistryLogin,
}

impl Args {
    pub(super) fn selection(&self) -> Result<Selection, String> {
        match self.regex {
            true => Selection::patterns(&self.topics),
            false => Selection::named(&self.topics, &self.partitions),
        }
    }

    pub(super) fn record_filter(&self) -> Result<RecordFilter, Failure> {
        let (key, text) = (self.match_key.as_deref(), self.grep.as_deref());
        Ok(RecordFilter::new(key, text, self.filter.as_deref())?)
    }

    pub(super) fn start(&self) -> Position {
        if self.from_beginning {
            Position::Start
        } else {
            self.offset
        }
    }

    /// Refuses a format that prints nothing of a record if a group would lose the records, and
    /// otherwise warns about it.
    pub(super) fn check_format(&self) -> Result<(), Failure> {
        let template = self.template();
        let has_group = self.group.is_some() || self.queue.is_some();
        if has_group && template.has_word_instead_of_value() {
            let why = "--format does not print the values, so the group would lose them: a \
                       specifier has one letter; use %v for the value, or put a space after the \
                       specifier";
            return Err(Failure::Usage(why.to_owned()));
        }
        let why = "--format prints nothing of the records";
        let fix = r"use `json`, or a template with specifiers such as '%k %v\n'";
        match template.is_constant() {
            true if has_group => {
                return Err(Failure::Usage(format!(
                    "{why}, so the group would lose them: {fix}"
                )));
            }
            true => notice!("ottla: {why}: {fix}"),
            false => {}
        }
        Ok(())
    }

    /// Returns the output format. The default shows the topic if there can be several.
    pub(super) fn template(&self) -> Template {
        let has_several = self.regex || self.topics.len() > 1;
        let default = if has_several { r"%t\t%v\n" } else { r"%v\n" };
        let default = || default.parse().expect("the default templates are valid");
        self.format.clone().unwrap_or_else(default)
    }
}
