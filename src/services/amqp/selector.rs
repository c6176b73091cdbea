//! JMS message selectors: a subset of SQL-92 with three-valued logic.

mod evaluate;
mod expression;
mod lexer;
mod like;
mod parser;

use expression::{Expression, Variables};
pub(crate) use expression::{JmsField, Operand};

use ottla_protocol::record::Record;
use ottla_queue::{RecordSelector, Selection};

use crate::fault::{Fault, Result, condition};
use crate::message::Stored;

const SELECTOR_BYTES_MAX: usize = 16 << 10;

/// Chooses the messages of a link.
#[derive(Debug, Default)]
pub(crate) struct Selector {
    condition: Option<Expression>,
    variables: Variables,
    /// The sender whose messages do not match.
    excluded_origin: Option<u64>,
}

impl Selector {
    /// An empty text matches every message.
    pub(crate) fn parse(text: &str, excluded_origin: Option<u64>) -> Result<Self> {
        let invalid = |why| {
            Fault::new(
                condition::INVALID_FIELD,
                format!("The selector is invalid: {why}."),
            )
        };
        if text.len() > SELECTOR_BYTES_MAX {
            return Err(invalid(format!(
                "it has more than {SELECTOR_BYTES_MAX} bytes"
            )));
        }
        let (condition, variables) = parser::parse(text).map_err(invalid)?;
        Ok(Self {
            condition,
            variables,
            excluded_origin,
        })
    }

    pub(crate) const fn matches_all(&self) -> bool {
        self.condition.is_none() && self.excluded_origin.is_none()
    }
}

impl RecordSelector for Selector {
    fn select(&self, record: &Record) -> Result<Selection, String> {
        let mut selection = Selection {
            is_match: true,
            cost: 0,
        };
        if self.matches_all() {
            return Ok(selection);
        }
        let stored = Stored::of(record);
        if self.excluded_origin.is_some() && stored.origin() == self.excluded_origin {
            selection.is_match = false;
        } else if let Some(condition) = &self.condition {
            let mut values = vec![Operand::Null; self.variables.len()];
            for (name, value) in stored.properties() {
                if let Some((index, None)) = self.variables.get(name) {
                    values[*index] = value;
                }
            }
            for (index, field) in self.variables.values() {
                if let Some(field) = field {
                    values[*index] = stored.jms_field(*field);
                }
            }
            selection = evaluate::select(condition, &values).ok_or_else(|| {
                format!(
                    "The selector takes more than {} steps for the message at offset {}. Simplify it.",
                    evaluate::STEPS_MAX,
                    record.offset
                )
            })?;
        }
        Ok(selection)
    }
}

#[cfg(test)]
mod tests;
