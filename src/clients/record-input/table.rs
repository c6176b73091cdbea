//! Reads a CSV table. Detects the separator and column names, and rejects rows that do not match
//! them.

use std::collections::BTreeSet;
use std::io::Read;

use ottla_notation::value::shown;

use crate::notes::Notes;
use crate::options::{Frontend, Options, rules_differ};
use crate::rows::{Row, Rows};

/// The separators that are detected automatically.
const COMMON_SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// The longest list of column names that an error spells out.
const ADVICE_BYTES_MAX: usize = 500;
/// How much of a cell is compared with the names of the columns.
const COMPARED_CHARS_MAX: usize = 64;

/// A row with the names of its columns.
#[derive(Debug)]
pub struct TableRow {
    /// The line number at which the row starts.
    pub line: u64,
    /// The name and the text of each cell.
    pub(crate) cells: Vec<(String, String)>,
    pub(crate) key: Option<String>,
}

/// A table whose header has been read. Its errors name the line.
pub struct Table<R> {
    rows: Rows<R>,
    options: Options,
    /// The separator. If the first row has none, this holds all common separators, so that a later
    /// row containing one is rejected.
    separators: Vec<char>,
    names: Vec<String>,
    /// The names without case and punctuation.
    name_letters: BTreeSet<String>,
    /// Whether the column without a name is a field.
    keeps_unnamed: bool,
    /// The source of the column names (the header line or the option), for error messages.
    header: String,
    key: Option<usize>,
    /// The line at which the header ends, or 0 if the option names the columns.
    header_end: u64,
    /// The first row, if it is data rather than a header.
    waiting: Option<Row>,
    empty_rows: u64,
}

/// Skips the lines above the table and Excel's `sep=` line. Returns the separator that the `sep=`
/// line declares.
fn skip_head<R: Read>(rows: &mut Rows<R>, options: &Options) -> Result<Option<char>, String> {
    let (mut last, mut is_in_quotes) = (Vec::new(), false);
    for _ in 0..options.skip_lines {
        let Some(line) = rows.skip_line()? else { break };
        is_in_quotes ^= line.iter().filter(|byte| **byte == b'"').count() % 2 == 1;
        last = line;
    }

    // With named columns, the rest of a partly skipped header would be produced as a record.
    let skip = options.frontend.option("skip-lines");
    if !options.columns.is_empty() && is_in_quotes {
        return Err(format!(
            "{skip} ends inside quotes, probably in a header with a line break: skip one more line"
        ));
    }
    if !options.columns.is_empty() && declared_separator(&last).is_some() {
        return Err(format!(
            "{skip} ends at the `sep=` line: skip one more line if there is a header, or one fewer"
        ));
    }

    let declared = rows.peek_line()?.and_then(declared_separator);
    if declared.is_some() {
        rows.skip_line()?;
    }
    Ok(declared.map(char::from))
}

/// By the gateway's rules, the separator is the comma unless the first line has only others.
fn comma_by_default(first_line: &[u8], notes: &mut Notes) -> Option<char> {
    let (mut has_comma, mut has_other) = (false, false);
    let (mut is_in_quotes, mut may_open) = (false, true);
    for byte in first_line.iter().copied() {
        // A quote in the middle of a cell, as in `5" disks`, is text.
        let is_quote = byte == b'"' && (is_in_quotes || may_open);
        let is_separator = !is_in_quotes && COMMON_SEPARATORS.contains(&byte.into());
        has_comma |= is_separator && byte == b',';
        has_other |= is_separator && byte != b',';
        is_in_quotes ^= is_quote;
        may_open = is_quote || is_separator || (may_open && byte == b' ');
    }
    if has_comma && has_other {
        notes.add(
            "the first row has several possible separators, and the comma was used: pass the \
             parameter separator",
        );
    }
    (has_comma || (!is_in_quotes && !has_other)).then_some(',')
}

impl<R: Read> Table<R> {
    /// Reads the input up to and including the header. Returns `None` if the input has no rows.
    ///
    /// # Errors
    /// Fails if the separator, the columns or the key column cannot be determined.
    pub fn open(input: R, options: Options, notes: &mut Notes) -> Result<Option<Self>, String> {
        let mut rows = Rows::new(input, &options);
        let mut separator = options.separator.or(skip_head(&mut rows, &options)?);
        if separator.is_none() && options.has_gateway_rules {
            separator = comma_by_default(rows.peek_line()?.unwrap_or_default(), notes);
        }
        let mut separators = separator.map_or_else(|| COMMON_SEPARATORS.to_vec(), |one| vec![one]);
        let first = loop {
            match rows.next(&separators)? {
                Some(row) if is_empty(&row) => {}
                Some(row) => break row,
                None => return Ok(None),
            }
        };
        match &first.separators[..] {
            [] => rows.keeps_spaces = options.has_gateway_rules,
            [one] => separators = vec![*one],
            several => {
                return Err(format!(
                    "line {}: each of {} could be the separator: pass {}",
                    first.line,
                    listed(several.iter().map(char::to_string)),
                    options.frontend.option("separator")
                ));
            }
        }

        let mut table = Self {
            rows,
            separators,
            names: options.columns.clone(),
            name_letters: BTreeSet::new(),
            keeps_unnamed: false,
            header: options.frontend.option("columns"),
            options,
            key: None,
            header_end: 0,
            waiting: None,
            empty_rows: 0,
        };
        match table.names.is_empty() {
            true => table.take_header(first, notes),
            false => table.take_first_row(first, notes)?,
        }
        table.check_names()?;
        Ok(Some(table))
    }

