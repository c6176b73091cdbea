//! Parses JSON or CSV input into records, according to the command-line arguments.

use std::io::Read;

use ottla_admin_client::serdes::Part;
use ottla_cli_common::connect::Failure;
use ottla_record_input::decoded::DecodingReader;
use ottla_record_input::notes::Notes;
use ottla_record_input::table::Table;
use ottla_record_input::{ConvertError, Converter};

use super::encoding::encode;
use super::json_values::{JsonValues, compact};
use super::shape::InputFormat;
use crate::record_json;
use crate::record_json::ParsedRecord;

const OWN_JSON: &str = "--json expects the output of `ottla consume --format json`; use \
                        --json-values for any other JSON";
const DECODED_IS_IGNORED: &str = "`key_decoded` and `value_decoded` are ignored; if you edited \
                                  them, put their JSON text in `key` or `value`, and pass \
                                  --key-schema or --schema";
const ARRAY_IS_SPLIT: &str = "--json-values makes a record of each element; omit it to read one \
                              array from each line";

/// Calls `take` with each record and its line number, stopping at the first error. Calls `warn` as
/// soon as there is a warning, because the input may never end.
pub(super) fn read(
    input: impl Read,
    shape: &InputFormat,
    mut converter: Converter,
    warn: impl Fn(&str),
    mut take: impl FnMut(u64, ParsedRecord) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut is_empty = true;
    let mut pass_on = |notes: &mut Notes, line, record| {
        is_empty = false;
        notes.take().iter().for_each(|note| warn(note));
        take(line, record)
    };
    if shape.csv {
        csv(input, &mut converter, &mut pass_on)?;
    } else {
        json(input, shape, &mut converter, &mut pass_on)?;
    }

    converter.finish().iter().for_each(|note| warn(note));
    if is_empty {
        warn("the input has no records");
    }
    Ok(())
}

pub(super) fn input_error(problem: String) -> Failure {
    Failure::Data {
        what: "standard input".to_owned(),
        problem,
    }
}

fn csv(
    input: impl Read,
    converter: &mut Converter,
    take: &mut impl FnMut(&mut Notes, u64, ParsedRecord) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let opened = Table::open(input, converter.options().clone(), &mut converter.notes);
    let Some(mut table) = opened.map_err(input_error)? else {
        return Ok(());
    };
    while let Some(row) = table.next_row(&mut converter.notes).map_err(input_error)? {
        let line = row.line;
        let (key, value) = converter
            .row(row)
            .map_err(|problem| input_error(format!("line {line}: {problem}")))?;
        let record = ParsedRecord {
            key,
            value: Some(value),
            ..ParsedRecord::default()
        };
        take(&mut converter.notes, line, record)?;
    }
    Ok(())
}

fn json(
    input: impl Read,
    shape: &InputFormat,
    converter: &mut Converter,
    take: &mut impl FnMut(&mut Notes, u64, ParsedRecord) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut values = JsonValues::new(DecodingReader::with_options(input, converter.options()));
    let keeps_values = shape.json_values && converter.encoder(Part::Value).is_none();
    let (mut number, mut note, mut has_decoded) = (0_u64, None, false);
    while let Some((line, json)) = values.next().map_err(input_error)? {
        number += 1;
        converter.notes.place = Some(match values.is_array() {
            true => ("element", number),
            false => ("line", line),
        });
        let record = if shape.json {
            parse_consumed_record(&json, shape).and_then(|record| encode(converter, record))
        } else {
            convert_json_value(json, converter).map_err(|error| {
                let is_first_element = number == 1 && values.is_array() && !keeps_values;
                match is_first_element && converter.json(Part::Value, "[]".into()).is_ok() {
                    true => format!("{error}; {ARRAY_IS_SPLIT}"),
                    false => error.to_string(),
                }
            })
        };
        let element = || {
            if values.is_array() {
                format!(", element {number}")
            } else {
                String::new()
            }
        };
        let record = record
            .map_err(|problem| input_error(format!("line {line}{}: {problem}", element())))?;
        if record.has_decoded && !has_decoded {
            has_decoded = true;
            converter.notes.add(DECODED_IS_IGNORED);
        }
        note = if number == 1 && keeps_values && !values.is_array() {
            wrapped_array_hint(&record)
        } else {
            None
        };
        take(&mut converter.notes, line, record)?;
    }
    if let Some(note) = note {
        converter.notes.place = None;
        converter.notes.add(note);
    }
    Ok(())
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

fn convert_json_value(
    mut json: Vec<u8>,
    converter: &mut Converter,
) -> Result<ParsedRecord, ConvertError> {
    compact(&mut json);
    Ok(ParsedRecord {
        key: converter.field_key(&json)?,
        value: Some(converter.json(Part::Value, json.into())?),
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
