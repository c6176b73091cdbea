//! One comparison of a field with a value, and its evaluation on JSON text.

use std::cmp::Ordering;

use super::decimal::Decimal;
use crate::json_tokens::{Kind, Token, Tokens};

/// Fields that are nested more deeply are not found. This bounds the recursion.
const DEPTH_MAX: usize = 64;

/// The part of a record that a condition reads.
#[derive(Debug)]
pub(super) enum Source {
    Value,
    Key,
    Header(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
    Contains,
}

/// The value with which a field is compared.
#[derive(Debug)]
pub(super) struct Operand {
    text: String,
    /// A quoted operand is a string, even if it looks like a number, a boolean or `null`.
    is_quoted: bool,
    number: Option<Decimal>,
    lowercase: String,
}

impl Operand {
    pub(super) fn new(text: String, is_quoted: bool) -> Self {
        Self {
            number: Decimal::parse(&text).filter(|_| !is_quoted),
            lowercase: text.to_lowercase(),
            text,
            is_quoted,
        }
    }
}

#[derive(Debug)]
pub(super) struct Condition {
    /// The field as it was typed.
    pub(super) field: String,
    pub(super) source: Source,
    /// Field names and array indexes.
    pub(super) path: Vec<String>,
    pub(super) operator: Operator,
    pub(super) operand: Operand,
}

impl Condition {
    /// Returns whether any value at the path satisfies the condition, or `None` if valid JSON has
    /// no value there. A path leads into every item of an array unless it has an index.
    pub(super) fn evaluate_json(&self, json: &str) -> Option<bool> {
        let mut tokens = Tokens(json).filter(|it| !matches!(it.kind, Kind::Space | Kind::Comma));
        let first = tokens.next()?;
        self.evaluate_value(first, &mut tokens, &self.path, 0)
    }

    /// Tests the value that starts with `first`, and consumes its other tokens.
    fn evaluate_value<'a>(
        &self,
        first: Token<'a>,
        tokens: &mut impl Iterator<Item = Token<'a>>,
        path: &[String],
        depth: usize,
    ) -> Option<bool> {
        let is_array = first.text == "[";
        if first.kind != Kind::Open || depth == DEPTH_MAX || (path.is_empty() && !is_array) {
            skip_value(first, tokens);
            return path.is_empty().then(|| self.accepts(first));
        }

        let index = path.first().and_then(|it| it.parse::<usize>().ok());
        let (mut outcome, mut position) = (None, 0);
        while let Some(entry) = tokens.next().filter(|it| it.kind != Kind::Close) {
            let (value, rest) = match index {
                _ if !is_array => (
                    tokens.next()?,
                    (entry.content() == path[0]).then(|| &path[1..]),
                ),
                Some(index) => (entry, (index == position).then(|| &path[1..])),
                None => (entry, Some(path)),
            };
            match rest {
                Some(rest) => {
                    outcome = outcome.max(self.evaluate_value(value, tokens, rest, depth + 1))
                }
                None => skip_value(value, tokens),
            }
            position += 1;
        }
        // An empty array is a field that exists, although no item of it matches.
        outcome.or(path.is_empty().then_some(false))
    }

    /// Tests a scalar, or an object by its first token.
    pub(super) fn accepts(&self, token: Token) -> bool {
        let operand = &self.operand;
        match token.kind {
            Kind::String => self.accepts_text(&token.content()),
            Kind::Number | Kind::Literal if self.operator == Operator::Contains => {
                self.accepts_text(token.text)
            }
            Kind::Number => self.accepts_order(self.numeric_order(token.text)),
            Kind::Literal if !operand.is_quoted && token.text == operand.text => {
                self.accepts_order(Some(Ordering::Equal))
            }
            _ => self.accepts_order(None),
        }
    }

    pub(super) fn accepts_text(&self, text: &str) -> bool {
        let operand = &self.operand;
        match self.operator {
            Operator::Contains => text.to_lowercase().contains(&operand.lowercase),
            Operator::Equal => text == operand.text,
            Operator::NotEqual => text != operand.text,
            // The JSON of a Protobuf message has 64-bit integers as strings.
            _ if operand.number.is_some() => self.accepts_order(self.numeric_order(text)),
            _ => self.accepts_order(Some(text.cmp(&operand.text))),
        }
    }

    fn numeric_order(&self, text: &str) -> Option<Ordering> {
        let operand = self.operand.number.as_ref()?;
        Some(Decimal::parse(text)?.compare(operand))
    }

    /// Applies the operator to the outcome of a comparison, which is `None` for different types.
    fn accepts_order(&self, order: Option<Ordering>) -> bool {
        match self.operator {
            Operator::Equal => order.is_some_and(Ordering::is_eq),
            Operator::NotEqual => order.is_none_or(Ordering::is_ne),
            Operator::Less => order.is_some_and(Ordering::is_lt),
            Operator::AtMost => order.is_some_and(Ordering::is_le),
            Operator::Greater => order.is_some_and(Ordering::is_gt),
            Operator::AtLeast => order.is_some_and(Ordering::is_ge),
            Operator::Contains => false,
        }
    }
}

/// Consumes the other tokens of the value that starts with `first`.
fn skip_value<'a>(first: Token<'a>, tokens: &mut impl Iterator<Item = Token<'a>>) {
    let mut depth = usize::from(first.kind == Kind::Open);
    while depth > 0
        && let Some(token) = tokens.next()
    {
        depth += usize::from(token.kind == Kind::Open);
        depth -= usize::from(token.kind == Kind::Close);
    }
}
