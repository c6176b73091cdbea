//! Converts CSV rows to JSON objects. Detects the separator and column names, and rejects rows that
//! do not match them.

use std::collections::BTreeSet;
use std::io::Read;

use bytes::Bytes;
use ottla_command::value::shown;

use super::csv_rows::{Row, Rows};
use super::shape::InputFormat;
use crate::decoded::DecodingReader;
use crate::record_json::ParsedRecord;

/// The separators that are detected automatically.
const COMMON_SEPARATORS: &[u8] = b",;\t|";
const NO_HEADER: &str = "use --skip-lines to skip a title, or --columns to name the columns";

pub(super) struct Table<R> {
    rows: Rows<R>,
    /// The separator. If the first row has none, this holds all common separators, so that a later
    /// row containing one is rejected.
    separators: Vec<u8>,
    names: Vec<String>,
    /// The source of the column names (the header line or `--columns`), for error messages.
    header: String,
    key: Option<usize>,
    /// The first row, if it is data rather than a header.
    waiting: Option<Row>,
    empty_rows: u64,
    notes: Vec<String>,
}

/// Skips the lines given by `--skip-lines` and Excel's `sep=` line. Returns the separator that the
/// `sep=` line declares.
fn skip_head<R: Read>(rows: &mut Rows<R>, shape: &InputFormat) -> Result<Option<u8>, String> {
    let (mut last, mut is_in_quotes) = (Vec::new(), false);
    for _ in 0..shape.skip_lines.unwrap_or(0) {
        let Some(line) = rows.skip_line()? else { break };
        is_in_quotes ^= line.iter().filter(|byte| **byte == b'"').count() % 2 == 1;
        last = line;
    }

    // With --columns, the rest of a partly skipped header would be produced as a record.
    if !shape.columns.is_empty() && is_in_quotes {
        return Err(
            "--skip-lines ends inside quotes, probably in a header with a line break: skip one \
             more line"
                .to_owned(),
        );
    }
    if !shape.columns.is_empty() && declared_separator(&last).is_some() {
        return Err(
            "--skip-lines ends at the `sep=` line: skip one more line if there is a header, or \
             one fewer"
                .to_owned(),
        );
    }

    let declared = rows.peek_line()?.and_then(declared_separator);
    if declared.is_some() {
        rows.skip_line()?;
    }
    Ok(declared)
}

impl<R: Read> Table<R> {
    /// Reads the input up to and including the header. Returns `None` if the input has no rows.
    pub(super) fn open(
        text: DecodingReader<R>,
        shape: &InputFormat,
    ) -> Result<Option<Self>, String> {
        let mut rows = Rows::new(text, shape.trim);
        let declared = skip_head(&mut rows, shape)?;
        let mut separators = shape
            .separator
            .or(declared)
            .map_or_else(|| COMMON_SEPARATORS.to_vec(), |one| vec![one]);
        let first = loop {
            match rows.next(&separators)? {
                Some(row) if is_empty(&row) => {}
                Some(row) => break row,
                None => return Ok(None),
            }
        };
        match &first.separators[..] {
            [] => {}
            [one] => separators = vec![*one],
            several => {
                let several = listed(several.iter().map(|byte| byte.escape_ascii().to_string()));
                return Err(format!(
                    "line {}: each of {several} could be the separator: pass --separator",
                    first.line
                ));
            }
        }

        let (names, header, notes) = (shape.columns.clone(), "--columns".to_owned(), Vec::new());
        let mut table = Self {
            rows,
            separators,
            names,
            header,
            key: None,
            waiting: None,
            empty_rows: 0,
            notes,
        };
        match shape.columns.is_empty() {
            true => table.take_header(&first),
            false => table.waiting = Some(first),
        }
        table.check_names(shape.key_field.as_deref())?;
        Ok(Some(table))
    }

    fn take_header(&mut self, row: &Row) {
        self.header = format!("the header in line {}", row.line);
        self.names = row
            .cells
            .iter()
            .map(|name| name.trim().to_owned())
            .collect();
        let header = &self.header;
        if row.cells.iter().any(|name| name.trim_matches(' ') != name) {
            self.notes.push(format!(
                "{header} has spaces around names; spaces in cells are kept unless you pass --trim"
            ));
        }
        let is_number = |name: &&String| {
            !name.is_empty() && name.bytes().all(|byte| b"0123456789.,-".contains(&byte))
        };
        if let Some(number) = self.names.iter().find(is_number) {
            self.notes.push(format!(
                "{header} has `{number}` as a name; if that line is data, pass --columns"
            ));
        }
        if let [only] = &self.names[..] {
            let only = listed([only.clone()]);
            self.notes.push(format!(
                "{header} names one column, {only}; if there are more, pass --separator"
            ));
        }
    }

