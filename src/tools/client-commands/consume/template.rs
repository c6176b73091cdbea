//! Record output formats: a template with `%` specifiers, or JSON.

use std::io::{self, Write};
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ottla_admin_client::serdes::Part;
use ottla_config::lenient;
use ottla_notation::escape::escape;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::record::Record;

use crate::record_json;
use crate::record_json::{DecodedParts, RecordOrigin};

/// A record to print, with its batch and partition metadata.
pub(super) struct RecordContext<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: i32,
    pub(super) batch: &'a BatchHeader,
    pub(super) record: &'a Record,
    pub(super) decoded: &'a DecodedParts,
    /// The partition's log start offset at the time of the fetch.
    pub(super) log_start: i64,
    pub(super) last_stable: i64,
    pub(super) high_watermark: i64,
}

impl RecordContext<'_> {
    /// Returns the key or value that is printed in this encoding.
    fn bytes(&self, part: Part, encoding: Encoding) -> Option<&[u8]> {
        let (decoded, original) = match part {
            Part::Key => (&self.decoded.key, &self.record.key),
            Part::Value => (&self.decoded.value, &self.record.value),
        };
        let decoded = decoded.as_deref().filter(|_| encoding == Encoding::Raw);
        decoded.map(str::as_bytes).or(original.as_deref())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Template {
    /// One JSON object per line.
    Json,
    /// A sequence of literal text and record fields.
    Pieces(Vec<Piece>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Piece {
    Text(Vec<u8>),
    /// A record field other than the key or value, identified by its specifier letter.
    Field(char),
    Key(Encoding),
    Value(Encoding),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Raw,
    Hex,
    Base64,
}

const FIELDS: &str = "tpoedhHKVaxy[|]";

impl FromStr for Template {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if lenient::unquoted(text).eq_ignore_ascii_case("json") {
            return Ok(Self::Json);
        }
        let mut pieces = Vec::new();
        let mut plain = Vec::new();
        let mut rest = text.chars();
        while let Some(c) = rest.next() {
            let piece = match c {
                '\\' => {
                    plain.push(escape(&mut rest)?);
                    continue;
                }
                '%' => match rest
                    .next()
                    .ok_or("trailing % in the template: use %% for a percent sign")?
                {
                    '%' => {
                        plain.push(b'%');
                        continue;
                    }
                    'k' => Piece::Key(encoding(&mut rest)?),
                    'v' => Piece::Value(encoding(&mut rest)?),
                    field if FIELDS.contains(field) => Piece::Field(field),
                    other => return Err(format!("unknown specifier %{other}; see --help")),
                },
                other => {
                    plain.extend_from_slice(other.encode_utf8(&mut [0; 4]).as_bytes());
                    continue;
                }
            };
            if !plain.is_empty() {
                pieces.push(Piece::Text(std::mem::take(&mut plain)));
            }
            pieces.push(piece);
        }
        if !plain.is_empty() {
            pieces.push(Piece::Text(plain));
        }
        Ok(Self::Pieces(pieces))
    }
}

fn encoding(rest: &mut std::str::Chars<'_>) -> Result<Encoding, String> {
    let Some(inside) = rest.as_str().strip_prefix('{') else {
        return Ok(Encoding::Raw);
    };
    let (name, behind) = inside.split_once('}').ok_or("unclosed { in the template")?;
    let encoding = match name {
        "hex" => Encoding::Hex,
        "base64" => Encoding::Base64,
        _ => {
            return Err(format!(
                "unknown encoding {{{name}}}: expected {{hex}} or {{base64}}"
            ));
        }
    };
    *rest = behind.chars();
    Ok(encoding)
}

impl Template {
    /// Returns whether this is literal text without any specifier.
    pub(super) fn is_constant(&self) -> bool {
        matches!(self, Self::Pieces(all) if all.iter().all(|it| matches!(it, Piece::Text(_))))
    }

    /// Returns whether this omits the value and has a word such as `%payload`, which means `%p`
    /// followed by text.
    pub(super) fn has_word_instead_of_value(&self) -> bool {
        let Self::Pieces(pieces) = self else {
            return false;
        };
        let is_word = |pair: &[Piece]| match pair {
            [
                Piece::Field('a'..='z' | 'A'..='Z') | Piece::Key(Encoding::Raw),
                Piece::Text(text),
            ] => text
                .get(..2)
                .is_some_and(|it| it.iter().all(u8::is_ascii_alphabetic)),
            _ => false,
        };
        pieces.windows(2).any(is_word) && !pieces.iter().any(|it| matches!(it, Piece::Value(_)))
    }

    /// Returns whether the output would show the decoded form of a key or value.
    pub(super) fn shows_decoded(&self, part: Part) -> bool {
        match (self, part) {
            (Self::Json, _) => true,
            (Self::Pieces(pieces), Part::Key) => pieces.contains(&Piece::Key(Encoding::Raw)),
            (Self::Pieces(pieces), Part::Value) => pieces.contains(&Piece::Value(Encoding::Raw)),
        }
    }

    pub(super) fn print(
        &self,
        out: &mut impl Write,
        printed: &RecordContext<'_>,
    ) -> io::Result<()> {
        match self {
            Self::Json => {
                let RecordContext {
                    topic,
                    partition,
                    batch,
                    record,
                    decoded,
                    ..
                } = *printed;
                record_json::print(
                    out,
                    RecordOrigin {
                        topic,
                        partition,
                        leader_epoch: batch.leader_epoch,
                    },
                    record,
                    decoded,
                )
            }
            Self::Pieces(pieces) => pieces
                .iter()
                .try_for_each(|piece| print_piece(out, piece, printed)),
        }
    }
}

fn print_piece(out: &mut impl Write, piece: &Piece, printed: &RecordContext<'_>) -> io::Result<()> {
    match piece {
        Piece::Text(text) => out.write_all(text),
        Piece::Key(encoding) => print_bytes(out, printed.bytes(Part::Key, *encoding), *encoding),
        Piece::Value(encoding) => {
            print_bytes(out, printed.bytes(Part::Value, *encoding), *encoding)
        }
        Piece::Field(letter) => print_field(out, *letter, printed),
    }
}

fn print_field(out: &mut impl Write, letter: char, printed: &RecordContext<'_>) -> io::Result<()> {
    let (record, batch) = (printed.record, printed.batch);
    let length = |part| {
        printed
            .bytes(part, Encoding::Raw)
            .map_or(-1, |b| i64::try_from(b.len()).unwrap_or(i64::MAX))
    };
    let number = match letter {
        't' => return out.write_all(printed.topic.as_bytes()),
        'h' => return print_headers(out, record),
        'p' => i64::from(printed.partition),
        'o' => record.offset,
        'e' => i64::from(batch.leader_epoch),
        'd' => record.timestamp,
        'H' => i64::try_from(record.headers.len()).unwrap_or(i64::MAX),
        'K' => length(Part::Key),
        'V' => length(Part::Value),
        'a' => i64::from(batch.attributes),
        'x' => batch.producer_id,
        'y' => i64::from(batch.producer_epoch),
        '[' => printed.log_start,
        '|' => printed.last_stable,
        ']' => printed.high_watermark,
        other => unreachable!("the template parser accepted the unknown specifier {other}"),
    };
    write!(out, "{number}")
}

fn print_headers(out: &mut impl Write, record: &Record) -> io::Result<()> {
    for (at, header) in record.headers.iter().enumerate() {
        if at > 0 {
            out.write_all(b",")?;
        }
        out.write_all(&header.key)?;
        out.write_all(b"=")?;
        out.write_all(header.value.as_deref().unwrap_or_default())?;
    }
    Ok(())
}

fn print_bytes(out: &mut impl Write, bytes: Option<&[u8]>, encoding: Encoding) -> io::Result<()> {
    let bytes = bytes.unwrap_or_default();
    match encoding {
        Encoding::Raw => out.write_all(bytes),
        Encoding::Hex => bytes.iter().try_for_each(|byte| write!(out, "{byte:02x}")),
        Encoding::Base64 => out.write_all(STANDARD.encode(bytes).as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::compression::Compression;
    use ottla_protocol::record::{BatchBuilder, NewRecord, read_records};
    use serde_json::{Value, json};

    use super::*;

    fn printed(template: &str, key: Option<&[u8]>, value: Option<&[u8]>) -> String {
        let mut builder = BatchBuilder::new(Compression::None);
        let headers: [(&str, Option<&[u8]>); 2] = [("a", Some(b"1")), ("b", None)];
        builder.push(&NewRecord {
            timestamp: 7,
            key,
            value,
            headers: &headers,
        });
        let mut records = read_records(&builder.build(), 1 << 20).unwrap();
        let record = records.next().unwrap().unwrap();
        let printed = RecordContext {
            topic: "t",
            partition: 3,
            batch: records.header(),
            record: &record,
            decoded: &DecodedParts::default(),
            log_start: 1,
            last_stable: 2,
            high_watermark: 4,
        };
        let mut out = Vec::new();
        template
            .parse::<Template>()
            .unwrap()
            .print(&mut out, &printed)
            .unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn each_format_specifier_prints_its_field() {
        assert_eq!(
            printed(r"%t %p %o %k %v\n", Some(b"k"), Some(b"v")),
            "t 3 0 k v\n"
        );
        assert_eq!(
            printed("%e %d %h %H %K %V %a %x %y", None, Some(b"val")),
            "-1 7 a=1,b= 2 -1 3 0 -1 -1"
        );
        assert_eq!(
            printed(r"%[ %| %] %% \t\\\x41", None, None),
            "1 2 4 % \t\\A"
        );
        assert_eq!(
            printed("%k{hex}%v{base64}", Some(b"\x01\xff"), Some(b"any")),
            "01ffYW55"
        );
    }

    #[test]
    fn json_output_encodes_non_utf_8_values_as_base64() {
        let value: Value = serde_json::from_str(&printed("json", None, Some(b"\xff"))).unwrap();
        assert_eq!(value["key"], Value::Null);
        assert_eq!(value["value_base64"], "/w==");
        assert_eq!(value["headers"][0], json!({"name": "a", "value": "1"}));
        assert_eq!(value["offset"], 0);
    }

    #[test]
    fn an_invalid_template_is_rejected() {
        for bad in ["%", "%q", r"\", r"\q", r"\xg1", "%k{", "%k{rot13}"] {
            assert!(bad.parse::<Template>().is_err(), "{bad}");
        }
    }
}
