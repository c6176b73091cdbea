//! Makes a JSON object of each row of CSV: finds the separator and the names, and refuses rows that do not fit.

use std::collections::BTreeSet;
use std::io::Read;

use bytes::Bytes;

use super::csv_rows::{Row, Rows};
use super::shape::Shape;
use crate::cli::decoded::Decoded;
use crate::cli::record_json::Given;
use crate::cli::value::shown;

/// The separators that are found without a flag.
const USUAL: &[u8] = b",;\t|";
const NO_HEADER: &str = "--skip-lines passes over a title, and --columns names the columns";

pub(super) struct Table<R> {
    rows: Rows<R>,
    /// One, or all usual ones if the first row has none: a later row that has one is refused then.
    separators: Vec<u8>,
    names: Vec<String>,
    /// Where the names come from, for messages.
    header: String,
    key: Option<usize>,
    /// The first row, if it is no header.
    waiting: Option<Row>,
    empty_rows: u64,
    notes: Vec<String>,
}

/// Passes over the lines of `--skip-lines`, and over Excel's `sep=`. Returns that separator.
fn skip_head<R: Read>(rows: &mut Rows<R>, shape: &Shape) -> Result<Option<u8>, String> {
    let (mut last, mut is_in_quotes) = (Vec::new(), false);
    for _ in 0..shape.skip_lines.unwrap_or(0) {
        let Some(line) = rows.skip_line()? else { break };
        is_in_quotes ^= line.iter().filter(|byte| **byte == b'"').count() % 2 == 1;
        last = line;
    }
    // With --columns, what is left of the header would become a record.
    if !shape.columns.is_empty() && is_in_quotes {
        return Err("--skip-lines ends inside quotes, as in a header with a line break: skip one more".to_owned());
    }
    if !shape.columns.is_empty() && declared_separator(&last).is_some() {
        return Err("--skip-lines ends with the line `sep=`: skip one more for a header, or one less".to_owned());
    }
    let declared = rows.peek_line()?.and_then(declared_separator);
    if declared.is_some() {
        rows.skip_line()?;
    }
    Ok(declared)
}

