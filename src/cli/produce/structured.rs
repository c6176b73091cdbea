//! Parses JSON or CSV input into records, according to the command-line arguments.

use std::io::Read;

use ottla_command::connect::Failure;

use super::csv_table::Table;
use super::encoding::Encoders;
use super::json_key;
use super::json_values::{JsonValues, compact};
use super::shape::InputFormat;
use crate::decoded::DecodingReader;
use crate::record_json;
use crate::record_json::ParsedRecord;

const ENCODING: &str =
    "specify the input's encoding, like --encoding windows-1252 or --encoding utf-16le";
const OWN_JSON: &str = "--json expects the output of `ottla consume --format json`; use \
                        --json-values for any other JSON";

/// Calls `take` with each record and its line number, stopping at the first error. Returns warnings
/// about the input.
pub(super) fn read(
    input: impl Read,
    shape: &InputFormat,
    encoders: &Encoders,
    mut take: impl FnMut(u64, ParsedRecord) -> Result<(), Failure>,
) -> Result<Vec<String>, Failure> {
    let text = DecodingReader::new(input, shape.encoding, ENCODING);
    let (mut records, mut without_key) = (0_u64, 0_u64);
    let mut count = |line, record: ParsedRecord| {
        records += 1;
        without_key += u64::from(record.key.is_none());
        take(line, record)
    };
    let mut notes = if shape.csv {
        csv(text, shape, encoders, &mut count)?
    } else {
        json(text, shape, encoders, &mut count)?
    };

    if records == 0 {
        notes.push("the input has no records".to_owned());
    }
    if let Some(field) = shape.key_field.as_ref().filter(|_| without_key > 0) {
        notes.push(format!(
            "records without a key because `{field}` is empty: {without_key} of {records}"
        ));
    }
    Ok(notes)
}

pub(super) fn input_error(problem: String) -> Failure {
    Failure::Data {
        what: "standard input".to_owned(),
        problem,
    }
}

fn csv(
    text: DecodingReader<impl Read>,
    shape: &InputFormat,
    encoders: &Encoders,
    take: &mut impl FnMut(u64, ParsedRecord) -> Result<(), Failure>,
) -> Result<Vec<String>, Failure> {
    let Some(mut table) = Table::open(text, shape).map_err(input_error)? else {
        return Ok(Vec::new());
    };
    while let Some((line, record)) = table.next().map_err(input_error)? {
        let record = encoders
            .encode(record)
            .map_err(|problem| input_error(format!("line {line}: {problem}")))?;
        take(line, record)?;
    }
    Ok(table.take_notes())
}

fn json(
    text: DecodingReader<impl Read>,
    shape: &InputFormat,
    encoders: &Encoders,
    take: &mut impl FnMut(u64, ParsedRecord) -> Result<(), Failure>,
) -> Result<Vec<String>, Failure> {
    let mut values = JsonValues::new(text);
    let (mut number, mut note) = (0_u64, None);
    while let Some((line, json)) = values.next().map_err(input_error)? {
        number += 1;
        let record = if shape.json {
            parse_consumed_record(&json, shape)
        } else {
            parse_json_value(json, shape)
        };
        let element = || {
            if values.is_array() {
                format!(", element {number}")
            } else {
                String::new()
            }
        };
        let record = record
            .and_then(|record| encoders.encode(record))
            .map_err(|problem| input_error(format!("line {line}{}: {problem}", element())))?;
        note =
            if number == 1 && shape.json_values && !encoders.encodes_values() && !values.is_array()
            {
                wrapped_array_hint(&record)
            } else {
                None
            };
        take(line, record)?;
    }
    Ok(note.map(str::to_owned).into_iter().collect())
}

fn parse_consumed_record(json: &[u8], shape: &InputFormat) -> Result<ParsedRecord, String> {
    let mut record =
        record_json::parse(json).map_err(|problem| format!("{problem}; {OWN_JSON}"))?;
    if shape.keep_partitions && record.partition.is_none() {
        return Err("`partition` is missing, which --keep-partitions needs".to_owned());
    }
    record.partition = record.partition.filter(|_| shape.keep_partitions);
    record.timestamp = record.timestamp.filter(|_| !shape.new_timestamps);
    Ok(record)
}

fn parse_json_value(mut json: Vec<u8>, shape: &InputFormat) -> Result<ParsedRecord, String> {
    compact(&mut json);
    let key = shape
        .key_field
        .as_ref()
        .map(|field| json_key::key(&json, field))
        .transpose()?
        .flatten();
    Ok(ParsedRecord {
        key,
        value: Some(json.into()),
        ..ParsedRecord::default()
    })
}

/// Returns a hint if the input is a single object that wraps an array of objects, as web APIs often
/// return.
fn wrapped_array_hint(only: &ParsedRecord) -> Option<&'static str> {
    let has_list = only
        .value
        .as_deref()
        .unwrap_or_default()
        .windows(4)
        .any(|four| four == b"\":[{");
    has_list.then_some(
        "the input is a single object, so it becomes one record: use `jq .NAME` to extract an \
         array from it",
    )
}