    /// Takes the first row of a table whose columns the option names.
    fn take_first_row(&mut self, row: Row, notes: &mut Notes) -> Result<(), String> {
        let skip = format!("skip-lines {}", last_line(&row));
        let (line, skip) = (row.line, self.options.frontend.option(&skip));
        if self.repeats_all_names(&row) {
            return Err(format!(
                "line {line}: the row repeats {}, so it is a header: pass {skip}",
                self.header
            ));
        }
        self.index_names();
        if self.is_like_header(&row) {
            notes.add(&format!(
                "line {line} looks like a header, but becomes a record: pass {skip}"
            ));
        }
        self.waiting = Some(row);
        Ok(())
    }

    fn index_names(&mut self) {
        let all = self.names.iter().map(|it| letters(it));
        // A name that is a number would match data.
        self.name_letters = all.filter(|it| it.contains(char::is_alphabetic)).collect();
    }

    fn repeats_all_names(&self, row: &Row) -> bool {
        let names = self.names.iter().map(|it| it.trim());
        self.names.len() > 1 && names.eq(row.cells.iter().map(|it| it.trim()))
    }

    /// Returns whether most cells that are not empty are names of columns, in any order.
    fn is_like_header(&self, row: &Row) -> bool {
        let cells = row.cells.iter().filter(|it| !it.is_empty());
        let as_name = |cell: &String| self.name_letters.get(&letters(cell));
        // Most rows are decided by their first two cells.
        if !cells.clone().take(2).any(|it| as_name(it).is_some()) {
            return false;
        }
        let names = BTreeSet::from_iter(cells.clone().filter_map(as_name)).len();
        2 * names > cells.count() && 2 * names >= self.names.len()
    }

    fn take_header(&mut self, row: Row, notes: &mut Notes) {
        self.header_end = last_line(&row);
        self.header = format!("the header in line {}", row.line);
        self.names = row
            .cells
            .iter()
            .map(|name| name.trim().to_owned())
            .collect();
        self.index_names();
        let (header, frontend) = (&self.header, self.options.frontend);
        if row.cells.iter().any(|name| name.trim_matches(' ') != name) {
            notes.add(&format!(
                "{header} has spaces around names; spaces in cells are kept unless you pass {}",
                frontend.option("trim")
            ));
        }
        let is_number = |name: &&String| {
            !name.is_empty() && name.bytes().all(|byte| b"0123456789.,-".contains(&byte))
        };
        if let Some(number) = self.names.iter().find(is_number) {
            notes.add(&format!(
                "{header} has `{number}` as a name; if that line is data, pass {}",
                frontend.option("columns")
            ));
        }
        if let [only] = &self.names[..] {
            notes.add(&format!(
                "{header} names one column, {}; if there are more, pass {}",
                listed([only.clone()]),
                frontend.option("separator")
            ));
        }

        if !self.options.has_gateway_rules {
            return;
        }
        if self.names != row.cells {
            notes.add(&rules_differ(
                "the column names keep their spaces",
                "trims them",
            ));
            self.names = row.cells;
        }
        self.keeps_unnamed = self.names.iter().filter(|it| it.is_empty()).count() == 1;
        if self.keeps_unnamed {
            notes.add(&rules_differ(
                "the column without a name became the field \"\"",
                "skips it if it is empty",
            ));
        }
    }

