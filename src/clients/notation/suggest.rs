//! Finds the name that a user probably meant.

/// Returns the known name that is most similar to `typed`, if one is close enough to be a typo.
/// Case and the choice among `.`, `_` and `-` are ignored. `typed` itself is never returned.
pub fn closest<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let wanted = folded(typed);
    let max_edits = ((wanted.chars().count() + 1) / 4).min(3);
    known
        .into_iter()
        // The length check skips most of a long list without computing a distance.
        .filter(|name| *name != typed && name.len().abs_diff(typed.len()) <= max_edits)
        .map(|name| (strsim::osa_distance(&wanted, &folded(name)), name))
        .filter(|(edits, _)| *edits <= max_edits)
        .min()
        .map(|(_, name)| name)
}

fn folded(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '-'], ".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_likely_typo_gets_a_suggestion() {
        let known = ["orders", "orders-eu", "greetings", "a", "page_views"];
        for (typed, meant) in [
            ("greetngs", Some("greetings")),
            ("odrers", Some("orders")),
            ("order", Some("orders")),
            ("ORDERS.EU", Some("orders-eu")),
            ("page-view", Some("page_views")),
            ("orders", None),
            ("payments", None),
            ("b", None),
            ("", None),
            ("örders\u{1b}[2K", None),
        ] {
            assert_eq!(closest(typed, known), meant, "{typed:?}");
        }
    }
}
