//! Tables that are sorted on the server, and whose rows become cards on a phone.
//!
//! The `sort` field of the URL names a column, and `order` is `asc` or `desc`. Without `order`,
//! text is sorted in ascending order and numbers in descending order.

use std::cmp::Ordering;

use maud::{Markup, html};

use crate::page_request::PageRequest;
use crate::show::{UNKNOWN, table_frame};

enum SortKey<T> {
    Text(fn(&T) -> &str),
    /// `None` is an unknown value, which comes last in both directions.
    Number(fn(&T) -> Option<f64>),
}

/// A column of a table whose rows are of type `T`.
pub(super) struct Column<'a, T> {
    heading: &'static str,
    /// The column's name in the `sort` field and its key, if it is sortable.
    sort: Option<(&'static str, SortKey<T>)>,
    class: Option<&'static str>,
    cell: Box<dyn Fn(&T) -> Markup + 'a>,
}

impl<'a, T: 'a> Column<'a, T> {
    /// Returns a column that is not sortable.
    pub(super) fn plain(heading: &'static str, cell: impl Fn(&T) -> Markup + 'a) -> Self {
        Self {
            heading,
            sort: None,
            class: None,
            cell: Box::new(cell),
        }
    }

    /// Returns a sortable column of text.
    pub(super) fn text(name: &'static str, heading: &'static str, key: fn(&T) -> &str) -> Self {
        Self {
            sort: Some((name, SortKey::Text(key))),
            ..Self::plain(heading, move |row| html! { bdi { (key(row)) } })
        }
    }

    /// Returns a sortable column of numbers. Zeros are dimmed, so that activity stands out.
    pub(super) fn number(
        name: &'static str,
        heading: &'static str,
        key: fn(&T) -> Option<f64>,
        format: fn(f64) -> String,
    ) -> Self {
        let cell = move |row: &T| match key(row) {
            None => html! { span.quiet { (UNKNOWN) } },
            Some(0.0) => html! { span.quiet { (format(0.0)) } },
            Some(value) => html! { (format(value)) },
        };
        Self {
            sort: Some((name, SortKey::Number(key))),
            class: Some("num"),
            ..Self::plain(heading, cell)
        }
    }

    /// Returns a column of buttons.
    pub(super) fn actions(cell: impl Fn(&T) -> Markup + 'a) -> Self {
        Self::plain("Actions", cell).with_class("row-actions")
    }

    /// Replaces how the column's cells are rendered.
    pub(super) fn with_cell(self, cell: impl Fn(&T) -> Markup + 'a) -> Self {
        let cell = Box::new(cell);
        Self { cell, ..self }
    }

    /// Replaces the CSS class of the column's cells.
    pub(super) fn with_class(self, class: &'static str) -> Self {
        let class = Some(class);
        Self { class, ..self }
    }
}

impl<T> SortKey<T> {
    fn compare(&self, a: &T, b: &T, is_descending: bool) -> Ordering {
        let directed = |order: Ordering| match is_descending {
            true => order.reverse(),
            false => order,
        };
        match self {
            Self::Text(key) => directed(key(a).cmp(key(b))),
            Self::Number(key) => match (key(a), key(b)) {
                (Some(a), Some(b)) => directed(a.total_cmp(&b)),
                (a, b) => a.is_none().cmp(&b.is_none()),
            },
        }
    }
}

/// A table's columns, and the request that selects its order.
pub(super) struct Table<'a, T> {
    name: &'static str,
    columns: Vec<Column<'a, T>>,
    visit: Option<&'a PageRequest>,
}

impl<'a, T> Table<'a, T> {
    /// Returns a table whose headings are links that sort it. The default is the first column.
    pub(super) fn sortable(
        name: &'static str,
        visit: &'a PageRequest,
        columns: Vec<Column<'a, T>>,
    ) -> Self {
        let visit = Some(visit);
        Self {
            visit,
            ..Self::fixed(name, columns)
        }
    }

    /// Returns a table that keeps the order of its rows.
    pub(super) fn fixed(name: &'static str, columns: Vec<Column<'a, T>>) -> Self {
        Self {
            name,
            columns,
            visit: None,
        }
    }

    /// Returns the name and key of the selected column, and whether the order is descending.
    fn selected(&self) -> Option<(&'static str, &SortKey<T>, bool)> {
        let visit = self.visit?;
        let sortable = || self.columns.iter().filter_map(|it| it.sort.as_ref());
        let (name, key) = sortable()
            .find(|(name, _)| *name == visit.field("sort"))
            .or_else(|| sortable().next())?;
        let is_descending = match visit.field("order") {
            "asc" => false,
            "desc" => true,
            _ => matches!(key, SortKey::Number(_)),
        };
        Some((*name, key, is_descending))
    }

    /// Returns the name of the column that the table is sorted by.
    pub(super) fn sorted_by(&self) -> &'static str {
        self.selected().map_or("", |(name, ..)| name)
    }

    /// Sorts rows by the selected column. Rows with equal values keep their order.
    pub(super) fn sort(&self, rows: &mut [T]) {
        if let Some((_, key, is_descending)) = self.selected() {
            rows.sort_by(|a, b| key.compare(a, b, is_descending));
        }
    }

    /// Renders the rows in their order, or the text `empty` if there are none.
    pub(super) fn render(&self, rows: &[T], empty: &str) -> Markup {
        let head = html! { @for column in &self.columns { (self.heading(column)) } };
        let rows = html! {
            @for row in rows {
                tr { @for it in &self.columns { td class=[it.class] data-label=(it.heading) { ((it.cell)(row)) } } }
            }
        };
        let class = match self.visit {
            Some(_) => "cards sortable",
            None => "cards",
        };
        table_frame(self.name, Some(class), &head, &rows, empty)
    }

    fn heading(&self, column: &Column<'a, T>) -> Markup {
        let (Some(visit), Some((name, _))) = (self.visit, &column.sort) else {
            return html! { th scope="col" class=[column.class] { (column.heading) } };
        };
        let (direction, next) = match self.selected().filter(|it| it.0 == *name) {
            Some((.., true)) => (Some("descending"), "asc"),
            Some((.., false)) => (Some("ascending"), "desc"),
            None => (None, ""),
        };
        let url = visit.with(&[("sort", name), ("order", next), ("page", "")]);
        html! { th scope="col" class=[column.class] aria-sort=[direction] { a href=(url) { (column.heading) } } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_values_come_last_in_both_directions() {
        let key = SortKey::Number(|it: &Option<f64>| *it);
        let mut rows = [None, Some(2.0), Some(10.0), None, Some(0.0)];
        rows.sort_by(|a, b| key.compare(a, b, true));
        assert_eq!(rows, [Some(10.0), Some(2.0), Some(0.0), None, None]);
        rows.sort_by(|a, b| key.compare(a, b, false));
        assert_eq!(rows, [Some(0.0), Some(2.0), Some(10.0), None, None]);
    }
}
