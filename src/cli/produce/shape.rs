//! The arguments of `ottla produce` that say how JSON and CSV are read.

use encoding_rs::{Encoding, UTF_8};

use crate::cli::connect::Failure;
use crate::cli::escape::unescape;
use crate::cli::value;
use crate::config::lenient;

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "JSON and CSV")]
#[command(group(clap::ArgGroup::new("form").args(["json", "json_values", "csv"])
    .conflicts_with_all(["key_separator", "tombstone", "raw"])))]
pub(super) struct Shape {
    /// The input is records as `ottla consume --format json` prints them, one after another or in an array.
    #[arg(long, conflicts_with = "key")]
    pub(super) json: bool,
    /// The input is JSON of your own: each value, or each element of one array, becomes a record's value.
    #[arg(long)]
    pub(super) json_values: bool,
    /// The input is a table with a header: each row becomes a JSON object whose fields are strings.
    #[arg(long)]
    pub(super) csv: bool,
    /// With --json: write each record to the partition that it names, and not by its key.
    #[arg(long, conflicts_with = "partition")]
    pub(super) keep_partitions: bool,
    /// With --json: give the records the present time, and not the one that they name.
    #[arg(long)]
    pub(super) new_timestamps: bool,
    /// With --json-values or --csv: the field or column that is the key. It stays in the value, too.
    #[arg(long, visible_alias = "key-column", value_name = "NAME", value_parser = value::name, conflicts_with = "key")]
    pub(super) key_field: Option<String>,
    /// The encoding of input without a byte-order mark, like windows-1252, utf-16le or shift_jis. Left out: UTF-8.
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    pub(super) encoding: Option<&'static Encoding>,
    /// With --csv: one character, or `tab`. Left out: what a `sep=` line says, or the one of , ; | and tab that the
    /// header has.
    #[arg(long, visible_alias = "delimiter", value_name = "CHARACTER", value_parser = separator)]
    pub(super) separator: Option<u8>,
    /// With --csv: the names of the columns, for input that has no header.
    #[arg(long, value_delimiter = ',', value_name = "NAME,...", value_parser = value::name)]
    pub(super) columns: Vec<String>,
    /// With --csv: pass over so many lines at the beginning, like a title.
    #[arg(long, value_name = "COUNT", value_parser = value::number(0, u32::MAX))]
    pub(super) skip_lines: Option<u32>,
    /// With --csv: drop the spaces around cells, outside their quotes.
    #[arg(long)]
    pub(super) trim: bool,
    /// Print the key and value of each record that JSON or CSV would make. No broker is asked.
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl Shape {
    /// Whether the input is JSON or CSV, and not plain lines.
    pub(super) fn is_structured(&self) -> bool {
        self.json || self.json_values || self.csv
    }

    /// Refuses a flag that would have no effect.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let (json, csv) = ((self.json, "--json"), (self.csv, "--csv"));
        let any = (self.is_structured(), "--json, --json-values or --csv");
        let flags = [
            ("--keep-partitions", self.keep_partitions, json),
            ("--new-timestamps", self.new_timestamps, json),
            ("--key-field", self.key_field.is_some(), (self.json_values || self.csv, "--json-values or --csv")),
            ("--encoding", self.encoding.is_some(), any),
            ("--separator", self.separator.is_some(), csv),
            ("--columns", !self.columns.is_empty(), csv),
            ("--skip-lines", self.skip_lines.is_some(), csv),
            ("--trim", self.trim, csv),
            ("--dry-run", self.dry_run, any),
        ];
        let idle = flags.into_iter().find(|(_, is_given, (applies, _))| *is_given && !applies);
        idle.map_or(Ok(()), |(flag, _, (_, needed))| Err(Failure::Usage(format!("{flag} needs {needed}"))))
    }
}

fn encoding(text: &str) -> Result<&'static Encoding, String> {
    let name = lenient::normalize_dashes(text).to_lowercase();
    let label = match name.as_str() {
        // To browsers, whose names the decoder has, ASCII means Windows-1252.
        "ascii" | "us-ascii" | "utf-8-sig" => return Ok(UTF_8),
        "latin-1" => "latin1",
        "utf16" => "utf-16",
        "cp932" => "shift_jis",
        "macroman" | "mac-roman" => "macintosh",
        other => other,
    };
    Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(|| {
        "an encoding like utf-8, utf-16le, windows-1252, iso-8859-15 or shift_jis is wanted; iconv converts others"
            .to_owned()
    })
}

fn separator(text: &str) -> Result<u8, String> {
    // A tab or a space that stands alone is the value, and nothing around one.
    let text = if text.len() == 1 { text } else { lenient::unquoted(text) };
    let words = [("tab", b'\t'), ("comma", b','), ("semicolon", b';'), ("pipe", b'|'), ("space", b' ')];
    match unescape(text)[..] {
        [byte] if byte.is_ascii() && !byte.is_ascii_alphanumeric() && !b"\"\r\n\0".contains(&byte) => Ok(byte),
        _ => value::find_word(words.into_iter(), text)
            .map_err(|_| "one character like , ; | is wanted, or the word tab".to_owned()),
    }
}
