//! A deterministic automaton: a table with a row for each set of active states, and a column for
//! each set of characters that the expression does not tell apart. It never grows once it is built.

use std::collections::{BTreeMap, BTreeSet};

use super::class::Class;
use super::nfa::{self, Condition, Nfa, StateId};
use super::term::{Anchor, Expression, Lookaround, Term};
use crate::json_schema::meter::{Halt, Meter};

const CELLS_MIN: usize = 2 << 10;
const CELLS_MAX: usize = 512 << 10;
/// The limits on building a table, for each cell that it may have.
const BUILDING_STEPS_PER_CELL: usize = 24;
const BUILDING_BYTES_PER_CELL: usize = 24;
/// More than the number of ranges in [`Class::word`].
const WORD_RANGES: usize = 1000;
/// Reading this many bytes counts as one step.
const BYTES_PER_STEP: usize = 8;
/// The cells that end a search.
const MISMATCH: u16 = u16::MAX - 1;
const MATCH: u16 = u16::MAX;
/// What anchors can tell about a neighbor: none, not part of a word, or part of one.
const NEIGHBORS: [Option<char>; 3] = [None, Some(' '), Some('a')];

pub(super) struct Dfa {
    /// The first three rows start a search after each of the [`NEIGHBORS`].
    cells: Box<[u16]>,
    /// The last column is for the end of the text.
    width: usize,
    ascii_columns: [u8; 128],
    /// The first character of each range, and its column.
    columns: Box<[(char, u8)]>,
}

/// The limits of a table, which are known without building it.
pub(super) struct Plan<'a> {
    classes: BTreeMap<usize, &'a Class>,
    has_boundary: bool,
    states: usize,
    ranges: usize,
    /// Zero if there can be no table.
    cells_max: usize,
}

impl<'a> Plan<'a> {
    pub(super) fn new(expression: &'a Expression, lookaround: &Lookaround) -> Self {
        let mut classes = BTreeMap::new();
        let (mut has_boundary, mut is_possible) = (false, !lookaround.is_behind);
        lookaround.term.for_each_leaf(&mut |leaf| match leaf {
            Term::Class(index) => drop(classes.insert(*index, &expression.classes[*index])),
            Term::Anchor(anchor) => has_boundary |= !matches!(anchor, Anchor::Start | Anchor::End),
            _ => is_possible = false,
        });
        let states = nfa::size(lookaround);
        let ranges: usize = classes.values().map(|it| it.0.len()).sum();
        let cells = CELLS_MIN + states * (8 * classes.len()).min(64);
        Self {
            classes,
            has_boundary,
            states,
            ranges: ranges + usize::from(has_boundary) * WORD_RANGES,
            cells_max: usize::from(is_possible) * cells.min(CELLS_MAX),
        }
    }

    /// Returns an upper bound of the size of the table, or of the automaton that is used instead.
    pub(super) fn memory_bytes(&self) -> usize {
        let table = size_of::<Dfa>() + 2 * self.cells_max + 16 * self.ranges;
        table.max(self.states * size_of::<nfa::State>()) * 5 / 4
    }

    pub(super) fn building_bytes(&self) -> usize {
        2 * BUILDING_BYTES_PER_CELL * self.cells_max + 64 * (self.states + self.ranges)
    }

    /// Returns `None` if the table would exceed the limits.
    pub(super) fn build(&self, nfa: &Nfa) -> Option<Dfa> {
        if self.cells_max == 0 {
            return None;
        }
        let mut steps = Meter(BUILDING_STEPS_PER_CELL * (self.cells_max + 4 * self.ranges));
        let columns = self.columns(&mut steps)?;
        let samples: BTreeMap<_, _> = columns.iter().map(|it| (it.1, it.0)).collect();
        let samples: Vec<_> = samples.into_values().collect();
        let mut ascii_columns = [0; 128];
        for (cell, character) in ascii_columns.iter_mut().zip('\0'..) {
            *cell = column(&columns, character);
        }
        Some(Dfa {
            cells: self.cells(nfa, &samples, &mut steps)?.into(),
            width: samples.len() + 1,
            ascii_columns,
            columns,
        })
    }

    fn columns(&self, steps: &mut Meter) -> Option<Box<[(char, u8)]>> {
        let word = self.has_boundary.then(Class::word).flatten();
        let classes = || self.classes.values().copied().chain(&word);
        let mut starts = BTreeSet::from(['\0']);
        for range in classes().flat_map(|it| &it.0) {
            starts.insert(range.start());
            starts.extend((range.end()..=char::MAX).nth(1));
        }
        let mut columns: Box<[_]> = starts.into_iter().map(|it| (it, 0)).collect();
        for class in classes() {
            steps.spend(columns.len()).ok()?;
            let (mut split, mut unused) = ([[None; 2]; 256], 0..=u8::MAX);
            for (start, column) in &mut columns {
                let part = &mut split[usize::from(*column)][usize::from(class.contains(*start))];
                *part = part.or_else(|| unused.next());
                *column = (*part)?;
            }
        }
        Some(columns)
    }

