//! The options that are flags in the CLI and query parameters in the gateway.

use encoding_rs::{Encoding, UTF_8};
use ottla_admin_client::registry::escape;
use ottla_admin_client::serdes::Part;
use ottla_config::lenient;
use ottla_notation::escape::unescape;
use ottla_notation::value;
use ottla_schema::JsonEncoding;
use ottla_schema::text::TextOptions;

/// Where the input comes from. It decides only how messages spell options.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Frontend {
    /// `ottla produce`.
    #[default]
    Cli,
    /// The gateway's `/v1` API.
    Gateway,
    /// The REST Proxy API, which has no options.
    RestProxy,
    /// The console's form, which has no options.
    Console,
}

impl Frontend {
    /// Spells an option such as `skip-lines` or `encoding utf-16le`.
    pub(crate) fn option(self, option: &str) -> String {
        match (self, option.split_once(' ')) {
            (Self::Cli, _) => format!("--{option}"),
            (_, Some((name, value))) => format!("{}={value}", name.replace('-', "_")),
            (_, None) => format!("the parameter {}", option.replace('-', "_")),
        }
    }

    /// Names the options that store input without decoding it.
    pub(crate) const fn raw_input(self) -> &'static str {
        match self {
            Self::Cli => {
                "--raw (a record for each line) or --file FILE (one record) instead of a format flag"
            }
            _ => "format=raw",
        }
    }

    /// Spells an option with a value from the input, quoted for a shell or a URL.
    pub(crate) fn setting(self, name: &str, text: &str) -> String {
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "_-.,".contains(it);
        let quoted = match self {
            _ if text.chars().all(is_plain) => text.to_owned(),
            Self::Cli => value::shell_quote(&value::shown(text)),
            _ => escape(text),
        };
        self.option(&format!("{name} {quoted}"))
    }

    /// Says how to encode a key or a value with a subject's schema.
    pub(crate) fn schema_advice(self, part: Part, subject: &str) -> String {
        match (self, part) {
            (Self::Console, _) => "select the format schema".to_owned(),
            (Self::RestProxy, _) => format!(
                "use the Content-Type of the schema's format, and pass {}_schema_id",
                part.name()
            ),
            (_, Part::Key) => format!("pass {}", self.option(&format!("key-schema {subject}"))),
            (_, Part::Value) => format!("pass {}", self.option(&format!("schema {subject}"))),
        }
    }
}

/// How input is read and converted.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The front end.
    pub frontend: Frontend,
    /// Whether to keep the results in which the gateway differs from the CLI, and warn about them.
    pub has_gateway_rules: bool,
    /// The character encoding of input without a byte-order mark.
    pub encoding: Option<&'static Encoding>,
    /// The field or column that is the key.
    pub key_field: Option<String>,
    /// A table's separator, which is otherwise detected.
    pub separator: Option<char>,
    /// The names of the columns, if the table has no header.
    pub columns: Vec<String>,
    /// The number of lines above the table.
    pub skip_lines: u32,
    /// Whether to trim the spaces around a cell, outside its quotes.
    pub trims: bool,
    /// How cells become typed values.
    pub text: TextOptions,
    /// How JSON spells Avro values.
    pub json: JsonEncoding,
}

/// Returns the warning for a result of the gateway's rules that the CLI would not give.
pub(crate) fn rules_differ(result: &str, by_cli: &str) -> String {
    format!("{result}; `ottla produce` {by_cli}, and so does the parameter rules=cli")
}

/// Parses the name of a JSON encoding.
///
/// # Errors
/// Lists the names.
pub fn json_encoding(text: &str) -> Result<JsonEncoding, String> {
    let words = [("plain", JsonEncoding::Plain), ("avro", JsonEncoding::Avro)];
    value::find_word(words.into_iter(), text).map_err(|_| "expected plain or avro".to_owned())
}

/// Parses the name of a character encoding.
///
/// # Errors
/// Lists common names.
pub fn encoding(text: &str) -> Result<&'static Encoding, String> {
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

/// Parses a separator: a character, an escape or a word like `tab`.
///
/// # Errors
/// Lists common separators.
pub fn separator(text: &str) -> Result<char, String> {
    // Do not trim a one-character value, which may itself be a tab or a space.
    let text = if text.len() == 1 {
        text
    } else {
        lenient::unquoted(text)
    };
    let words = [
        ("tab", '\t'),
        ("comma", ','),
        ("semicolon", ';'),
        ("pipe", '|'),
        ("space", ' '),
    ];
    match String::from_utf8(unescape(text)).map(|it| it.parse::<char>()) {
        Ok(Ok(one)) if !one.is_alphanumeric() && !"\"\r\n\0".contains(one) => Ok(one),
        _ => value::find_word(words.into_iter(), text)
            .map_err(|_| "expected one character like , ; | or the word tab".to_owned()),
    }
}
