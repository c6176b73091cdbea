//! Parses ECMA-262's syntax as with the flag `u`, and by its Annex B where that flag forbids it.
//!
//! Registered schemas also rely on `(?i)`, `\A`, `\z`, `\pL`, `\x{...}` and repeated quantifiers.

use std::collections::BTreeMap;

use super::class::{Class, Scanner};
use super::term::{Anchor, Expression, Lookaround, Repeat, Term};
use crate::json_schema::meter::Defect;

/// The maximum nesting of groups, which bounds the stack.
const GROUP_DEPTH_MAX: usize = 50;
/// The maximum number of quantifiers after one atom.
const QUANTIFIERS_MAX: usize = 3;
/// The memory of a term, with what it owns apart from ranges and other terms.
const TERM_BYTES: usize = 96;

type Parsed<T> = Result<T, Defect>;

/// Also returns the memory of the tree, even if the expression has a defect.
pub(super) fn parse(source: &str, bytes_max: usize) -> (Parsed<Expression>, usize) {
    let mut parser = Parser::new(source, bytes_max, Groups::default());
    let mut result = parser.expression();
    // The meaning of `\1` and `\k` depends on the groups, including later ones.
    if result.is_ok() && parser.needs_groups {
        parser = Parser::new(source, bytes_max, parser.groups);
        result = parser.expression();
    }
    (result.map(|()| parser.expression), parser.scanner.bytes)
}

#[derive(Default)]
struct Groups<'a> {
    count: usize,
    named: BTreeMap<&'a str, Vec<usize>>,
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multiline: bool,
    is_dot_all: bool,
}

struct Parser<'a> {
    scanner: Scanner<'a>,
    expression: Expression,
    class_indexes: BTreeMap<Class, usize>,
    flags: Flags,
    /// The groups so far.
    groups: Groups<'a>,
    /// All groups, in the second pass.
    all_groups: Groups<'a>,
    needs_groups: bool,
}

impl<'a> Parser<'a> {
    fn new(rest: &'a str, bytes_max: usize, all_groups: Groups<'a>) -> Self {
        Self {
            scanner: Scanner {
                rest,
                bytes: 8 * TERM_BYTES,
                bytes_max,
            },
            expression: Expression::default(),
            class_indexes: BTreeMap::new(),
            flags: Flags::default(),
            groups: Groups::default(),
            all_groups,
            needs_groups: false,
        }
    }

    fn expression(&mut self) -> Parsed<()> {
        let mut body = self.choice(0)?;
        if !self.scanner.rest.is_empty() {
            return Err(Defect::Parentheses);
        }
        if !body.is_anchored() {
            // A match can start anywhere, so `a{2,500}b` is found wherever `a{2}b` is.
            if let Term::Sequence(terms) = &mut body
                && let [Term::Repeat(repeat), ..] = &mut **terms
                && matches!(repeat.term, Term::Class(_))
            {
                repeat.max = Some(repeat.min);
            }
            let skip = Repeat {
                term: self.class(Class::dot(true)),
                min: 0,
                max: None,
                is_greedy: false,
                groups: 0..0,
            };
            body = Term::Sequence([Term::Repeat(skip.into()), body].into());
        } else if let Term::Sequence(terms) = &mut body {
            // Counting is faster than a state for each character of `^.{1,2000}$`.
            if let [
                Term::Anchor(Anchor::Start),
                Term::Repeat(repeat),
                Term::Anchor(Anchor::End),
            ] = &mut **terms
                && let (Term::Class(_), Some(max)) = (&repeat.term, repeat.max)
            {
                self.expression.length = Some(repeat.min..=max);
                (repeat.min, repeat.max) = (0, None);
            }
            // Without its leading lookaheads, the body can become a table.
            for term in terms {
                match *term {
                    Term::Lookaround(index) => self.expression.clauses.push(index),
                    Term::Anchor(Anchor::Start) => {}
                    _ => break,
                }
                *term = Term::Anchor(Anchor::Start);
            }
        }
        self.expression
            .clauses
            .push(self.expression.lookarounds.len());
        self.lookaround(body, false, false);
        self.expression.group_count = self.groups.count;
        Ok(())
    }

    fn choice(&mut self, depth: usize) -> Parsed<Term> {
        let mut branches = Vec::new();
        loop {
            self.scanner.charge(TERM_BYTES)?;
            let mut terms = Vec::new();
            while !matches!(self.scanner.rest.as_bytes(), [] | [b'|' | b')', ..]) {
                terms.push(self.quantified(depth)?);
            }
            let sequence = Term::Sequence(terms.into());
            let is_last = !self.scanner.accept("|");
            if is_last && branches.is_empty() {
                return Ok(sequence);
            }
            branches.push(sequence);
            if is_last {
                return Ok(Term::Choice(branches.into()));
            }
        }
    }

    fn quantified(&mut self, depth: usize) -> Parsed<Term> {
        if self.quantifier().is_some() {
            return Err(Defect::Quantifier);
        }
        let first_group = self.groups.count;
        let mut term = match self.scanner.accept("(") {
            true => self.group(depth + 1)?,
            false => self.atom()?,
        };
        for _ in 0..=QUANTIFIERS_MAX {
            self.scanner.charge(TERM_BYTES)?;
            let Some((min, max)) = self.quantifier() else {
                return Ok(term);
            };
            if max.is_some_and(|max| max < min) {
                return Err(Defect::Range);
            }
            let (is_greedy, groups) = (!self.scanner.accept("?"), first_group..self.groups.count);
            term = Term::Repeat(Box::new(Repeat {
                term,
                min,
                max,
                is_greedy,
                groups,
            }));
        }
        Err(Defect::TooLarge)
    }

