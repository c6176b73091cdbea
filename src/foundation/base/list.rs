//! Formats long lists for messages.

use std::fmt::Display;

/// Joins the first `limit` items, and counts the others: `a, b and 3 more`.
pub fn abbreviated(items: impl IntoIterator<Item = impl Display>, limit: usize) -> String {
    let mut items = items.into_iter();
    let named = items.by_ref().take(limit).map(|item| item.to_string());
    let named = named.collect::<Vec<_>>().join(", ");
    match items.count() {
        0 => named,
        omitted => format!("{named} and {omitted} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_past_the_limit_are_counted() {
        assert_eq!(abbreviated(0..0, 2), "");
        assert_eq!(abbreviated(0..2, 2), "0, 1");
        assert_eq!(abbreviated(0..5, 2), "0, 1 and 3 more");
    }
}
