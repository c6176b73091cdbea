//! One comparison of a field with a value, and its evaluation on JSON text.

use std::cmp::Ordering;

use chrono::{DateTime, FixedOffset};

use super::decimal::Decimal;
use crate::json::tokens::{Kind, Token, Tokens, is_json};
use crate::{Schema, Warnings};

/// Deeper values are compared as a whole, which bounds the recursion.
const DEPTH_MAX: usize = 64;

/// The part of a record that a condition reads.
#[derive(Debug, PartialEq, Eq)]
pub enum Source {
    /// The value.
    Value,
    /// The key.
    Key,
    /// Each header with this name.
    Header(String),
}

/// A key, a value or a header.
#[derive(Clone, Copy)]
pub enum Data<'a> {
    /// The bytes in the record.
    Raw(Option<&'a [u8]>),
    /// The JSON that a schema has decoded.
    Decoded(&'a str, Option<&'a Schema>),
}

/// The outcome of a condition. That of several values, such as an array's, is the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict<'a> {
    /// The data is neither JSON nor text.
    Unreadable,
    /// The data lacks the field.
    Missing,
    /// The condition does not hold.
    False,
    /// This value and the operand have different types.
    NotComparable(&'a str),
    /// The condition holds.
    True,
}

impl From<bool> for Verdict<'_> {
    fn from(holds: bool) -> Self {
        if holds { Self::True } else { Self::False }
    }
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

/// The value that a field is compared with.
#[derive(Debug)]
pub(super) struct Operand {
    text: String,
    /// A quoted operand is always a string.
    is_quoted: bool,
    number: Option<Decimal>,
    lowercase: String,
    /// Set if the text is a time with a UTC offset.
    instant: Option<DateTime<FixedOffset>>,
}

impl Operand {
    pub(super) fn new(text: String, is_quoted: bool) -> Self {
        Self {
            number: Decimal::parse(&text).filter(|_| !is_quoted),
            lowercase: text.to_lowercase(),
            instant: DateTime::parse_from_rfc3339(&text).ok(),
            text,
            is_quoted,
        }
    }

    fn is_literal(&self, literal: &str) -> bool {
        !self.is_quoted && self.text == literal
    }
}

/// One comparison.
#[derive(Debug)]
pub struct Condition {
    /// The field as it was written.
    pub field: String,
    /// The part of the record that has the field.
    pub source: Source,
    pub(super) path: Vec<String>,
    pub(super) operator: Operator,
    pub(super) operand: Operand,
}

impl Condition {
    /// Returns whether the operator is `!=`.
    #[must_use]
    pub fn is_negated(&self) -> bool {
        self.operator == Operator::NotEqual
    }

    /// Returns the value that the field is compared with.
    #[must_use]
    pub fn operand(&self) -> &str {
        &self.operand.text
    }

