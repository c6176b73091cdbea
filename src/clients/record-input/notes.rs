//! The warnings about one input.

use std::collections::BTreeSet;

use ottla_notation::value::shown;

const KINDS_MAX: usize = 50;
/// The length limit of a warning, which may quote the input.
const TEXT_BYTES_MAX: usize = 1_000;

/// Keeps the first warning of each kind with its place in the input, and counts the others.
#[derive(Clone, Debug, Default)]
pub struct Notes {
    /// The part of the input that is being read, such as `("line", 7)`.
    pub place: Option<(&'static str, u64)>,
    kinds: BTreeSet<String>,
    pending: Vec<String>,
    omitted: u64,
}

fn bounded(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

impl Notes {
    /// Adds a warning, unless the same text was added before.
    pub fn add(&mut self, text: &str) {
        self.add_kind(text, text);
    }

    pub(crate) fn add_kind(&mut self, kind: &str, text: &str) {
        if self.kinds.len() == KINDS_MAX || !self.kinds.insert(bounded(kind).to_owned()) {
            self.omitted += 1;
            return;
        }
        let text = shown(bounded(text));
        self.pending.push(match self.place {
            Some((unit, number)) => format!("{unit} {number}: {text}"),
            None => text,
        });
    }

    /// Returns the warnings since the last call, for input that may never end.
    pub fn take(&mut self) -> Vec<String> {
        std::mem::take(&mut self.pending)
    }

    /// Returns the remaining warnings, and a last one that counts those that were omitted.
    pub fn finish(&mut self) -> Vec<String> {
        let mut notes = std::mem::take(self);
        if notes.omitted > 0 {
            let count = notes.omitted;
            notes
                .pending
                .push(format!("further warnings like these: {count}"));
        }
        notes.pending
    }
}
