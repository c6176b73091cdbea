//! Splits a CSV body into rows (RFC 4180). Unlike the `csv` crate, it rejects an unclosed quote,
//! which would turn the rest of the body into one cell.

/// The maximum number of cells in a row.
const CELLS_MAX: usize = 10_000;

/// An iterator over the non-empty rows of a text, each with the line on which it starts.
pub(crate) struct Rows<'a> {
    rest: &'a str,
    separator: char,
    line: usize,
}

impl<'a> Rows<'a> {
    pub(crate) fn new(text: &'a str, separator: char) -> Self {
        Self {
            rest: text.trim_start_matches('\u{feff}'),
            separator,
            line: 1,
        }
    }

    /// Consumes a line ending, if one is next.
    fn end_line(&mut self) -> bool {
        let rest = self
            .rest
            .strip_prefix("\r\n")
            .or_else(|| self.rest.strip_prefix(['\r', '\n']));
        self.rest = rest.unwrap_or(self.rest);
        self.line += usize::from(rest.is_some());
        rest.is_some()
    }

    fn cell(&mut self) -> Result<String, String> {
        if !self.rest.starts_with('"') {
            let end = self
                .rest
                .find([self.separator, '\r', '\n'])
                .unwrap_or(self.rest.len());
            let cell;
            (cell, self.rest) = self.rest.split_at(end);
            return Ok(cell.to_owned());
        }
        let mut cell = String::new();
        while let Some(quoted) = self.rest.strip_prefix('"') {
            let (part, rest) = quoted
                .split_once('"')
                .ok_or("a quote is opened and never closed")?;
            cell.push_str(part);
            cell.extend(rest.starts_with('"').then_some('"'));
            self.rest = rest;
        }
        self.line += cell.matches('\n').count();
        Ok(cell)
    }

    fn row(&mut self) -> Result<Vec<String>, String> {
        let mut cells = vec![self.cell()?];
        while !self.rest.is_empty() && !self.end_line() {
            self.rest = self
                .rest
                .strip_prefix(self.separator)
                .ok_or("text follows a closing quote; a quote inside a cell must be doubled")?;
            if cells.len() == CELLS_MAX {
                return Err(format!("the row has more than {CELLS_MAX} cells"));
            }
            cells.push(self.cell()?);
        }
        Ok(cells)
    }
}

impl Iterator for Rows<'_> {
    type Item = (usize, Result<Vec<String>, String>);

    fn next(&mut self) -> Option<Self::Item> {
        while self.end_line() {}
        if self.rest.is_empty() {
            return None;
        }
        let (line, row) = (self.line, self.row());
        if row.is_err() {
            self.rest = "";
        }
        Some((line, row))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn errors_name_the_line_on_which_the_row_starts() {
        let rows: Vec<_> = Rows::new("\u{feff}a;\"b\n\"\"\"\r\n\r\n;\n\"c", ';').collect();
        let row = |cells: [&str; 2]| Ok(cells.map(str::to_owned).to_vec());
        let unclosed = Err("a quote is opened and never closed".to_owned());
        assert_eq!(
            rows,
            [(1, row(["a", "b\n\""])), (4, row(["", ""])), (5, unclosed)]
        );
    }

    proptest! {
        #[test]
        fn it_reads_what_the_csv_crate_writes(rows in prop::collection::vec(prop::collection::vec("[a,\"\r\né ]{0,4}", 2), 0..5)) {
            let mut writer = ::csv::Writer::from_writer(Vec::new());
            rows.iter().for_each(|row| writer.write_record(row).unwrap());
            let text = String::from_utf8(writer.into_inner().unwrap()).unwrap();
            prop_assert_eq!(Rows::new(&text, ',').map(|it| it.1.unwrap()).collect::<Vec<_>>(), rows);
        }

        #[test]
        fn any_text_ends(text in "[a,\"\r\né]{0,30}") {
            prop_assert!(Rows::new(&text, ',').count() <= text.len());
        }
    }
}