    /// Fills the table. `samples` has a character of each column.
    fn cells(&self, nfa: &Nfa, samples: &[char], steps: &mut Meter) -> Option<Vec<u16>> {
        let kind = |it: &char| {
            if self.has_boundary {
                neighbor(Some(*it))
            } else {
                1
            }
        };
        let kinds: Vec<_> = samples.iter().map(kind).chain([0]).collect();
        let members = |class: &Class| -> Vec<u8> {
            let columns = (0..=u8::MAX).zip(samples);
            columns
                .filter(|it| class.contains(*it.1))
                .map(|it| it.0)
                .collect()
        };
        let members: BTreeMap<_, _> = self
            .classes
            .iter()
            .map(|it| (*it.0, members(it.1)))
            .collect();

        let mut bytes = Meter(BUILDING_BYTES_PER_CELL * self.cells_max);
        let mut rows: Vec<(usize, Vec<StateId>)> = (0..3).map(|it| (it, vec![nfa.start])).collect();
        let (mut indexes, mut cells, mut frontier) = (BTreeMap::new(), Vec::new(), nfa.frontier());
        while let Some((before, active)) =
            rows.get_mut(cells.len() / kinds.len()).map(std::mem::take)
        {
            let mut targets = vec![Vec::new(); kinds.len()];
            let mut target_bytes = Meter(bytes.0);
            let mut is_match = [false; 3];
            for after in 0..2 + usize::from(self.has_boundary) {
                let holds = |it: Anchor| it.holds_between(NEIGHBORS[before], NEIGHBORS[after]);
                let holds = |it| Ok(matches!(it, Condition::Anchor(anchor) if holds(anchor)));
                frontier.pending.clone_from(&active);
                is_match[after] = nfa.expand(&mut frontier, holds).ok()?;
                steps.spend(frontier.visits).ok()?;
                for (class, next) in frontier.exits.iter().filter(|_| after != 0) {
                    let columns = members
                        .get(&(*class as usize))?
                        .iter()
                        .map(|it| usize::from(*it));
                    steps.spend(columns.len()).ok()?;
                    target_bytes.spend(8 * columns.len()).ok()?;
                    columns
                        .filter(|it| kinds[*it] == after)
                        .for_each(|it| targets[it].push(*next));
                }
            }

            for mut row in kinds.iter().copied().zip(targets) {
                row.1.sort_unstable();
                row.1.dedup();
                cells.push(match indexes.get(&row) {
                    _ if is_match[row.0] => MATCH,
                    _ if row.1.is_empty() => MISMATCH,
                    Some(index) => *index,
                    None if (rows.len() + 1) * kinds.len() > self.cells_max => return None,
                    None => {
                        bytes.spend(160 + 8 * row.1.len()).ok()?;
                        let index = u16::try_from(rows.len()).ok().filter(|it| *it < MISMATCH)?;
                        indexes.insert(row.clone(), index);
                        rows.push(row.clone());
                        index
                    }
                });
            }
        }
        Some(cells)
    }
}

impl Dfa {
    /// Returns whether a match starts at `at`.
    pub(super) fn matches(&self, text: &str, at: usize, meter: &mut Meter) -> Result<bool, Halt> {
        let mut row = neighbor(text[..at].chars().next_back());
        let mut characters = text[at..].chars();
        while row < usize::from(MISMATCH) {
            // While the row stays the same, the processor can overlap the lookups.
            let cells = &self.cells[row * self.width..][..self.width];
            let next = |character: char| match self.ascii_columns.get(character as usize) {
                Some(column) => cells[usize::from(*column)],
                None => cells[usize::from(column(&self.columns, character))],
            };
            let other = characters
                .by_ref()
                .map(next)
                .find(|it| usize::from(*it) != row);
            row = other.unwrap_or_else(|| cells[self.width - 1]).into();
        }
        meter.spend(1 + (text.len() - at - characters.as_str().len()) / BYTES_PER_STEP)?;
        Ok(row == usize::from(MATCH))
    }
}

fn column(columns: &[(char, u8)], character: char) -> u8 {
    columns[columns.partition_point(|it| it.0 <= character) - 1].1
}

/// Returns the index in [`NEIGHBORS`].
fn neighbor(character: Option<char>) -> usize {
    character.map_or(0, |it| 1 + usize::from(regex_syntax::is_word_character(it)))
}
