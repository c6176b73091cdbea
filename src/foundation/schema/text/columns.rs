//! Matches the names of columns to fields.

use std::collections::BTreeMap;

/// The fields by their names without case, spaces, hyphens and underscores, so that `Order ID`
/// finds `order_id`. It is for the columns that have no exact match.
#[derive(Debug, Clone)]
pub(crate) struct Columns<T>(BTreeMap<String, Option<T>>);

impl<T: Copy + PartialEq> Columns<T> {
    pub fn new<'a>(fields: impl IntoIterator<Item = (&'a str, T)>) -> Self {
        let mut folded = BTreeMap::new();
        for (name, field) in fields {
            let entry = folded.entry(fold(name)).or_insert(Some(field));
            *entry = entry.filter(|it| *it == field);
        }
        Self(folded)
    }

    /// Returns the field, if exactly one matches.
    pub fn find(&self, column: &str) -> Option<T> {
        *self.0.get(&fold(column))?
    }
}

fn fold(name: &str) -> String {
    let is_kept = |it: &char| !it.is_whitespace() && !matches!(it, '_' | '-');
    name.chars()
        .filter(is_kept)
        .flat_map(char::to_lowercase)
        .collect()
}