    fn check_names(&mut self, key: Option<&str>) -> Result<(), String> {
        let (mut seen, header) = (BTreeSet::new(), &self.header);
        if let Some(twice) = self
            .names
            .iter()
            .find(|name| !name.is_empty() && !seen.insert(*name))
        {
            let twice = listed([twice.clone()]);
            return Err(format!(
                "{header} has {twice} twice: use --skip-lines and --columns to replace the header"
            ));
        }

        let Some(key) = key else { return Ok(()) };
        let alike: Vec<usize> = (0..self.names.len())
            .filter(|at| self.names[*at].eq_ignore_ascii_case(key))
            .collect();
        let only_alike = alike.first().copied().filter(|_| alike.len() == 1);
        self.key = self
            .names
            .iter()
            .position(|name| name == key)
            .or(only_alike);
        match self.key {
            Some(_) => Ok(()),
            None => {
                let names = listed(self.names.iter().filter(|name| !name.is_empty()).cloned());
                Err(format!(
                    "{header} has no column `{key}` for the key, only {names}: {NO_HEADER}"
                ))
            }
        }
    }

    /// Returns the line number and the record of the next row.
    pub(super) fn next(&mut self) -> Result<Option<(u64, ParsedRecord)>, String> {
        let row = loop {
            let row = match self.waiting.take() {
                None => self.rows.next(&self.separators)?,
                first => first,
            };
            match row {
                // Spreadsheets export empty rows where cells were formatted or cleared.
                Some(row) if is_empty(&row) => self.empty_rows += 1,
                Some(row) => break row,
                None => return Ok(None),
            }
        };
        self.check(&row)
            .map_err(|problem| format!("line {}: {problem}", row.line))?;

        let mut object = Vec::new();
        for (name, cell) in self
            .names
            .iter()
            .zip(&row.cells)
            .filter(|(name, _)| !name.is_empty())
        {
            for (before, text) in [
                (if object.is_empty() { b'{' } else { b',' }, name),
                (b':', cell),
            ] {
                object.push(before);
                serde_json::to_writer(&mut object, text).expect("writing to a Vec cannot fail");
            }
        }
        object.push(b'}');
        let key = self
            .key
            .map(|at| row.cells[at].clone())
            .filter(|key| !key.is_empty())
            .map(Bytes::from);
        Ok(Some((
            row.line,
            ParsedRecord {
                key,
                value: Some(object.into()),
                ..ParsedRecord::default()
            },
        )))
    }

    fn check(&self, row: &Row) -> Result<(), String> {
        let (cells, columns, header) = (row.cells.len(), self.names.len(), &self.header);
        if cells != columns {
            let advice = match cells > columns {
                _ if columns == 1 => {
                    "use --skip-lines to skip a title, or --separator to set the separator"
                }
                true => {
                    "quote cells that contain the separator, or use --skip-lines to skip a title"
                }
                false => {
                    "an empty cell needs its separator, and a cell with a line break needs quotes"
                }
            };
            let cells = if cells == 1 {
                "1 cell".to_owned()
            } else {
                format!("{cells} cells")
            };
            return Err(format!(
                "the row has {cells}, but {header} has {columns}: {advice}"
            ));
        }
        let mut pairs = self.names.iter().zip(&row.cells);
        if columns > 1 && pairs.clone().all(|(name, cell)| name == cell.trim()) {
            return Err(format!(
                "the row repeats {header}, probably because files were concatenated: remove it"
            ));
        }
        match pairs.position(|(name, cell)| name.is_empty() && !cell.is_empty()) {
            Some(at) => Err(format!(
                "cell {} has a value, but no name in {header}: {NO_HEADER}",
                at + 1
            )),
            None => Ok(()),
        }
    }

    /// Returns the warnings collected since the last call.
    pub(super) fn take_notes(&mut self) -> Vec<String> {
        let empty = std::mem::take(&mut self.empty_rows);
        let empty = (empty > 0).then(|| format!("empty rows skipped: {empty}"));
        std::mem::take(&mut self.notes)
            .into_iter()
            .chain(empty)
            .collect()
    }
}

fn is_empty(row: &Row) -> bool {
    row.cells.iter().all(String::is_empty)
}

/// Parses Excel's `sep=;` line. Other programs may save that line in quotes or with trailing
/// separators.
fn declared_separator(line: &[u8]) -> Option<u8> {
    let line: Vec<u8> = line
        .iter()
        .take(1 << 16)
        .copied()
        .filter(|byte| *byte != b'"')
        .collect();
    let (word, rest) = line.split_at_checked("sep=".len())?;
    let first = *rest
        .first()
        .filter(|byte| byte.is_ascii() && !byte.is_ascii_alphanumeric())?;
    (word.eq_ignore_ascii_case(b"sep=") && rest.iter().all(|byte| *byte == first)).then_some(first)
}

/// Formats the first few names, truncated, for an error message.
fn listed(names: impl IntoIterator<Item = String>) -> String {
    let quoted = |name: String| format!("`{}`", shown(&name.chars().take(60).collect::<String>()));
    names
        .into_iter()
        .take(30)
        .map(quoted)
        .collect::<Vec<_>>()
        .join(" ")
}
