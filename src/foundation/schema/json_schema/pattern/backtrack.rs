//! Matches by trying one alternative after another, in the order that ECMA-262 defines.

use super::term::{Expression, Repeat, Term, advance};
use crate::json_schema::meter::{Halt, Meter};

/// The maximum length of each of the matcher's stacks.
const ENTRIES_MAX: usize = 1 << 14;

type Capture = Option<(usize, usize)>;

/// Something that must match next.
#[derive(Clone, Copy)]
enum Goal<'a> {
    Term(&'a Term),
    Sequence(&'a [Term]),
    Choice(&'a [Term]),
    /// Starts an iteration after this many.
    Iterate(&'a Repeat, usize),
    /// Ends the iteration with this number, which started at this position.
    Iterated(&'a Repeat, usize, usize),
    /// Ends this group, which started at this position.
    Capture(usize, usize),
    /// Ends a repeated class, which can give up characters as far as this position.
    Yield(usize),
}

const DONE: Goal<'_> = Goal::Sequence(&[]);

#[derive(Clone, Copy)]
struct Thread {
    at: usize,
    is_backward: bool,
    /// One more than the index of the next deferred goal, or 0.
    next: usize,
}

/// An alternative to return to, with the lengths that the other stacks had.
struct Fallback<'a> {
    goal: Goal<'a>,
    thread: Thread,
    deferred: usize,
    overwritten: usize,
}

struct Matcher<'a> {
    expression: &'a Expression,
    text: &'a str,
    meter: &'a mut Meter,
    captures: Vec<Capture>,
    /// Linked lists of goals, which the fallbacks share.
    deferred: Vec<(Goal<'a>, usize)>,
    fallbacks: Vec<Fallback<'a>>,
    overwritten: Vec<(usize, Capture)>,
}

pub(super) fn memory_bytes(expression: &Expression) -> usize {
    let entry = size_of::<(Goal<'_>, usize, Fallback<'_>, usize, Capture)>();
    (ENTRIES_MAX * entry + expression.group_count * size_of::<Capture>()) * 3 / 2
}

pub(super) fn matches(
    expression: &Expression,
    text: &str,
    meter: &mut Meter,
) -> Result<bool, Halt> {
    meter.spend(4 + expression.group_count / 8)?;
    let mut matcher = Matcher {
        expression,
        text,
        meter,
        captures: vec![None; expression.group_count],
        deferred: Vec::new(),
        fallbacks: Vec::new(),
        overwritten: Vec::new(),
    };
    for clause in &expression.clauses {
        if !matcher.holds(*clause, 0)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn push<T>(stack: &mut Vec<T>, entry: T) -> Result<(), Halt> {
    (stack.len() < ENTRIES_MAX)
        .then(|| stack.push(entry))
        .ok_or(Halt::Backtracking)
}

impl<'a> Matcher<'a> {
    /// Returns whether a lookaround holds. Its first match is final.
    fn holds(&mut self, index: usize, at: usize) -> Result<bool, Halt> {
        let lookaround = &self.expression.lookarounds[index];
        let (fallbacks, deferred) = (self.fallbacks.len(), self.deferred.len());
        let mut thread = Thread {
            at,
            is_backward: lookaround.is_behind,
            next: 0,
        };
        // Returning to this one restores the captures, and means that nothing matched.
        self.offer(DONE, thread)?;
        let mut goal = Some(Goal::Term(&lookaround.term));
        while self.fallbacks.len() > fallbacks {
            self.meter.spend(1)?;
            goal = match goal {
                Some(Goal::Sequence([])) if thread.next == 0 => {
                    self.fallbacks.truncate(fallbacks);
                    self.deferred.truncate(deferred);
                    return Ok(!lookaround.is_negated);
                }
                Some(goal) => self.pursue(goal, &mut thread)?,
                None => self.fall_back(&mut thread),
            };
        }
        Ok(lookaround.is_negated)
    }

    /// Returns the next goal, or `None` for a mismatch.
    fn pursue(&mut self, goal: Goal<'a>, thread: &mut Thread) -> Result<Option<Goal<'a>>, Halt> {
        Ok(Some(match goal {
            Goal::Term(term) | Goal::Sequence([term]) | Goal::Choice([term]) => {
                return self.enter(term, thread);
            }
            Goal::Sequence([]) => self.resume(thread),
            Goal::Sequence([rest @ .., term]) if thread.is_backward => {
                self.defer(term, Goal::Sequence(rest), thread)?
            }
            Goal::Sequence([term, rest @ ..]) => self.defer(term, Goal::Sequence(rest), thread)?,
            Goal::Choice([]) => return Ok(None),
            Goal::Choice([term, rest @ ..]) => {
                self.offer(Goal::Choice(rest), *thread)?;
                Goal::Term(term)
            }
            Goal::Iterate(repeat, count) => {
                for group in repeat.groups.clone() {
                    self.capture(group, None)?;
                }
                self.defer(
                    &repeat.term,
                    Goal::Iterated(repeat, count + 1, thread.at),
                    thread,
                )?
            }
            // An optional iteration must not be empty.
            Goal::Iterated(it, count, start) if count > it.min && start == thread.at => {
                return Ok(None);
            }
            Goal::Iterated(it, count, _) if count < it.min => Goal::Iterate(it, count),
            Goal::Iterated(it, count, _) if Some(count) == it.max => DONE,
            Goal::Iterated(repeat, count, _) => {
                let goals = [Goal::Iterate(repeat, count), DONE];
                self.offer(goals[usize::from(repeat.is_greedy)], *thread)?;
                goals[usize::from(!repeat.is_greedy)]
            }
            Goal::Capture(group, start) => {
                self.capture(group, Some((start.min(thread.at), start.max(thread.at))))?;
                DONE
            }
            Goal::Yield(limit) => {
                let back = advance(self.text, thread.at, !thread.is_backward);
                if let Some((_, at)) = back.filter(|_| thread.at != limit) {
                    self.offer(goal, Thread { at, ..*thread })?;
                }
                DONE
            }
        }))
    }

    fn enter(&mut self, term: &'a Term, thread: &mut Thread) -> Result<Option<Goal<'a>>, Halt> {
        let classes = &self.expression.classes;
        Ok(match term {
            Term::Class(class) => self
                .read(thread, |it| classes[*class].contains(it))?
                .then_some(DONE),
            Term::Anchor(anchor) => anchor.holds_at(self.text, thread.at).then_some(DONE),
            Term::Lookaround(index) => self.holds(*index, thread.at)?.then_some(DONE),
            Term::Sequence(terms) => Some(Goal::Sequence(terms)),
            Term::Choice(terms) => Some(Goal::Choice(terms)),
            Term::Group(group, term) => {
                Some(self.defer(term, Goal::Capture(*group, thread.at), thread)?)
            }
            Term::Repeat(repeat) => {
                let (&Term::Class(class), true) = (&repeat.term, repeat.is_greedy) else {
                    return Ok(Some(Goal::Iterated(repeat, 0, thread.at)));
                };
                // One fallback serves all iterations.
                let (mut count, mut limit) = (0, thread.at);
                while Some(count) != repeat.max
                    && self.read(thread, |it| classes[class].contains(it))?
                {
                    count += 1;
                    limit = if count == repeat.min {
                        thread.at
                    } else {
                        limit
                    };
                }
                (count >= repeat.min).then_some(Goal::Yield(limit))
            }
            Term::Backreference {
                groups,
                ignores_case,
            } => self
                .read_capture(groups, *ignores_case, thread)?
                .then_some(DONE),
        })
    }

    fn read(
        &mut self,
        thread: &mut Thread,
        is_wanted: impl Fn(char) -> bool,
    ) -> Result<bool, Halt> {
        self.meter.spend(1)?;
        let next = advance(self.text, thread.at, thread.is_backward).filter(|it| is_wanted(it.0));
        Ok(next.map(|it| thread.at = it.1).is_some())
    }

    /// A group that has not matched counts as empty.
    fn read_capture(
        &mut self,
        groups: &[usize],
        ignores_case: bool,
        thread: &mut Thread,
    ) -> Result<bool, Halt> {
        self.meter.spend(groups.len())?;
        let (start, end) = groups
            .iter()
            .find_map(|it| self.captures[*it])
            .unwrap_or_default();
        let captured = &self.text[start..end];
        let mut at = usize::from(thread.is_backward) * captured.len();
        while let Some((wanted, next)) = advance(captured, at, thread.is_backward) {
            let is_similar = |it: char| ignores_case && it.to_uppercase().eq(wanted.to_uppercase());
            if !self.read(thread, |it| it == wanted || is_similar(it))? {
                return Ok(false);
            }
            at = next;
        }
        Ok(true)
    }

    fn capture(&mut self, group: usize, capture: Capture) -> Result<(), Halt> {
        self.meter.spend(1)?;
        let old = std::mem::replace(&mut self.captures[group], capture);
        push(&mut self.overwritten, (group, old))
    }

    /// Returns the goal of matching `term`, after which the thread continues with `then`.
    fn defer(
        &mut self,
        term: &'a Term,
        then: Goal<'a>,
        thread: &mut Thread,
    ) -> Result<Goal<'a>, Halt> {
        push(&mut self.deferred, (then, thread.next))?;
        thread.next = self.deferred.len();
        Ok(Goal::Term(term))
    }

    fn resume(&mut self, thread: &mut Thread) -> Goal<'a> {
        let (goal, next) = self.deferred[thread.next - 1];
        let shared = self.fallbacks.last().map_or(0, |it| it.deferred);
        self.deferred.truncate(next.max(shared));
        thread.next = next;
        goal
    }

    fn offer(&mut self, goal: Goal<'a>, thread: Thread) -> Result<(), Halt> {
        let fallback = Fallback {
            goal,
            thread,
            deferred: self.deferred.len(),
            overwritten: self.overwritten.len(),
        };
        push(&mut self.fallbacks, fallback)
    }

    fn fall_back(&mut self, thread: &mut Thread) -> Option<Goal<'a>> {
        let fallback = self.fallbacks.pop()?;
        self.deferred.truncate(fallback.deferred);
        for (group, old) in self.overwritten.drain(fallback.overwritten..).rev() {
            self.captures[group] = old;
        }
        *thread = fallback.thread;
        Some(fallback.goal)
    }
}
