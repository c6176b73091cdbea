//! Escapes control characters that a terminal would interpret.

/// Escapes all control characters. Use this for untrusted text, such as a name chosen by another
/// client.
pub fn shown(name: &str) -> String {
    name.chars()
        .map(|c| {
            if c.is_control() {
                c.escape_default().to_string()
            } else {
                c.to_string()
            }
        })
        .collect()
}

/// Escapes all control characters except line feeds.
pub fn shown_lines(text: &str) -> String {
    text.split('\n').map(shown).collect::<Vec<_>>().join("\n")
}