impl<R: Read> Table<R> {
    /// Reads up to the header. Returns `None` if the input has no row.
    pub(super) fn open(text: Decoded<R>, shape: &Shape) -> Result<Option<Self>, String> {
        let mut rows = Rows::new(text, shape.trim);
        let declared = skip_head(&mut rows, shape)?;
        let mut separators = shape.separator.or(declared).map_or_else(|| USUAL.to_vec(), |one| vec![one]);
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
                return Err(format!("line {}: each of {several} could be the separator: give --separator", first.line));
            }
        }
        let (names, header, notes) = (shape.columns.clone(), "--columns".to_owned(), Vec::new());
        let mut table = Self { rows, separators, names, header, key: None, waiting: None, empty_rows: 0, notes };
        match shape.columns.is_empty() {
            true => table.take_header(&first),
            false => table.waiting = Some(first),
        }
        table.check_names(shape.key_field.as_deref())?;
        Ok(Some(table))
    }

    fn take_header(&mut self, row: &Row) {
        self.header = format!("the header in line {}", row.line);
        self.names = row.cells.iter().map(|name| name.trim().to_owned()).collect();
        let header = &self.header;
        if row.cells.iter().any(|name| name.trim_matches(' ') != name) {
            self.notes.push(format!("{header} has spaces around names; cells keep theirs, unless --trim is given"));
        }
        let is_number = |name: &&String| !name.is_empty() && name.bytes().all(|byte| b"0123456789.,-".contains(&byte));
        if let Some(number) = self.names.iter().find(is_number) {
            self.notes.push(format!("{header} has `{number}` as a name; if that line is data, give --columns"));
        }
        if let [only] = &self.names[..] {
            let only = listed([only.clone()]);
            self.notes.push(format!("{header} names one column, {only}; if there are more, give their --separator"));
        }
    }

    fn check_names(&mut self, key: Option<&str>) -> Result<(), String> {
        let (mut seen, header) = (BTreeSet::new(), &self.header);
        if let Some(twice) = self.names.iter().find(|name| !name.is_empty() && !seen.insert(*name)) {
            let twice = listed([twice.clone()]);
            return Err(format!("{header} has {twice} twice: --skip-lines and --columns replace a header"));
        }
        let Some(key) = key else { return Ok(()) };
        let alike: Vec<usize> = (0..self.names.len()).filter(|at| self.names[*at].eq_ignore_ascii_case(key)).collect();
        let only_alike = alike.first().copied().filter(|_| alike.len() == 1);
        self.key = self.names.iter().position(|name| name == key).or(only_alike);
        match self.key {
            Some(_) => Ok(()),
            None => {
                let names = listed(self.names.iter().filter(|name| !name.is_empty()).cloned());
                Err(format!("{header} has no column `{key}` for the key, only {names}: {NO_HEADER}"))
            }
        }
    }

    /// Returns the record of the next row, and the line in which that begins.
    pub(super) fn next(&mut self) -> Result<Option<(u64, Given)>, String> {
        let row = loop {
            let row = match self.waiting.take() {
                None => self.rows.next(&self.separators)?,
                first => first,
            };
            match row {
                // Spreadsheets save such rows where cells were formatted or cleared.
                Some(row) if is_empty(&row) => self.empty_rows += 1,
                Some(row) => break row,
                None => return Ok(None),
            }
        };
        self.check(&row).map_err(|problem| format!("line {}: {problem}", row.line))?;
        let mut object = Vec::new();
        for (name, cell) in self.names.iter().zip(&row.cells).filter(|(name, _)| !name.is_empty()) {
            for (before, text) in [(if object.is_empty() { b'{' } else { b',' }, name), (b':', cell)] {
                object.push(before);
                serde_json::to_writer(&mut object, text).expect("memory takes every write");
            }
        }
        object.push(b'}');
        let key = self.key.map(|at| row.cells[at].clone()).filter(|key| !key.is_empty()).map(Bytes::from);
        Ok(Some((row.line, Given { key, value: Some(object.into()), ..Given::default() })))
    }

    fn check(&self, row: &Row) -> Result<(), String> {
        let (cells, columns, header) = (row.cells.len(), self.names.len(), &self.header);
        if cells != columns {
            let advice = match cells > columns {
                _ if columns == 1 => "--skip-lines passes over a title, and --separator names the separator",
                true => "a cell that holds the separator needs quotes, and --skip-lines passes over a title",
                false => "an empty cell needs its separator, and a cell with a line break needs quotes",
            };
            let cells = if cells == 1 { "1 cell".to_owned() } else { format!("{cells} cells") };
            return Err(format!("the row has {cells}, but {header} has {columns}: {advice}"));
        }
        let mut pairs = self.names.iter().zip(&row.cells);
        if columns > 1 && pairs.clone().all(|(name, cell)| name == cell.trim()) {
            return Err(format!("the row repeats {header}, as where files were joined: remove it"));
        }
        match pairs.position(|(name, cell)| name.is_empty() && !cell.is_empty()) {
            Some(at) => Err(format!("cell {} has a value, but no name in {header}: {NO_HEADER}", at + 1)),
            None => Ok(()),
        }
    }

    /// Returns what the user should know about the rows since the last call.
    pub(super) fn take_notes(&mut self) -> Vec<String> {
        let empty = std::mem::take(&mut self.empty_rows);
        let empty = (empty > 0).then(|| format!("rows whose cells are all empty are left out: {empty}"));
        std::mem::take(&mut self.notes).into_iter().chain(empty).collect()
    }
}

fn is_empty(row: &Row) -> bool {
    row.cells.iter().all(String::is_empty)
}

/// Reads Excel's `sep=;`, which other programs save in quotes, or with separators behind it.
fn declared_separator(line: &[u8]) -> Option<u8> {
    let line: Vec<u8> = line.iter().take(1 << 16).copied().filter(|byte| *byte != b'"').collect();
    let (word, rest) = line.split_at_checked("sep=".len())?;
    let first = *rest.first().filter(|byte| byte.is_ascii() && !byte.is_ascii_alphanumeric())?;
    (word.eq_ignore_ascii_case(b"sep=") && rest.iter().all(|byte| *byte == first)).then_some(first)
}

/// The first few names, shortened, for a message.
fn listed(names: impl IntoIterator<Item = String>) -> String {
    let quoted = |name: String| format!("`{}`", shown(&name.chars().take(60).collect::<String>()));
    names.into_iter().take(30).map(quoted).collect::<Vec<_>>().join(" ")
}
