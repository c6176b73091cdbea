//! The arguments of `ottla produce` that control how JSON and CSV input is parsed.

use encoding_rs::Encoding;
use ottla_cli_common::connect::Failure;
use ottla_config::lenient::unquoted;
use ottla_notation::value;
use ottla_record_input::options::{Options, encoding, json_encoding, separator};
use ottla_schema::JsonEncoding;
use ottla_schema::text::{DateFormat, TextOptions};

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
    /// With --json-values or --csv: the field or column to use as the key, like id or customer.id.
    /// It also remains in the value.
    #[arg(long, visible_alias = "key-column", value_name = "NAME", value_parser = value::name, conflicts_with = "key")]
    key_field: Option<String>,
    /// The encoding of input without a byte-order mark, like windows-1252, utf-16le or shift_jis
    /// (default: UTF-8).
    #[arg(long, value_name = "NAME", value_parser = encoding, help_heading = None)]
    encoding: Option<&'static Encoding>,
    /// With --csv: the separator, as one character or `tab`. By default it is read from a `sep=`
    /// line or detected in the header (comma, semicolon, pipe or tab).
    #[arg(long, visible_alias = "delimiter", value_name = "CHARACTER", value_parser = separator)]
    separator: Option<char>,
    /// With --csv: the column names, for input without a header.
    #[arg(long, value_delimiter = ',', value_name = "NAME,...", value_parser = value::name)]
    columns: Vec<String>,
    /// With --csv: skip this many leading lines, such as a title.
    #[arg(long, value_name = "COUNT", value_parser = value::number(0, u32::MAX))]
    skip_lines: Option<u32>,
    /// With --csv: trim the spaces around cells, outside their quotes.
    #[arg(long)]
    trim: bool,
    /// With --csv: a cell that means null, like NULL or N/A; may be repeated.
    #[arg(long, value_name = "TEXT")]
    null: Vec<String>,
    /// With --csv and a schema: numbers are written like 1.234,5.
    #[arg(long)]
    decimal_comma: bool,
    /// With --csv and a schema: the notation of dates and timestamps, like %d.%m.%Y or %m/%d/%Y.
    #[arg(long, value_name = "FORMAT", value_parser = |text: &str| unquoted(text).parse::<DateFormat>())]
    date_format: Option<DateFormat>,
    /// With --csv and a schema: a number in a date or time field counts that type's units, like
    /// days since 1970.
    #[arg(long)]
    time_counts: bool,
    /// With an Avro schema: a string in a decimal field spells a number (plain), or has one
    /// character for each byte (avro).
    #[arg(long, value_name = "ENCODING", value_parser = json_encoding)]
    json_encoding: Option<JsonEncoding>,
    /// Print the key and value of each record as they would be stored, and write nothing. A broker
    /// is contacted only with a schema.
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl InputFormat {
    /// Returns whether the input is JSON or CSV rather than plain lines.
    pub(super) fn is_structured(&self) -> bool {
        self.json || self.json_values || self.csv
    }

    pub(super) fn options(&self) -> Options {
        Options {
            encoding: self.encoding,
            key_field: self.key_field.clone(),
            separator: self.separator,
            columns: self.columns.clone(),
            skip_lines: self.skip_lines.unwrap_or(0),
            trims: self.trim,
            text: TextOptions {
                has_decimal_comma: self.decimal_comma,
                date_format: self.date_format.clone(),
                null_markers: self.null.clone(),
                has_time_counts: self.time_counts,
            },
            json: self.json_encoding.unwrap_or_default(),
            ..Options::default()
        }
    }

    /// Rejects flags that have no effect with the selected input format.
    pub(super) fn check(&self, has_schema: bool) -> Result<(), Failure> {
        let (json, csv) = ((self.json, "--json"), (self.csv, "--csv"));
        let schema = (has_schema, "--schema or --key-schema");
        let cells = (
            self.csv && has_schema,
            "--csv, and --schema or --key-schema",
        );
        let flags = [
            ("--keep-partitions", self.keep_partitions, json),
            ("--new-timestamps", self.new_timestamps, json),
            (
                "--key-field",
                self.key_field.is_some(),
                (self.json_values || self.csv, "--json-values or --csv"),
            ),
            ("--separator", self.separator.is_some(), csv),
            ("--columns", !self.columns.is_empty(), csv),
            ("--skip-lines", self.skip_lines.is_some(), csv),
            ("--trim", self.trim, csv),
            ("--null", !self.null.is_empty(), csv),
            ("--decimal-comma", self.decimal_comma, cells),
            ("--date-format", self.date_format.is_some(), cells),
            ("--time-counts", self.time_counts, cells),
            ("--json-encoding", self.json_encoding.is_some(), schema),
        ];
        let idle = flags
            .into_iter()
            .find(|(_, is_given, (applies, _))| *is_given && !applies);
        idle.map_or(Ok(()), |(flag, _, (_, needed))| {
            Err(Failure::Usage(format!("{flag} needs {needed}")))
        })
    }
}
