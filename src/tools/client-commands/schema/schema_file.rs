//! Reads a schema from a file or from standard input.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use ottla_cli_common::connect::Failure;
use ottla_config::lenient;
use ottla_schema::SCHEMA_BYTES_MAX;

pub(super) const TYPES: &[&str] = &["AVRO", "PROTOBUF", "JSON"];
/// A file in UTF-16 is twice as large as its text.
const FILE_BYTES_MAX: usize = 2 * SCHEMA_BYTES_MAX + 2;

/// Returns the schema type that a file's extension implies.
pub(super) fn type_of(path: &Path) -> Option<&'static str> {
    match &*path
        .extension()
        .and_then(OsStr::to_str)?
        .to_ascii_lowercase()
    {
        "avsc" => Some("AVRO"),
        "proto" => Some("PROTOBUF"),
        "json" => Some("JSON"),
        _ => None,
    }
}

/// Returns the text of a file, or of standard input if `path` is `-`.
pub(super) fn read(path: &Path) -> Result<String, Failure> {
    let (name, input): (_, io::Result<Box<dyn Read>>) = match path == Path::new("-") {
        true => ("standard input".to_owned(), Ok(Box::new(io::stdin()))),
        false => (
            path.display().to_string(),
            File::open(path).map(|it| Box::new(it) as _),
        ),
    };
    let mut bytes = Vec::new();
    let read = input.and_then(|it| it.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    let text = match read {
        Err(error) => return Err(Failure::Usage(format!("{name}: {error}"))),
        Ok(length) if length > FILE_BYTES_MAX => Err(format!(
            "a schema may have at most {SCHEMA_BYTES_MAX} bytes"
        )),
        Ok(_) => lenient::decode(&bytes).map_err(|error| error.to_string()),
    };
    text.map_err(|problem| Failure::Data {
        what: name,
        problem,
    })
}
