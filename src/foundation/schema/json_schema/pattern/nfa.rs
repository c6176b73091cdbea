//! A nondeterministic automaton, which follows all alternatives at once and reads the text once.

use super::class::Class;
use super::term::{Anchor, Lookaround, Term, advance};
use crate::json_schema::meter::{Halt, Meter};

/// The memory of a [`Frontier`] for each state, with lists that have doubled.
pub(super) const RUNNING_BYTES_PER_STATE: usize = 48;
/// Visiting this many states counts as one step.
const STATES_PER_STEP: usize = 8;
/// After this many steps, a search halts as soon as it could not finish the text at its pace.
const TRIAL_STEPS: usize = 250_000;

pub(super) type StateId = u32;

/// The last field is the state that follows.
#[derive(Clone, Copy)]
pub(super) enum State {
    Match,
    Class(u32, StateId),
    Split(StateId, StateId),
    Anchor(Anchor, StateId),
    Lookaround(u32, StateId),
}

/// A condition on a position of the text.
pub(super) enum Condition {
    Anchor(Anchor),
    Lookaround(usize),
}

pub(super) struct Nfa {
    states: Vec<State>,
    pub(super) start: StateId,
    is_backward: bool,
}

/// The states that are active at a position.
pub(super) struct Frontier {
    pub(super) pending: Vec<StateId>,
    /// Each class that can come next, with the state that it leads to.
    pub(super) exits: Vec<(u32, StateId)>,
    /// The number of states that the last round visited.
    pub(super) visits: usize,
    round: usize,
    last_rounds: Vec<usize>,
}

/// Returns an upper bound of the number of states, or `usize::MAX` if there is no automaton.
pub(super) fn size(lookaround: &Lookaround) -> usize {
    fn of(term: &Term) -> usize {
        match term {
            Term::Class(_) | Term::Anchor(_) | Term::Lookaround(_) => 1,
            Term::Sequence(terms) => terms.iter().map(of).fold(0, usize::saturating_add).max(1),
            Term::Choice(terms) => terms
                .iter()
                .map(of)
                .fold(terms.len(), usize::saturating_add),
            Term::Repeat(repeat) => {
                let copies = repeat.max.unwrap_or(repeat.min).max(1);
                let splits = repeat.max.map_or(1, |max| max - repeat.min);
                of(&repeat.term)
                    .saturating_mul(copies)
                    .saturating_add(splits)
            }
            Term::Group(_, term) => of(term),
            Term::Backreference { .. } => usize::MAX,
        }
    }
    of(&lookaround.term).saturating_add(1)
}

#[expect(clippy::cast_possible_truncation, reason = "the size is limited")]
const fn narrow(index: usize) -> u32 {
    index as u32
}

impl Nfa {
    pub(super) fn new(lookaround: &Lookaround) -> Self {
        let mut nfa = Self {
            states: Vec::with_capacity(size(lookaround)),
            start: 0,
            is_backward: lookaround.is_behind,
        };
        let end = nfa.push(State::Match);
        nfa.start = nfa.compile(&lookaround.term, end);
        nfa
    }

    fn push(&mut self, state: State) -> StateId {
        self.states.push(state);
        narrow(self.states.len() - 1)
    }

