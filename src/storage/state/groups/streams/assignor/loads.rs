//! Orders processes or members by their number of tasks per stream thread.

use std::cmp::Reverse;
use std::collections::BTreeSet;

pub(super) struct Loads {
    /// The number of tasks and of threads of each candidate.
    sizes: Vec<(u64, u64)>,
    by_load: BTreeSet<(u64, Reverse<usize>)>,
    /// Ordered by the load after one more task.
    by_next_load: BTreeSet<(u64, usize)>,
}

impl Loads {
    pub(super) fn new(threads: impl Iterator<Item = usize>) -> Self {
        let mut loads = Self {
            sizes: threads.map(|threads| (0, threads as u64)).collect(),
            by_load: BTreeSet::new(),
            by_next_load: BTreeSet::new(),
        };
        (0..loads.sizes.len()).for_each(|index| loads.change(index, 0));
        loads
    }

    /// Returns the tasks per thread after `added` more tasks, as a fixed-point number.
    pub(super) fn load(&self, index: usize, added: u64) -> u64 {
        let (tasks, threads) = self.sizes[index];
        ((tasks + added) << 32) / threads
    }

    pub(super) fn change(&mut self, index: usize, by: i64) {
        self.by_load.remove(&(self.load(index, 0), Reverse(index)));
        self.by_next_load.remove(&(self.load(index, 1), index));
        self.sizes[index].0 = self.sizes[index].0.saturating_add_signed(by);
        self.by_load.insert((self.load(index, 0), Reverse(index)));
        self.by_next_load.insert((self.load(index, 1), index));
    }

    /// Iterates over the candidates, starting with the best one for another task.
    pub(super) fn ascending(&self) -> impl Iterator<Item = usize> {
        self.by_next_load.iter().map(|(_, index)| *index)
    }

    pub(super) fn least(&self) -> usize {
        self.ascending().next().expect("there is a candidate")
    }

    /// Returns whether moving a task makes the loads more even.
    pub(super) fn is_improved_by(&self, from: usize, to: usize) -> bool {
        self.load(from, 0) > self.load(to, 1)
    }

    pub(super) fn shift(&mut self, from: usize, to: usize) {
        self.change(from, -1);
        self.change(to, 1);
    }

    /// Moves items from the ends of the `movable` lists until the loads are even. `owners` has the
    /// candidate of each item.
    pub(super) fn balance(&mut self, mut movable: Vec<Vec<usize>>, owners: &mut [usize]) {
        while let Some((load, Reverse(from))) = self.by_load.last().copied() {
            let to = self.least();
            if !self.is_improved_by(from, to) {
                break;
            }
            match movable[from].pop() {
                Some(item) => {
                    owners[item] = to;
                    self.shift(from, to);
                }
                // It cannot give up anything else, so continue with the next highest load.
                None => drop(self.by_load.remove(&(load, Reverse(from)))),
            }
        }
        (0..self.sizes.len()).for_each(|index| self.change(index, 0));
    }
}