    fn quantifier(&mut self) -> Option<(usize, Option<usize>)> {
        let symbols = [("*", 0, None), ("+", 1, None), ("?", 0, Some(1))];
        if let Some((_, min, max)) = symbols.into_iter().find(|it| self.scanner.accept(it.0)) {
            return Some((min, max));
        }
        let start = self.scanner.rest;
        let counts = self
            .scanner
            .enclosed(['{', '}'], |it| matches!(it, '0'..='9' | ',' | ' '))?;
        let count = |text: &str| {
            let is_count = !text.is_empty() && !text.contains([',', ' ']);
            is_count.then(|| text.parse().unwrap_or(usize::MAX))
        };
        let (min, max) = counts.split_once(',').unwrap_or((counts, counts));
        match (count(min.trim()), count(max.trim())) {
            (Some(min), limit) if limit.is_some() || max.is_empty() => Some((min, limit)),
            _ => {
                self.scanner.rest = start;
                None
            }
        }
    }

    fn group(&mut self, depth: usize) -> Parsed<Term> {
        if depth > GROUP_DEPTH_MAX {
            return Err(Defect::TooLarge);
        }
        let (outer_flags, index) = (self.flags, self.groups.count);
        let look = ["?=", "?!", "?<=", "?<!"]
            .into_iter()
            .find(|it| self.scanner.accept(it));
        let mut captures = look.is_none();
        if captures && self.scanner.accept("?") {
            if let Some(name) = self.name() {
                self.groups.named.entry(name).or_default().push(index);
            } else {
                captures = false;
                if self.read_flags()? == b')' {
                    return Ok(Term::Sequence([].into()));
                }
            }
        }
        self.groups.count += usize::from(captures);
        let term = self.choice(depth)?;
        self.flags = outer_flags;
        match look {
            _ if !self.scanner.accept(")") => Err(Defect::Parentheses),
            Some(kind) => Ok(self.lookaround(term, kind.contains('<'), kind.contains('!'))),
            None if captures => Ok(Term::Group(index, term.into())),
            None => Ok(term),
        }
    }

    fn name(&mut self) -> Option<&'a str> {
        let is_part = |it: char| it.is_alphanumeric() || !it.is_ascii() || r"_$.[]\{}".contains(it);
        self.scanner.enclosed(['<', '>'], is_part)
    }

    /// Returns the byte that ends the flags.
    fn read_flags(&mut self) -> Parsed<u8> {
        let mut is_on = true;
        for (index, byte) in self.scanner.rest.bytes().enumerate() {
            match byte {
                b'i' => self.flags.ignores_case = is_on,
                b'm' => self.flags.is_multiline = is_on,
                b's' => self.flags.is_dot_all = is_on,
                b'u' => {}
                b'-' if is_on => is_on = false,
                b')' if index == 0 || self.flags.is_multiline => break,
                b':' | b')' => {
                    self.scanner.take(index + 1);
                    return Ok(byte);
                }
                _ => break,
            }
        }
        Err(Defect::Group)
    }

    fn atom(&mut self) -> Parsed<Term> {
        let anchors = [
            ("^", Anchor::Start),
            ("$", Anchor::End),
            (r"\A", Anchor::Start),
            (r"\z", Anchor::End),
            (r"\b", Anchor::Boundary),
            (r"\B", Anchor::NoBoundary),
        ];
        let term = match anchors.into_iter().find(|it| self.scanner.accept(it.0)) {
            Some(("^" | "$", anchor)) if self.flags.is_multiline => {
                let within_line = self.class(Class::dot(false));
                self.lookaround(within_line, anchor == Anchor::Start, true)
            }
            Some((_, anchor)) => Term::Anchor(anchor),
            None if self.scanner.accept(".") => self.class(Class::dot(self.flags.is_dot_all)),
            None => match self.backreference()? {
                Some(groups) => Term::Backreference {
                    groups,
                    ignores_case: self.flags.ignores_case,
                },
                None => {
                    let class = self.scanner.class(self.flags.ignores_case)?;
                    self.class(class)
                }
            },
        };
        Ok(term)
    }

    fn backreference(&mut self) -> Parsed<Option<Box<[usize]>>> {
        let [b'\\', rest @ ..] = self.scanner.rest.as_bytes() else {
            return Ok(None);
        };
        self.needs_groups |= matches!(rest, [b'1'..=b'9' | b'k', ..]);
        if !self.all_groups.named.is_empty() && self.scanner.accept(r"\k") {
            let groups = self.name().and_then(|it| self.all_groups.named.get(it));
            let groups = groups.ok_or(Defect::Group)?.as_slice();
            self.scanner.charge(2 * size_of_val(groups))?;
            return Ok(Some(groups.into()));
        }
        let end = 1 + rest.iter().take_while(|it| it.is_ascii_digit()).count();
        match self.scanner.rest[1..end].parse::<usize>() {
            Ok(number) if rest[0] != b'0' && number <= self.all_groups.count => {
                self.scanner.take(end);
                Ok(Some([number - 1].into()))
            }
            _ => Ok(None),
        }
    }

    fn class(&mut self, class: Class) -> Term {
        let classes = &mut self.expression.classes;
        Term::Class(
            *self.class_indexes.entry(class).or_insert_with_key(|class| {
                classes.push(class.clone());
                classes.len() - 1
            }),
        )
    }

    fn lookaround(&mut self, term: Term, is_behind: bool, is_negated: bool) -> Term {
        let lookarounds = &mut self.expression.lookarounds;
        lookarounds.push(Lookaround {
            term,
            is_behind,
            is_negated,
        });
        Term::Lookaround(lookarounds.len() - 1)
    }
}
