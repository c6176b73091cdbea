//! Reads Cargo manifests, which have one entry per line.

use std::collections::BTreeSet;

/// Returns the first part of each key in a section of a manifest, with its line.
pub fn entries<'a>(manifest: &'a str, section: &str) -> Vec<(&'a str, &'a str)> {
    let lines = manifest
        .lines()
        .skip_while(|line| *line != section)
        .skip(1)
        .take_while(|line| !line.starts_with('['));
    lines
        .filter_map(|line| Some((line.split(['.', ' ']).next()?, line)))
        .filter(|(name, _)| name.starts_with(char::is_alphabetic))
        .collect()
}

/// Returns the first part of each key in a section of a manifest.
pub fn keys(manifest: &str, section: &str) -> BTreeSet<String> {
    let entries = entries(manifest, section).into_iter();
    entries.map(|(name, _)| name.to_owned()).collect()
}
