//! Formats counts and long lists of names.

const NAMED_MAX: usize = 5;

/// Formats a count with its noun, such as `1 topic` or `2 topics`.
pub(super) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Joins the first few names, and appends the number of the others.
pub(super) fn abbreviated<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> String {
    let omitted = names.len().saturating_sub(NAMED_MAX);
    let named: Vec<&str> = names.take(NAMED_MAX).map(String::as_str).collect();
    match omitted {
        0 => named.join(", "),
        _ => format!("{} and {omitted} more", named.join(", ")),
    }
}
