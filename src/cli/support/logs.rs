//! The ends of a broker's logs.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::time::Duration;

use crate::cli::host::program;

/// How much of a file's beginning tells whether it is text.
const HEAD_BYTES: u64 = 4096;
/// No line of the journal is shorter, so `bytes / this` lines are enough.
const LINE_BYTES_MIN: usize = 100;

/// Returns the last bytes of a service's journal.
pub(super) fn journal(unit: &str, bytes_max: usize, patience: Duration) -> Result<String, String> {
    let (unit, lines) = (format!("--unit={unit}"), format!("--lines={}", bytes_max / LINE_BYTES_MIN));
    let arguments = [&unit, &lines, "--output=short-iso-precise", "--no-pager", "--quiet"];
    let bytes = program::output("journalctl", &arguments, patience, bytes_max);
    let bytes = bytes.map_err(|why| format!("{why}; --log FILE adds a log, and --unit names another service"))?;
    Ok(whole_lines(&bytes, bytes.len() == bytes_max))
}

/// Returns the last bytes of a file.
pub(super) fn file(path: &Path, bytes_max: usize) -> Result<String, String> {
    let read = || -> io::Result<String> {
        let (mut file, mut bytes) = (File::open(path)?, Vec::new());
        file.by_ref().take(HEAD_BYTES).read_to_end(&mut bytes)?;
        // A partition's log is called .log too, and has records.
        if bytes.contains(&0) {
            return Err(io::Error::other("it is no text; unpack a compressed log first"));
        }
        let start = file.metadata()?.len().saturating_sub(bytes_max as u64);
        file.seek(SeekFrom::Start(start))?;
        bytes.clear();
        file.take(bytes_max as u64).read_to_end(&mut bytes)?;
        Ok(whole_lines(&bytes, start > 0))
    };
    read().map_err(|error| format!("{}: {error}", path.display()))
}

/// Drops a first line that was cut: the rest of a secret in it would not be recognised.
fn whole_lines(bytes: &[u8], is_cut: bool) -> String {
    let text = String::from_utf8_lossy(bytes);
    match is_cut {
        true => format!("(earlier lines are left out)\n{}", text.split_once('\n').unwrap_or_default().1),
        false => text.into_owned(),
    }
}
