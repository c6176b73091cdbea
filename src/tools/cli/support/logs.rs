//! Reads the tail of a broker's log files and systemd journal.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::time::Duration;

use crate::host::program;

/// The number of leading bytes that are inspected to decide whether a file is text.
const HEAD_BYTES: u64 = 4096;
/// A lower bound on the length of a journal line, used to convert the byte limit into a line count.
const LINE_BYTES_MIN: usize = 100;

/// Returns the last bytes of a service's journal.
pub(super) fn journal(unit: &str, bytes_max: usize, patience: Duration) -> Result<String, String> {
    let (unit, lines) = (
        format!("--unit={unit}"),
        format!("--lines={}", bytes_max / LINE_BYTES_MIN),
    );
    let arguments = [
        &unit,
        &lines,
        "--output=short-iso-precise",
        "--no-pager",
        "--quiet",
    ];
    let bytes = program::output("journalctl", &arguments, patience, bytes_max);
    let bytes = bytes.map_err(|why| {
        format!("{why}; use --log FILE to add a log file, or --unit to select another service")
    })?;
    Ok(whole_lines(&bytes, bytes.len() == bytes_max))
}

/// Returns the last bytes of a file.
pub(super) fn file(path: &Path, bytes_max: usize) -> Result<String, String> {
    let read = || -> io::Result<String> {
        let (mut file, mut bytes) = (File::open(path)?, Vec::new());
        file.by_ref().take(HEAD_BYTES).read_to_end(&mut bytes)?;
        // Reject binary files: partition segments also end in `.log`, and they contain records.
        if bytes.contains(&0) {
            return Err(io::Error::other(
                "not a text file; decompress a compressed log first",
            ));
        }
        let start = file.metadata()?.len().saturating_sub(bytes_max as u64);
        file.seek(SeekFrom::Start(start))?;
        bytes.clear();
        file.take(bytes_max as u64).read_to_end(&mut bytes)?;
        Ok(whole_lines(&bytes, start > 0))
    };
    read().map_err(|error| format!("{}: {error}", path.display()))
}

/// Drops the first line if it was truncated, because the redactor would not recognize a partial
/// secret in it.
fn whole_lines(bytes: &[u8], is_cut: bool) -> String {
    let text = String::from_utf8_lossy(bytes);
    match is_cut {
        true => format!(
            "(earlier lines omitted)\n{}",
            text.split_once('\n').unwrap_or_default().1
        ),
        false => text.into_owned(),
    }
}
