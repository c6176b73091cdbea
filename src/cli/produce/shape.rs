//! The arguments of `ottla produce` that control how JSON and CSV input is parsed.

use encoding_rs::{Encoding, UTF_8};
use ottla_command::connect::Failure;
use ottla_command::escape::unescape;
use ottla_command::value;
use ottla_config::lenient;

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "JSON and CSV")]
#[command(group(clap::ArgGroup::new("form").args(["json", "json_values", "csv"])
    .conflicts_with_all(["key_separator", "tombstone", "raw"])))]
pub(super) struct InputFormat {
    /// Read records in the format of `ottla consume --format json`, as a sequence or an array.
    #[arg(long, conflicts_with = "key")]
    pub(super) json: bool,
    /// Read arbitrary JSON: each top-level value, or each element of a single array, becomes a
    /// record value.
    #[arg(long)]
    pub(super) json_values: bool,
    /// Read CSV with a header: each row becomes a JSON object with string fields.
    #[arg(long)]
    pub(super) csv: bool,
    /// With --json: write each record to its original partition instead of partitioning by key.
    #[arg(long, conflicts_with = "partition")]
    pub(super) keep_partitions: bool,
    /// With --json: use the current time instead of each record's original timestamp.
    #[arg(long)]
    pub(super) new_timestamps: bool,
    /// With --json-values or --csv: the field or column to use as the key. It also remains in the
    /// value.
    #[arg(long, visible_alias = "key-column", value_name = "NAME", value_parser = value::name, conflicts_with = "key")]
    pub(super) key_field: Option<String>,
    /// The encoding of input without a byte-order mark, like windows-1252, utf-16le or shift_jis
    /// (default: UTF-8).
    #[arg(long, value_name = "NAME", value_parser = encoding)]
    pub(super) encoding: Option<&'static Encoding>,
    /// With --csv: the separator, as one character or `tab`. By default it is read from a `sep=`
    /// line or detected in the header (comma, semicolon, pipe or tab).
    #[arg(long, visible_alias = "delimiter", value_name = "CHARACTER", value_parser = separator)]
    pub(super) separator: Option<u8>,
    /// With --csv: the column names, for input without a header.
    #[arg(long, value_delimiter = ',', value_name = "NAME,...", value_parser = value::name)]
    pub(super) columns: Vec<String>,
    /// With --csv: skip this many leading lines, such as a title.
    #[arg(long, value_name = "COUNT", value_parser = value::number(0, u32::MAX))]
    pub(super) skip_lines: Option<u32>,
    /// With --csv: trim the spaces around cells, outside their quotes.
    #[arg(long)]
    pub(super) trim: bool,
    /// Print the key and value of each record parsed from JSON or CSV, without contacting a broker.
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl InputFormat {
    /// Returns whether the input is JSON or CSV rather than plain lines.
    pub(super) fn is_structured(&self) -> bool {
        self.json || self.json_values || self.csv
    }

    /// Rejects flags that have no effect with the selected input format.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let (json, csv) = ((self.json, "--json"), (self.csv, "--csv"));
        let any = (self.is_structured(), "--json, --json-values or --csv");
        let flags = [
            ("--keep-partitions", self.keep_partitions, json),
            ("--new-timestamps", self.new_timestamps, json),
            (
                "--key-field",
                self.key_field.is_some(),
                (self.json_values || self.csv, "--json-values or --csv"),
            ),
            ("--encoding", self.encoding.is_some(), any),
            ("--separator", self.separator.is_some(), csv),
            ("--columns", !self.columns.is_empty(), csv),
            ("--skip-lines", self.skip_lines.is_some(), csv),
            ("--trim", self.trim, csv),
            ("--dry-run", self.dry_run, any),
        ];
        let idle = flags
            .into_iter()
            .find(|(_, is_given, (applies, _))| *is_given && !applies);
        idle.map_or(Ok(()), |(flag, _, (_, needed))| {
            Err(Failure::Usage(format!("{flag} needs {needed}")))
        })
    }
}

fn encoding(text: &str) -> Result<&'static Encoding, String> {
    let name = lenient::normalize_dashes(text).to_lowercase();
    let label = match name.as_str() {
        // encoding_rs uses the WHATWG labels, in which ASCII is an alias of Windows-1252.
        "ascii" | "us-ascii" | "utf-8-sig" => return Ok(UTF_8),
        "latin-1" => "latin1",
        "utf16" => "utf-16",
        "cp932" => "shift_jis",
        "macroman" | "mac-roman" => "macintosh",
        other => other,
    };
    Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(|| {
        "expected an encoding like utf-8, utf-16le, windows-1252, iso-8859-15 or shift_jis; \
         convert others with iconv"
            .to_owned()
    })
}

fn separator(text: &str) -> Result<u8, String> {
    // Do not trim a one-character value, which may itself be a tab or a space.
    let text = if text.len() == 1 {
        text
    } else {
        lenient::unquoted(text)
    };
    let words = [
        ("tab", b'\t'),
        ("comma", b','),
        ("semicolon", b';'),
        ("pipe", b'|'),
        ("space", b' '),
    ];
    match unescape(text)[..] {
        [byte]
            if byte.is_ascii() && !byte.is_ascii_alphanumeric() && !b"\"\r\n\0".contains(&byte) =>
        {
            Ok(byte)
        }
        _ => value::find_word(words.into_iter(), text)
            .map_err(|_| "expected one character like , ; | or the word tab".to_owned()),
    }
}
