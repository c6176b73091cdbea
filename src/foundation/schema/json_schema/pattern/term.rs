//! The syntax tree of a regular expression.

use std::ops::{Range, RangeInclusive};

use super::class::Class;

#[derive(Default)]
pub(super) struct Expression {
    /// The lookarounds that must hold at the start of the text. The last is the expression's body.
    pub(super) clauses: Vec<usize>,
    pub(super) lookarounds: Vec<Lookaround>,
    pub(super) classes: Vec<Class>,
    pub(super) group_count: usize,
    /// The number of characters that the text must have.
    pub(super) length: Option<RangeInclusive<usize>>,
}

pub(super) struct Lookaround {
    pub(super) term: Term,
    pub(super) is_behind: bool,
    pub(super) is_negated: bool,
}

pub(super) enum Term {
    /// One character of the class with this index.
    Class(usize),
    Anchor(Anchor),
    Lookaround(usize),
    Sequence(Box<[Term]>),
    Choice(Box<[Term]>),
    Repeat(Box<Repeat>),
    /// A capturing group, numbered from 0.
    Group(usize, Box<Term>),
    /// A name can belong to one group in each alternative.
    Backreference {
        groups: Box<[usize]>,
        ignores_case: bool,
    },
}

pub(super) struct Repeat {
    pub(super) term: Term,
    pub(super) min: usize,
    pub(super) max: Option<usize>,
    pub(super) is_greedy: bool,
    /// The groups within the term, which each iteration resets.
    pub(super) groups: Range<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Anchor {
    Start,
    End,
    Boundary,
    NoBoundary,
}

impl Anchor {
    pub(super) fn holds_between(self, before: Option<char>, after: Option<char>) -> bool {
        let is_word = |it: Option<char>| it.is_some_and(regex_syntax::is_word_character);
        match self {
            Self::Start => before.is_none(),
            Self::End => after.is_none(),
            Self::Boundary => is_word(before) != is_word(after),
            Self::NoBoundary => is_word(before) == is_word(after),
        }
    }

    pub(super) fn holds_at(self, text: &str, at: usize) -> bool {
        self.holds_between(text[..at].chars().next_back(), text[at..].chars().next())
    }
}

impl Term {
    /// Returns whether every match begins at the start of the text.
    pub(super) fn is_anchored(&self) -> bool {
        match self {
            Self::Anchor(anchor) => *anchor == Anchor::Start,
            Self::Sequence(terms) => terms.iter().any(Self::is_anchored),
            Self::Choice(terms) => terms.iter().all(Self::is_anchored),
            Self::Group(_, term) => term.is_anchored(),
            _ => false,
        }
    }

    pub(super) fn for_each_leaf(&self, visit: &mut impl FnMut(&Self)) {
        match self {
            Self::Sequence(terms) | Self::Choice(terms) => {
                terms.iter().for_each(|it| it.for_each_leaf(visit));
            }
            Self::Repeat(repeat) => repeat.term.for_each_leaf(visit),
            Self::Group(_, term) => term.for_each_leaf(visit),
            leaf => visit(leaf),
        }
    }
}

/// Returns the next character in a direction, and the position beyond it.
pub(super) fn advance(text: &str, at: usize, is_backward: bool) -> Option<(char, usize)> {
    match is_backward {
        true => (text[..at].chars().next_back()).map(|it| (it, at - it.len_utf8())),
        false => text[at..].chars().next().map(|it| (it, at + it.len_utf8())),
    }
}
