//! Limits the work of validating one record. The count is the same on every broker.

/// The steps that any record may take.
const STEPS_MIN: usize = 250_000;
/// The further steps for each byte of the record.
const STEPS_PER_BYTE: usize = 64;
/// Comparing or scanning this many bytes counts as one step.
pub(super) const BYTES_PER_STEP: usize = 16;

/// Why a record has no verdict. This is never a mismatch, which `not` would turn into a match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Halt {
    Exhausted,
    /// A regular expression has too many positions to return to.
    Backtracking,
    /// A regular expression has a defect.
    Pattern(Defect),
}

/// Why a regular expression cannot be evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Defect {
    #[error("its parentheses are unbalanced")]
    Parentheses,
    #[error("a character class is not closed")]
    OpenClass,
    #[error("a range is out of order")]
    Range,
    #[error("a quantifier has nothing to repeat")]
    Quantifier,
    #[error("a group has a kind, flag or name that JavaScript does not know")]
    Group,
    #[error("it ends with a backslash")]
    Escape,
    #[error("it has an unknown Unicode property")]
    Property,
    #[error("it is too large or nested too deeply")]
    TooLarge,
}

/// The steps that are left.
pub(super) struct Meter(pub(super) usize);

impl Meter {
    pub(super) const fn for_record(bytes: usize) -> Self {
        Self(STEPS_MIN.saturating_add(bytes.saturating_mul(STEPS_PER_BYTE)))
    }

    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Halt> {
        let left = self.0.checked_sub(steps);
        self.0 = left.unwrap_or(0);
        left.map(drop).ok_or(Halt::Exhausted)
    }
}