    fn check_names(&mut self) -> Result<(), String> {
        let (mut seen, header) = (BTreeSet::new(), &self.header);
        if let Some(twice) = self
            .names
            .iter()
            .find(|name| !name.is_empty() && !seen.insert(*name))
        {
            return Err(format!(
                "{header} has {} twice: {}",
                listed([twice.clone()]),
                self.renaming_advice(&self.names)
            ));
        }

        let Some(key) = &self.options.key_field else {
            return Ok(());
        };
        let alike: Vec<usize> = (0..self.names.len())
            .filter(|at| self.names[*at].trim().eq_ignore_ascii_case(key))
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
                    "{header} has no column `{key}` for the key, only {names}: {}",
                    self.header_advice()
                ))
            }
        }
    }

    fn header_advice(&self) -> String {
        let skip = self.options.frontend.option("skip-lines");
        format!(
            "use {skip} to skip a title, or {}",
            self.renaming_advice(&self.names)
        )
    }

    /// Spells out the options that replace the header, because `columns` alone would store it.
    fn renaming_advice(&self, names: &[String]) -> String {
        let frontend = self.options.frontend;
        let mut seen = BTreeSet::new();
        let usable = |(at, name): (usize, &String)| match name.trim() {
            "" if at == 0 && !names.iter().any(|it| it == "row") => "row".to_owned(),
            name if name.is_empty() || !seen.insert(name.to_owned()) => format!("column{}", at + 1),
            name => name.replace(',', "_"),
        };
        let names = Vec::from_iter(names.iter().enumerate().map(usable)).join(",");
        let mut options = vec![match names.len() > ADVICE_BYTES_MAX {
            true => frontend.option("columns NAME,..."),
            false => frontend.setting("columns", &names),
        }];
        if self.header_end == 0 {
            return format!("correct the names, as in {}", options[0]);
        }

        options.insert(
            0,
            frontend.setting("skip-lines", &self.header_end.to_string()),
        );
        // Without the header, a row with decimal commas would make it ambiguous.
        if let [separator] = self.separators[..]
            && separator != ','
        {
            let name = separator.to_string().replace('\t', "tab");
            options.push(frontend.setting("separator", &name));
        }
        let joiner = if frontend == Frontend::Cli { " " } else { "&" };
        format!("replace the header with {}", options.join(joiner))
    }

    /// Returns the next row, and makes it the place of further warnings.
    ///
    /// # Errors
    /// Fails if the row is malformed or does not match the header.
    pub fn next_row(&mut self, notes: &mut Notes) -> Result<Option<TableRow>, String> {
        notes.place = None;
        let is_first = self.waiting.is_some();
        let Some(row) = self.next_with_content()? else {
            if self.empty_rows > 0 {
                notes.add(&format!("empty rows skipped: {}", self.empty_rows));
            }
            return Ok(None);
        };
        self.check(&row)
            .map_err(|problem| format!("line {}: {problem}", row.line))?;

        notes.place = Some(("line", row.line));
        if !is_first && self.is_like_header(&row) {
            notes.add("the row looks like the header of another file, but becomes a record");
        }
        if row.has_literal_quotes {
            notes.add(
                "a cell keeps its quotes because a space precedes them: pass the parameter trim",
            );
        }
        if is_empty(&row) || (self.rows.keeps_spaces && row.cells[0].bytes().all(|it| it == b' ')) {
            notes.add(&rules_differ("an empty row counts as a record", "skips it"));
        }
        let key = self.key.map(|at| row.cells[at].clone());
        let cells = self.names.iter().cloned().zip(row.cells);
        Ok(Some(TableRow {
            line: row.line,
            cells: cells
                .filter(|it| self.keeps_unnamed || !it.0.is_empty())
                .collect(),
            key,
        }))
    }

    /// Skips the empty rows that spreadsheets export where cells were formatted or cleared.
    fn next_with_content(&mut self) -> Result<Option<Row>, String> {
        loop {
            let row = match self.waiting.take() {
                None => self.rows.next(&self.separators)?,
                first => first,
            };
            let is_kept =
                |row: &Row| self.options.has_gateway_rules && row.cells.len() == self.names.len();
            match row {
                Some(row) if is_empty(&row) && !is_kept(&row) => self.empty_rows += 1,
                other => return Ok(other),
            }
        }
    }

    fn check(&self, row: &Row) -> Result<(), String> {
        let (cells, columns, header) = (row.cells.len(), self.names.len(), &self.header);
        if cells != columns {
            let [skip, separator] =
                ["skip-lines", "separator"].map(|it| self.options.frontend.option(it));
            let advice = match cells > columns {
                _ if columns == 1 => {
                    &format!("use {skip} to skip a title, or {separator} to set the separator")
                }
                // R's write.table gives the column of row names no cell in the header.
                true if cells == columns + 1
                    && row.line == self.header_end + 1
                    && self.header_end > 0 =>
                {
                    &format!(
                        "quote cells that contain the separator, use {skip} to skip a title, or {}",
                        self.renaming_advice(&[&[String::new()], &self.names[..]].concat())
                    )
                }
                true => &format!(
                    "quote cells that contain the separator, or use {skip} to skip a title"
                ),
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
        if self.repeats_all_names(row) {
            return Err(format!(
                "the row repeats {header}, probably because files were concatenated: remove it"
            ));
        }
        match pairs.position(|(name, cell)| name.is_empty() && !cell.is_empty()) {
            Some(at) if !self.keeps_unnamed => Err(format!(
                "cell {} has a value, but no name in {header}: {}",
                at + 1,
                self.header_advice()
            )),
            _ => Ok(()),
        }
    }
}

fn letters(text: &str) -> String {
    let kept = text
        .chars()
        .take(COMPARED_CHARS_MAX)
        .filter(|it| it.is_alphanumeric());
    kept.flat_map(char::to_lowercase).collect()
}

fn last_line(row: &Row) -> u64 {
    row.line
        + row
            .cells
            .iter()
            .map(|it| it.matches('\n').count() as u64)
            .sum::<u64>()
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
