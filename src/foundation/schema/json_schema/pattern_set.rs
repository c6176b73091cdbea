//! The regular expressions of one schema, which share a limit on their memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::meter::Defect;
use super::pattern::Pattern;
use crate::common::excerpt;

/// The maximum estimated size of all regular expressions after compilation.
const BYTES_MAX: usize = 64 << 20;

#[derive(Default)]
pub(super) struct PatternSet<'a> {
    patterns: BTreeMap<&'a str, Arc<Pattern>>,
    bytes: usize,
}

impl<'a> PatternSet<'a> {
    /// Returns the parsed expression. Unless `is_strict`, a defect only halts validation.
    pub(super) fn get(&mut self, source: &'a str, is_strict: bool) -> Result<Arc<Pattern>, String> {
        if let Some(pattern) = self.patterns.get(source) {
            return Ok(Arc::clone(pattern));
        }
        let mut pattern = Pattern::new(source, BYTES_MAX.saturating_sub(self.bytes));
        self.bytes += pattern.memory_bytes;
        if self.bytes > BYTES_MAX {
            if is_strict {
                return Err(format!(
                    "the schema's regular expressions need more than {BYTES_MAX} bytes"
                ));
            }
            pattern = Pattern::new(source, 0);
        }
        // A producer's own validator may be able to evaluate these, such as Java's `\p{Alnum}`.
        let is_syntax = |it: &Defect| !matches!(it, Defect::Property | Defect::TooLarge);
        if is_strict && let Some(defect) = pattern.defect().filter(is_syntax) {
            return Err(format!(
                "{:?} is not a regular expression: {defect}",
                excerpt(source)
            ));
        }
        Ok(Arc::clone(
            self.patterns.entry(source).or_insert(pattern.into()),
        ))
    }
}
