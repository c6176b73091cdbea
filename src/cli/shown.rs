//! Escapes the control characters that a terminal would obey.

/// Escapes all of them, as in a name that another client has chosen.
pub(super) fn shown(name: &str) -> String {
    name.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() }).collect()
}

/// Escapes all but line feeds.
pub(super) fn shown_lines(text: &str) -> String {
    text.split('\n').map(shown).collect::<Vec<_>>().join("\n")
}