    /// Adds the states that match a term and continue with `next`, and returns the first.
    fn compile(&mut self, term: &Term, next: StateId) -> StateId {
        let mut first = next;
        match term {
            Term::Class(index) => first = self.push(State::Class(narrow(*index), next)),
            Term::Anchor(anchor) => first = self.push(State::Anchor(*anchor, next)),
            Term::Lookaround(index) => first = self.push(State::Lookaround(narrow(*index), next)),
            Term::Group(_, term) => first = self.compile(term, next),
            Term::Sequence(terms) => {
                for (left, right) in terms.iter().zip(terms.iter().rev()) {
                    first = self.compile(if self.is_backward { left } else { right }, first);
                }
            }
            Term::Choice(terms) => {
                first = self.compile(&terms[0], next);
                for term in &terms[1..] {
                    let branch = self.compile(term, next);
                    first = self.push(State::Split(branch, first));
                }
            }
            Term::Repeat(repeat) => {
                for _ in repeat.min..repeat.max.unwrap_or(0) {
                    let copy = self.compile(&repeat.term, first);
                    first = self.push(State::Split(copy, next));
                }
                if repeat.max.is_none() {
                    let again = self.push(State::Match);
                    let copy = self.compile(&repeat.term, again);
                    self.states[again as usize] = State::Split(copy, next);
                    first = if repeat.min == 0 { again } else { copy };
                }
                for _ in usize::from(repeat.max.is_none())..repeat.min {
                    first = self.compile(&repeat.term, first);
                }
            }
            // Its size excludes it.
            Term::Backreference { .. } => {}
        }
        first
    }

    pub(super) fn frontier(&self) -> Frontier {
        Frontier {
            pending: Vec::new(),
            exits: Vec::new(),
            visits: 0,
            round: 0,
            last_rounds: vec![0; self.states.len()],
        }
    }

    /// Follows the pending states as far as they go without a character. Returns whether they match.
    pub(super) fn expand(
        &self,
        frontier: &mut Frontier,
        mut holds: impl FnMut(Condition) -> Result<bool, Halt>,
    ) -> Result<bool, Halt> {
        frontier.exits.clear();
        (frontier.round, frontier.visits) = (frontier.round + 1, 0);
        while let Some(mut id) = frontier.pending.pop() {
            while frontier.last_rounds[id as usize] != frontier.round {
                frontier.last_rounds[id as usize] = frontier.round;
                frontier.visits += 1;
                match self.states[id as usize] {
                    State::Match => return Ok(true),
                    State::Class(class, next) => frontier.exits.push((class, next)),
                    State::Split(first, second) => {
                        frontier.pending.push(second);
                        id = first;
                    }
                    State::Anchor(it, next) if holds(Condition::Anchor(it))? => id = next,
                    State::Lookaround(it, next) if holds(Condition::Lookaround(it as usize))? => {
                        id = next
                    }
                    State::Anchor(..) | State::Lookaround(..) => {}
                }
            }
        }
        Ok(false)
    }

    /// Returns whether a match starts at `at`. `holds` evaluates a lookaround at a position.
    pub(super) fn matches(
        &self,
        classes: &[Class],
        text: &str,
        mut at: usize,
        meter: &mut Meter,
        holds: impl Fn(usize, usize, &mut Meter) -> Result<bool, Halt>,
    ) -> Result<bool, Halt> {
        meter.spend(2 + self.states.len() / 128)?;
        let trial_end = meter.0.saturating_sub(TRIAL_STEPS);
        let end = if self.is_backward { 0 } else { text.len() };
        let mut frontier = self.frontier();
        frontier.pending.push(self.start);
        while !frontier.pending.is_empty() {
            let is_match = self.expand(&mut frontier, |condition| match condition {
                Condition::Anchor(anchor) => Ok(anchor.holds_at(text, at)),
                Condition::Lookaround(index) => holds(index, at, meter),
            })?;
            // Most classes come with a split, and the pair counts as one state.
            let pace = frontier.exits.len().max(frontier.visits / 2) / STATES_PER_STEP;
            meter.spend(1 + pace)?;
            let (false, Some((character, after))) = (is_match, advance(text, at, self.is_backward))
            else {
                return Ok(is_match);
            };
            if meter.0 < trial_end && pace.saturating_mul(at.abs_diff(end)) > meter.0 {
                return Err(Halt::Exhausted);
            }
            // The copies of a counted repetition share their class, so one lookup serves them.
            let (mut last_class, mut is_member) = (u32::MAX, false);
            for &(class, next) in &frontier.exits {
                if class != last_class {
                    (last_class, is_member) = (class, classes[class as usize].contains(character));
                }
                if is_member {
                    frontier.pending.push(next);
                }
            }
            at = after;
        }
        Ok(false)
    }
}
