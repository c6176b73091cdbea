//! JavaScript's regular expressions, with metered work and a size that is known in advance.
//!
//! `regex` has no lookarounds, needs megabytes for `\p{L}{1,100}`, and keeps a cache for each
//! thread. `fancy-regex` neither reports its work nor limits all of it. Here, an expression and each
//! of its lookarounds become an automaton over characters, and a table if that is small. Only
//! backreferences and very large counts are matched by backtracking.

mod backtrack;
mod class;
mod dfa;
mod nfa;
mod parser;
mod term;
#[cfg(test)]
mod tests;

use std::sync::OnceLock;

use super::meter::{BYTES_PER_STEP, Defect, Halt, Meter};
use crate::json::string_bytes;
use dfa::Dfa;
use nfa::Nfa;
use term::Expression;

/// The maximum size of an expression's automata, in which a counted repetition copies its operand.
const STATES_MAX: usize = 140_000;

/// The value of `pattern`, or a key of `patternProperties`.
pub(super) struct Pattern {
    pub(super) source: String,
    /// An upper bound of the memory once it is compiled. The time to compile is proportional to it.
    pub(super) memory_bytes: usize,
    /// An upper bound of the further memory while it is compiled.
    pub(super) compiling_bytes: usize,
    expression: Result<Expression, Defect>,
    /// The size of the automata, or `None` if the expression needs backtracking.
    states: Option<usize>,
    /// One for each lookaround.
    automata: OnceLock<Vec<Automaton>>,
}

enum Automaton {
    Dfa(Box<Dfa>),
    Nfa(Nfa),
}

impl Pattern {
    /// Parses an expression. One whose syntax tree exceeds `bytes_max` has a defect.
    pub(super) fn new(source: &str, bytes_max: usize) -> Self {
        let (expression, tree_bytes) = parser::parse(source, bytes_max);
        let mut pattern = Self {
            source: source.to_owned(),
            memory_bytes: 2 * size_of::<Self>() + string_bytes(source) + tree_bytes,
            compiling_bytes: 0,
            expression,
            states: None,
            automata: OnceLock::new(),
        };
        if let Ok(expression) = &pattern.expression {
            let lookarounds = expression.lookarounds.iter();
            let states = lookarounds
                .clone()
                .map(nfa::size)
                .fold(0, usize::saturating_add);
            pattern.states = (states <= STATES_MAX).then_some(states);
            for lookaround in lookarounds.filter(|_| states <= STATES_MAX) {
                let plan = dfa::Plan::new(expression, lookaround);
                pattern.memory_bytes += plan.memory_bytes();
                pattern.compiling_bytes = pattern.compiling_bytes.max(plan.building_bytes());
            }
        }
        pattern
    }

    pub(super) fn defect(&self) -> Option<Defect> {
        self.expression.as_ref().err().copied()
    }

    /// Returns an upper bound of the memory that matching any text needs.
    pub(super) fn matching_bytes(&self) -> usize {
        match (&self.expression, self.states) {
            (Err(_), _) => 0,
            (_, Some(states)) => states * nfa::RUNNING_BYTES_PER_STATE,
            (Ok(expression), None) => backtrack::memory_bytes(expression),
        }
    }

    pub(super) fn matches(&self, text: &str, meter: &mut Meter) -> Result<bool, Halt> {
        let expression = self.expression.as_ref().map_err(|it| Halt::Pattern(*it))?;
        if let Some(length) = &expression.length {
            meter.spend(1 + text.len() / BYTES_PER_STEP)?;
            if !length.contains(&text.chars().count()) {
                return Ok(false);
            }
        }
        if self.states.is_none() {
            return backtrack::matches(expression, text, meter);
        }
        let compile = |lookaround| {
            let nfa = Nfa::new(lookaround);
            let dfa = dfa::Plan::new(expression, lookaround).build(&nfa);
            dfa.map_or(Automaton::Nfa(nfa), |it| Automaton::Dfa(Box::new(it)))
        };
        let compile_all = || expression.lookarounds.iter().map(compile).collect();
        let search = Search {
            expression,
            automata: self.automata.get_or_init(compile_all),
            text,
        };
        for clause in &expression.clauses {
            if !search.holds(*clause, 0, meter)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether different literal prefixes prove that no string matches both expressions.
    pub(super) fn excludes(&self, other: &Self) -> bool {
        let mut pairs = self.prefix().bytes().zip(other.prefix().bytes());
        pairs.any(|(a, b)| a != b)
    }

    fn prefix(&self) -> &str {
        const SOURCE_BYTES_MAX: usize = 16 << 10;
        let is_usable =
            |it: &&str| self.expression.is_ok() && it.len() < SOURCE_BYTES_MAX && !it.contains('|');
        let anchored = self.source.strip_prefix('^').filter(is_usable);
        let text = anchored.unwrap_or_default();
        let is_literal = |it: &u8| it.is_ascii_alphanumeric() || b"_-:/@".contains(it);
        let length = text.bytes().take_while(is_literal).count();
        let is_last_optional = text[length..].starts_with(['?', '*', '{']);
        &text[..length.saturating_sub(usize::from(is_last_optional))]
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

struct Search<'a> {
    expression: &'a Expression,
    automata: &'a [Automaton],
    text: &'a str,
}

impl Search<'_> {
    /// Returns whether a lookaround holds at a position of the text.
    fn holds(&self, index: usize, at: usize, meter: &mut Meter) -> Result<bool, Halt> {
        let is_match = match &self.automata[index] {
            Automaton::Dfa(dfa) => dfa.matches(self.text, at, meter)?,
            Automaton::Nfa(nfa) => {
                let holds = |index, at, meter: &mut Meter| self.holds(index, at, meter);
                nfa.matches(&self.expression.classes, self.text, at, meter, holds)?
            }
        };
        Ok(is_match != self.expression.lookarounds[index].is_negated)
    }
}