    /// Evaluates the condition on the part of a record that [`Self::source`] names.
    #[must_use]
    pub fn evaluate<'a>(&self, data: Data<'a>) -> Verdict<'a> {
        let has_path = !self.path.is_empty();
        let (text, schema, is_valid) = match data {
            Data::Raw(None) if has_path => return Verdict::Missing,
            Data::Raw(None) => {
                return self.compare(
                    Token {
                        kind: Kind::Literal,
                        text: "null",
                    },
                    None,
                );
            }
            Data::Raw(Some(bytes)) => match std::str::from_utf8(bytes) {
                Ok(text) => (text, None, false),
                Err(_) => return Verdict::Unreadable,
            },
            Data::Decoded(json, schema) => (json, schema, true),
        };
        // Without a path, the data is compared as text, but a JSON string without its quotes.
        let is_structured = has_path || text.starts_with('"') || self.as_time(schema).is_some();
        if is_structured && (is_valid || is_json(text)) {
            let mut tokens =
                Tokens(text).filter(|it| !matches!(it.kind, Kind::Space | Kind::Comma));
            let first = tokens.next();
            first.map_or(Verdict::Unreadable, |it| {
                self.descend(it, &mut tokens, (&self.path, 0), schema)
            })
        } else if has_path {
            Verdict::Unreadable
        } else {
            self.compare_text(text, text)
        }
    }

    /// Consumes the value that starts with `first`. A path without an index matches any item of an array.
    fn descend<'a>(
        &self,
        first: Token<'a>,
        tokens: &mut impl Iterator<Item = Token<'a>>,
        (path, depth): (&[String], usize),
        schema: Option<&Schema>,
    ) -> Verdict<'a> {
        let is_array = first.text == "[";
        if first.kind != Kind::Open || depth == DEPTH_MAX || (path.is_empty() && !is_array) {
            skip_value(first, tokens);
            return if path.is_empty() {
                self.compare(first, schema)
            } else {
                Verdict::Missing
            };
        }

        let index = path
            .first()
            .filter(|_| is_array)
            .and_then(|it| it.parse::<usize>().ok());
        // An empty array is a field that exists, although no item of it matches.
        let mut verdict = if path.is_empty() {
            Verdict::False
        } else {
            Verdict::Missing
        };
        let mut position = 0;
        while let Some(entry) = tokens.next().filter(|it| it.kind != Kind::Close) {
            let (value, rest) = match index {
                _ if !is_array => (
                    tokens.next(),
                    (entry.content() == path[0]).then(|| &path[1..]),
                ),
                Some(index) => (Some(entry), (index == position).then(|| &path[1..])),
                None => (Some(entry), Some(path)),
            };
            match (value, rest) {
                (None, _) => return Verdict::Unreadable,
                (Some(value), Some(rest)) => {
                    verdict = verdict.max(self.descend(value, tokens, (rest, depth + 1), schema))
                }
                (Some(value), None) => skip_value(value, tokens),
            }
            position += 1;
        }
        verdict
    }

    fn compare<'a>(&self, token: Token<'a>, schema: Option<&Schema>) -> Verdict<'a> {
        let (operand, text) = (&self.operand, token.text);
        let is_boolean = |it: &str| it == "true" || it == "false";
        let order = match token.kind {
            Kind::String => return self.compare_text(&token.content(), text),
            Kind::Number | Kind::Literal if self.operator == Operator::Contains => {
                return self.compare_text(text, text);
            }
            Kind::Literal if operand.is_literal(text) => Some(Ordering::Equal),
            // Any value differs from null, and true from false, but neither pair has an order.
            _ if operand.is_literal("null")
                || (is_boolean(text) && !operand.is_quoted && is_boolean(&operand.text)) =>
            {
                return self.is_negated().into();
            }
            Kind::Number => self
                .numeric_order(text)
                .or_else(|| Some(text.parse::<i128>().ok()?.cmp(&self.as_time(schema)?))),
            _ => None,
        };
        self.verdict_of(order, text)
    }

    /// Compares `text`, which is written as `shown` in the data.
    fn compare_text<'a>(&self, text: &str, shown: &'a str) -> Verdict<'a> {
        let operand = &self.operand;
        // One instant has many texts, and their alphabetical order is not that of time.
        let as_instants = operand
            .instant
            .and_then(|it| Some(DateTime::parse_from_rfc3339(text).ok()?.cmp(&it)));
        let order = match self.operator {
            Operator::Contains => return text.to_lowercase().contains(&operand.lowercase).into(),
            _ if as_instants.is_some() => as_instants,
            Operator::Equal => return (text == operand.text).into(),
            Operator::NotEqual if operand.number.is_some() && Decimal::parse(text).is_none() => {
                None
            }
            Operator::NotEqual => return (text != operand.text).into(),
            // The JSON of a Protobuf message has 64-bit integers as strings.
            _ if operand.number.is_some() => self.numeric_order(text),
            _ => Some(text.cmp(&operand.text)),
        };
        self.verdict_of(order, shown)
    }

    /// Returns whether the operand is an unquoted number with separators, such as `1,000`, which is text.
    pub(super) fn has_grouped_number(&self) -> bool {
        let Operand {
            text,
            is_quoted,
            number,
            ..
        } = &self.operand;
        let digits = text.replace([',', '_', '\'', ' '], "");
        !is_quoted
            && number.is_none()
            && self.operator != Operator::Contains
            && Decimal::parse(&digits).is_some()
    }

    fn numeric_order(&self, text: &str) -> Option<Ordering> {
        let operand = self.operand.number.as_ref()?;
        Some(Decimal::parse(text)?.compare(operand))
    }

    /// Returns the operand in the field's unit, if the field is a date or a time and the operand is one too.
    fn as_time(&self, schema: Option<&Schema>) -> Option<i128> {
        let is_text = self.operand.number.is_none() && self.operator != Operator::Contains;
        let time = schema.filter(|_| is_text)?.time_type(&self.path)?;
        time.parse(&self.operand.text, &mut Warnings::default())
            .ok()
    }

    fn verdict_of<'a>(&self, order: Option<Ordering>, value: &'a str) -> Verdict<'a> {
        let Some(order) = order else {
            return Verdict::NotComparable(value);
        };
        Verdict::from(match self.operator {
            Operator::Equal => order.is_eq(),
            Operator::NotEqual => order.is_ne(),
            Operator::Less => order.is_lt(),
            Operator::AtMost => order.is_le(),
            Operator::Greater => order.is_gt(),
            Operator::AtLeast => order.is_ge(),
            Operator::Contains => false,
        })
    }
}

fn skip_value<'a>(first: Token<'a>, tokens: &mut impl Iterator<Item = Token<'a>>) {
    let mut depth = usize::from(first.kind == Kind::Open);
    while depth > 0
        && let Some(token) = tokens.next()
    {
        depth += usize::from(token.kind == Kind::Open);
        depth -= usize::from(token.kind == Kind::Close);
    }
}
