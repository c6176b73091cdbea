//! The tree of a selector, and its values.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::like::Pattern;

/// The JMS headers that a selector can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JmsField {
    DeliveryMode,
    Priority,
    MessageId,
    CorrelationId,
    Type,
    Timestamp,
    Expiration,
    GroupId,
    GroupSequence,
    UserId,
}

/// The value of an expression.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Operand<'a> {
    Null,
    Bool(bool),
    Long(i64),
    Double(f64),
    Text(Cow<'a, str>),
    /// A Kafka header, which takes the type of what it is compared with.
    Untyped(&'a str),
    /// A value that equals nothing.
    Opaque,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

#[derive(Debug)]
pub(super) enum Expression {
    Literal(Operand<'static>),
    /// The index of a property or a JMS header.
    Variable(usize),
    Not(Box<Self>),
    And(Vec<Self>),
    Or(Vec<Self>),
    Compare(Box<[Self; 2]>, Comparison),
    /// The first operand, and each operator with its operand.
    Arithmetic(Box<Self>, Vec<(char, Self)>),
    Between(Box<[Self; 3]>),
    In(Box<Self>, BTreeSet<String>),
    Like(Box<Self>, Pattern),
    IsNull(Box<Self>),
}

/// The variables that a condition names, each with its index.
pub(super) type Variables = BTreeMap<String, (usize, Option<JmsField>)>;
