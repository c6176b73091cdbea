//! Writes a command's output. What a closed pipe means depends on the kind of output:
//!
//! - A report or listing is dropped. The command continues, and exits with its own result.
//! - A product, such as an export or a generated password, is lost, so the command fails.
//! - A [`stream`] ends, and the command exits with code 0.
//!
//! Any other error on standard output, such as a full disk, fails the command.

use std::io::{self, Write};

use ottla_base::platform::was_stdout_closed;
use ottla_base::printable::shown;
use rustix::fs::{OFlags, fcntl_getfl};
use serde_json::Value;
use unicode_width::UnicodeWidthStr as _;

use crate::failure::Failure;

/// Prints a line to standard error like `eprintln!`, which panics if the write fails.
#[macro_export]
macro_rules! notice {
    ($($format:tt)+) => {
        $crate::output::print_stderr(&(format!($($format)+) + "\n"))
    };
}

/// Prints text to standard error. There is nowhere to report a failure, so it is ignored.
pub fn print_stderr(text: &str) {
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Fails if standard output was closed at the start, as with `>&-`, or is read-only. Rust reports
/// writes to it as successful, so a command must call this if its output cannot be lost.
pub fn check_stdout_is_open() -> io::Result<()> {
    if was_stdout_closed() {
        Err(io::Error::other("it was closed when the command started"))
    } else if !fcntl_getfl(io::stdout())?.intersects(OFlags::WRONLY | OFlags::RDWR) {
        Err(io::Error::other("it is open only for reading"))
    } else {
        Ok(())
    }
}

fn write_stdout(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// Prints a report verbatim. The caller must escape any names chosen by clients.
pub fn print_text(text: &str) -> Result<(), Failure> {
    stream::ignore_closed(stream::print_text(text))
}

/// Prints a report as JSON.
pub fn print_json(value: &Value) -> Result<(), Failure> {
    print_text(&json_text(value))
}

/// Prints a report as a table with a header row. Control characters are escaped.
pub fn print_table<const N: usize>(
    columns: [&str; N],
    rows: &[[String; N]],
) -> Result<(), Failure> {
    print_text(&table(columns, rows))
}

/// Prints a command's product verbatim, and fails if the pipe is closed.
pub fn print_product(text: &str) -> Result<(), Failure> {
    check_stdout_is_open()
        .and_then(|()| write_stdout(text))
        .map_err(Failure::lost_product)
}

/// Output that ends when its reader does. A closed pipe is an error whose exit code is 0, so a
/// command that has work left to do or a result to return must not use these functions.
pub mod stream {
    use super::{Failure, Value, json_text, table, write_stdout};
    use crate::exit::Exit;

    /// Turns a closed pipe into `Ok`, so that it cannot hide the failure of a later step.
    pub fn ignore_closed(outcome: Result<(), Failure>) -> Result<(), Failure> {
        match outcome {
            Err(failure) if failure.exit() == Exit::Done => Ok(()),
            outcome => outcome,
        }
    }

    /// Prints text verbatim. The caller must escape any names chosen by clients.
    pub fn print_text(text: &str) -> Result<(), Failure> {
        write_stdout(text).map_err(Failure::stdout)
    }

    /// Pretty-prints a JSON value.
    pub fn print_json(value: &Value) -> Result<(), Failure> {
        print_text(&json_text(value))
    }

    /// Prints a table with a header row. Control characters are escaped.
    pub fn print_table<const N: usize>(
        columns: [&str; N],
        rows: &[[String; N]],
    ) -> Result<(), Failure> {
        print_text(&table(columns, rows))
    }
}

/// Returns a JSON value as indented text that ends with a newline.
#[must_use]
pub fn json_text(value: &Value) -> String {
    let mut text = String::new();
    for c in format!("{value:#}\n").chars() {
        // JSON allows DEL and the C1 control characters unescaped, but terminals interpret them.
        match c {
            '\u{7f}'..='\u{9f}' => text.push_str(&format!("\\u{:04x}", u32::from(c))),
            _ => text.push(c),
        }
    }
    text
}

fn table<const N: usize>(columns: [&str; N], rows: &[[String; N]]) -> String {
    let header = columns.map(ToOwned::to_owned);
    let rows: Vec<[String; N]> = rows
        .iter()
        .map(|row| row.each_ref().map(|cell| shown(cell)))
        .collect();
    let width = |at: usize| {
        std::iter::once(&header)
            .chain(&rows)
            .map(|row| row[at].width())
            .max()
            .unwrap_or(0)
    };
    let widths: [usize; N] = std::array::from_fn(width);

    let mut text = String::new();
    for row in std::iter::once(&header).chain(&rows) {
        let mut line = String::new();
        for (at, cell) in row.iter().enumerate() {
            let pad = widths[at] - cell.width();
            line.push_str(cell);
            line.extend(std::iter::repeat_n(' ', pad + 2));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_columns_fit_their_cells_without_trailing_spaces() {
        let rows = [
            ["a".to_owned(), "1".to_owned()],
            ["längst".to_owned(), String::new()],
        ];
        assert_eq!(
            table(["NAME", "N"], &rows),
            "NAME    N\na       1\nlängst\n"
        );
    }

    #[test]
    fn control_characters_in_table_cells_are_escaped() {
        assert_eq!(
            table(["ID"], &[["x\x1b[2K\ny\u{9b}".to_owned()]]),
            "ID\nx\\u{1b}[2K\\ny\\u{9b}\n"
        );
    }

    #[test]
    fn wide_characters_take_two_columns() {
        let rows = [["注文".to_owned(), "1".to_owned()]];
        assert_eq!(table(["ID", "N"], &rows), "ID    N\n注文  1\n");
    }
}
