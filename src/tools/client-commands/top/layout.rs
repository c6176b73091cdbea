//! Lays out the tables of `ottla top` as plain text or to fit a window. All text is escaped here.

use ottla_base::printable::shown;
use unicode_width::UnicodeWidthStr as _;

const GAP: &str = "  ";
/// Names are not shortened below this width. A narrower window cuts off the last columns.
const NAME_WIDTH_MIN: usize = 8;
const REVERSE: &str = "\x1b[7m";
const DIM: &str = "\x1b[2m";
const NORMAL: &str = "\x1b[0m";

pub(super) struct Table {
    pub(super) header: &'static [&'static str],
    /// The number of leading columns that hold names. The others hold right-aligned figures.
    pub(super) name_columns: usize,
    pub(super) rows: Vec<Vec<String>>,
    /// The number of rows before the limit was applied.
    pub(super) total_rows: usize,
    pub(super) if_empty: &'static str,
}

impl Table {
    /// Returns the number of lines below the header if nothing is left out for lack of space.
    fn height(&self) -> usize {
        self.rows.len() + usize::from(self.rows.is_empty() || self.total_rows > self.rows.len())
    }

    /// Returns the header and at most `height` more lines, with names shortened to fit `width`.
    fn lines(&self, width: usize, height: usize) -> Vec<String> {
        let shown_rows = match height {
            _ if self.height() <= height => self.rows.len(),
            0 | 1 => height,
            // The last line counts the rows that are left out.
            _ => height - 1,
        };
        let header = self.header.iter().map(|it| (*it).to_owned()).collect();
        let mut rows: Vec<Vec<String>> = vec![header];
        let escaped = |row: &Vec<String>| row.iter().map(|cell| shown(cell)).collect();
        rows.extend(self.rows.iter().take(shown_rows).map(escaped));

        let widths = self.column_widths(&rows, width);
        let line = |row: &Vec<String>| {
            let cells = row.iter().zip(&widths).enumerate();
            let cells = cells.map(|(at, (cell, &width))| match at < self.name_columns {
                true => padded(shortened(cell, width), width),
                false => format!("{cell:>width$}"),
            });
            cells.collect::<Vec<_>>().join(GAP)
        };
        let mut lines: Vec<String> = rows.iter().map(line).collect();
        if self.total_rows == 0 {
            lines.push(self.if_empty.to_owned());
        } else if self.total_rows > shown_rows {
            lines.push(format!("... and {} more", self.total_rows - shown_rows));
        }
        lines.truncate(height.saturating_add(1));
        lines
    }

    fn column_widths(&self, rows: &[Vec<String>], width: usize) -> Vec<usize> {
        let widest = |at: usize| rows.iter().map(|row| row[at].width()).max();
        let mut widths: Vec<usize> = (0..self.header.len()).filter_map(widest).collect();
        let needed = widths.iter().sum::<usize>() + GAP.len() * (widths.len() - 1);
        for _ in width..needed {
            match widths[..self.name_columns].iter_mut().max() {
                Some(longest) if *longest > NAME_WIDTH_MIN => *longest -= 1,
                _ => break,
            }
        }
        widths
    }
}

fn shortened(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let prefixes = text.char_indices().map(|(end, _)| &text[..end]);
    // Characters without a width must not make the search long.
    let kept = prefixes.take(4 * width).take_while(|it| it.width() < width);
    kept.last().map_or(String::new(), |it| format!("{it}~"))
}

fn padded(text: String, width: usize) -> String {
    let spaces = " ".repeat(width.saturating_sub(text.width()));
    text + &spaces
}

/// Returns the summary and the tables with whole names and without styles.
pub(super) fn plain(summary: &[String], tables: &[Table]) -> String {
    let mut lines: Vec<String> = summary.iter().map(|line| shown(line)).collect();
    for table in tables {
        lines.push(String::new());
        lines.extend(table.lines(usize::MAX, usize::MAX));
    }
    lines.join("\n") + "\n"
}

/// Returns the `height` lines of a screen, with `keys` on the last one.
pub(super) fn screen(
    summary: &[String],
    tables: &[Table],
    keys: &str,
    width: usize,
    height: usize,
) -> Vec<String> {
    let fit = |line: &str| shortened(line, width);
    let mut lines: Vec<String> = summary.iter().map(|line| fit(&shown(line))).collect();
    // Each table also has a blank line and a header.
    let space = height.saturating_sub(lines.len() + 2 * tables.len() + 1);
    for (table, height) in tables.iter().zip(share_lines(tables, space)) {
        let mut table_lines = table.lines(width, height).into_iter();
        let header = fit(&table_lines.next().unwrap_or_default());
        lines.extend([String::new(), format!("{REVERSE}{header:<width$}{NORMAL}")]);
        lines.extend(table_lines.map(|line| fit(&line)));
    }
    lines.resize(height.saturating_sub(1), String::new());
    lines.push(format!("{DIM}{}{NORMAL}", fit(keys)));
    lines
}

/// Divides `space` lines evenly among the tables. What one does not need goes to the others.
fn share_lines(tables: &[Table], space: usize) -> Vec<usize> {
    let (mut shares, mut left) = (vec![0; tables.len()], space);
    for _ in 0..space {
        for (share, table) in shares.iter_mut().zip(tables) {
            if left > 0 && *share < table.height() {
                *share += 1;
                left -= 1;
            }
        }
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(name: &str, rows: usize) -> Table {
        Table {
            header: &["NAME", "RATE"],
            name_columns: 1,
            rows: vec![vec![name.to_owned(), "7/s".to_owned()]; rows],
            total_rows: rows,
            if_empty: "None.",
        }
    }

    fn unstyled(tables: &[Table], width: usize, height: usize) -> Vec<String> {
        let lines = screen(&["a\x1b[2J".to_owned()], tables, "q", width, height);
        let unstyled = |line: String| {
            let styles = [REVERSE, DIM, NORMAL].into_iter();
            styles.fold(line, |line, style| line.replace(style, ""))
        };
        lines.into_iter().map(unstyled).collect()
    }

    #[test]
    fn a_screen_fits_any_window_and_has_no_control_characters() {
        let hostile = "\x1b[2J\r\n\u{9b}é".repeat(9);
        let tables = [table(&hostile, 30), table("b", 0), table("c", 3)];
        for (width, height) in (1..40).flat_map(|width| (1..45).map(move |it| (width, it))) {
            let lines = unstyled(&tables, width, height);
            assert_eq!(lines.len(), height);
            for line in lines {
                assert!(line.chars().count() <= width, "{line:?} in {width}");
                assert!(!line.contains(char::is_control), "{line:?}");
            }
        }
    }

    #[test]
    fn long_names_are_shortened_and_a_long_table_gets_the_spare_lines() {
        let tables = [table("a-rather-long-name", 30), table("b", 0)];
        assert_eq!(
            unstyled(&tables, 16, 10)[2..],
            [
                "NAME        RATE",
                "a-rather-~   7/s",
                "a-rather-~   7/s",
                "... and 28 more",
                "",
                "NAME  RATE      ",
                "None.",
                "q"
            ]
        );
    }
}
