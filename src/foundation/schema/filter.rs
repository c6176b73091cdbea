//! The filter on the fields of records, such as `customer.country=DE and total>100`.

mod condition;
mod decimal;
mod parser;

pub use condition::{Condition, Data, Source, Verdict};

/// A parsed filter.
#[derive(Debug)]
pub struct Filter(Vec<Vec<Condition>>);

impl Filter {
    /// Parses a filter.
    ///
    /// # Errors
    /// Returns the reason, which continues the sentence "Invalid filter: ".
    pub fn parse(text: &str) -> Result<Self, String> {
        parser::parse(text).map(Self)
    }

    /// Returns the alternatives. A record matches if it meets all conditions of one of them.
    #[must_use]
    pub fn alternatives(&self) -> &[Vec<Condition>] {
        &self.0
    }

    /// Iterates over the parts of a record that the conditions read.
    pub fn sources(&self) -> impl Iterator<Item = &Source> {
        self.0.iter().flatten().map(|it| &it.source)
    }

    /// Returns the top-level fields of the key or the value that are tested, or `None` if all of it is.
    #[must_use]
    pub fn fields(&self, source: &Source) -> Option<Vec<&str>> {
        let conditions = self.0.iter().flatten().filter(|it| it.source == *source);
        conditions
            .map(|it| it.path.first().map(String::as_str))
            .collect()
    }

    /// Rejects what was probably meant as a number, for filters whose result nobody watches.
    ///
    /// # Errors
    /// Names the operand and both ways to correct it.
    pub fn check_numbers(&self) -> Result<(), String> {
        self.0.iter().flatten().find(|it| it.has_grouped_number()).map_or(Ok(()), |it| {
            Err(format!("{:?} is not a number. Write it like 1000.5, or put it in quotes if it is text.", it.operand()))
        })
    }
}
