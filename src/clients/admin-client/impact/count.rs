//! Formats counts, which may be incomplete, and long lists of names.

const NAMED_MAX: usize = 5;

/// A sum of which some terms may be unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Count {
    known: usize,
    is_partial: bool,
}

impl Count {
    pub(super) const UNKNOWN: Self = Self {
        known: 0,
        is_partial: true,
    };

    /// Adds a term. A negative one is an empty range of offsets.
    pub(super) fn add(&mut self, term: Option<i64>) {
        let known = term.and_then(|it| usize::try_from(it).ok());
        self.known = self.known.saturating_add(known.unwrap_or(0));
        self.is_partial |= term.is_none();
    }

    pub(super) fn is_zero(self) -> bool {
        self == Self::default()
    }

    pub(super) fn of(self, noun: &str) -> String {
        match (self.is_partial, self.known) {
            (false, known) => counted(known, noun),
            (true, 0) => format!("an unknown number of {noun}s"),
            (true, known) => format!("{} and an unknown number of others", counted(known, noun)),
        }
    }

    /// Like [`Count::of`], with a qualifier such as `up to` before the number.
    pub(super) fn qualified(self, qualifier: &str, noun: &str) -> String {
        match self.known {
            0 => self.of(noun),
            _ => format!("{qualifier} {}", self.of(noun)),
        }
    }
}

impl FromIterator<Option<i64>> for Count {
    fn from_iter<I: IntoIterator<Item = Option<i64>>>(terms: I) -> Self {
        let mut count = Self::default();
        terms.into_iter().for_each(|term| count.add(term));
        count
    }
}

/// Formats a count with its noun, such as `1 topic` or `2 topics`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Joins the first few names, and appends the number of the others.
pub fn abbreviated<'a, T: AsRef<str> + 'a>(names: impl ExactSizeIterator<Item = &'a T>) -> String {
    ottla_base::list::abbreviated(names.map(T::as_ref), NAMED_MAX)
}
