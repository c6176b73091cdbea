//! The sticky task assignor: a pure function that places tasks on processes, and then on their
//! members. Decision 9 lists its steps.

mod loads;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use loads::Loads;
use ottla_protocol::value::Text;

use super::task::{Role, Task, Tasks};

/// The number of processes that are considered for one standby task.
const CANDIDATES_MAX: usize = 256;

pub(super) struct Rules {
    /// For each subtopology, its number of tasks and whether they have state.
    pub(super) subtopologies: Vec<(i32, bool)>,
    /// The number of standby tasks for each stateful task.
    pub(super) standbys: usize,
    /// The number of warm-up tasks in the whole group.
    pub(super) warmups: usize,
}

/// An application instance.
#[derive(Clone, Debug, Default)]
pub(super) struct Process {
    /// The previous target assignment of each of its members. Not empty.
    pub(super) previous: Vec<Tasks>,
    /// Its value for each tag over which standby tasks are spread.
    pub(super) tags: Vec<Option<Text>>,
    /// Whether it reports when a warm-up task has caught up.
    pub(super) can_warm_up: bool,
    /// The tasks of whose state it has a copy, and whether that copy is up to date.
    pub(super) states: BTreeMap<Task, bool>,
}

/// Where one task has been, and where it goes. Processes are indexes.
struct Placement {
    task: Task,
    is_stateful: bool,
    previous: Vec<(usize, Role)>,
    /// The processes that have a copy of its state, and whether the copy is up to date.
    states: Vec<(usize, bool)>,
    next: Vec<(usize, Role)>,
}

impl Placement {
    fn previous(&self, role: Role) -> impl Iterator<Item = usize> {
        self.previous
            .iter()
            .filter(move |it| it.1 == role)
            .map(|it| it.0)
    }

    fn state_at(&self, process: usize) -> Option<bool> {
        self.states.iter().find(|it| it.0 == process).map(|it| it.1)
    }
}

/// Returns the tasks of each member of each process.
pub(super) fn assign(rules: &Rules, processes: &[Process]) -> Vec<Vec<Tasks>> {
    let mut by_process = vec![Vec::new(); processes.len()];
    if !processes.is_empty() {
        let mut placements = placements(rules, processes);
        let (homes, goals) = place_active(&placements, processes);
        move_or_warm_up(&mut placements, processes, (&homes, &goals), rules.warmups);
        place_standbys(&mut placements, processes, rules.standbys);
        for placement in &placements {
            for (process, role) in &placement.next {
                by_process[*process].push((placement.task, *role, placement.is_stateful));
            }
        }
    }
    let each = processes.iter().zip(by_process);
    each.map(|(process, tasks)| divide(process, &tasks))
        .collect()
}

/// Lists all tasks. Neighbors are of different subtopologies, so that any range is a fair mix.
fn placements(rules: &Rules, processes: &[Process]) -> Vec<Placement> {
    let mut all = BTreeMap::new();
    for (subtopology, (count, is_stateful)) in (0..).zip(&rules.subtopologies) {
        for partition in 0..*count {
            let task = Task {
                subtopology,
                partition,
            };
            let placement = Placement {
                task,
                is_stateful: *is_stateful,
                previous: Vec::new(),
                states: Vec::new(),
                next: Vec::new(),
            };
            all.insert(task, placement);
        }
    }
    for (index, process) in processes.iter().enumerate() {
        for (task, role) in process.previous.iter().flatten() {
            if let Some(placement) = all.get_mut(task) {
                placement.previous.push((index, *role));
            }
        }
        for (task, is_current) in &process.states {
            if let Some(placement) = all.get_mut(task).filter(|it| it.is_stateful) {
                placement.states.push((index, *is_current));
            }
        }
    }
    let mut all: Vec<_> = all.into_values().collect();
    all.sort_by_key(|it| (it.task.partition, it.task.subtopology));
    all
}

fn loads_of(processes: &[Process]) -> Loads {
    Loads::new(processes.iter().map(|it| it.previous.len()))
}

/// Returns, for each task, the process that can run it soonest and the one that should run it.
fn place_active(placements: &[Placement], processes: &[Process]) -> (Vec<usize>, Vec<usize>) {
    let mut loads = loads_of(processes);
    let (mut homes, mut goals) = (vec![0; placements.len()], vec![0; placements.len()]);
    for is_stateful in [true, false] {
        let all = placements.iter().enumerate();
        let mut tasks: Vec<_> = all.filter(|it| it.1.is_stateful == is_stateful).collect();
        // Count the tasks that stay before placing the others, which are dealt out by subtopology.
        tasks.sort_by_key(|(_, it)| (it.previous(Role::Active).next().is_none(), it.task));
        for (index, placement) in &tasks {
            let rank = |(process, is_current): &&(usize, bool)| {
                let has_open_copy = placement.previous.iter().any(|it| it.0 == *process);
                (!is_current, !has_open_copy, loads.load(*process, 1))
            };
            let with_state = || placement.states.iter().min_by_key(rank).map(|it| it.0);
            let home = placement.previous(Role::Active).next().or_else(with_state);
            homes[*index] = home.unwrap_or_else(|| loads.least());
            goals[*index] = homes[*index];
            loads.change(homes[*index], 1);
        }
        tasks.sort_by_key(|(index, _)| *index);

        // The cheapest moves continue a warm-up, or go to a process that has the state.
        let mut cheap = Vec::new();
        for (index, placement) in &tasks {
            cheap.extend(placement.previous(Role::Warmup).map(|to| (0, *index, to)));
            let states = placement.states.iter();
            cheap.extend(states.map(|(to, is_current)| (2 - u8::from(*is_current), *index, *to)));
        }
        cheap.sort_unstable();
        for (_, index, to) in cheap {
            if goals[index] == homes[index] && loads.is_improved_by(homes[index], to) {
                loads.shift(homes[index], to);
                goals[index] = to;
            }
        }

        // Move newly assigned tasks last.
        tasks.sort_by_key(|(index, _)| goals[*index] == homes[*index]);
        let mut movable = vec![Vec::new(); processes.len()];
        (tasks.iter()).for_each(|(index, _)| movable[goals[*index]].push(*index));
        loads.balance(movable, &mut goals);
    }
    (homes, goals)
}

/// Makes each task active at its goal, unless its state must be copied there first.
fn move_or_warm_up(
    placements: &mut [Placement],
    processes: &[Process],
    (homes, goals): (&[usize], &[usize]),
    warmups: usize,
) {
    let mut waiting = Vec::new();
    for (index, placement) in placements.iter_mut().enumerate() {
        let (home, goal) = (homes[index], goals[index]);
        let must_wait = home != goal
            && warmups > 0
            && processes[goal].can_warm_up
            && placement.state_at(home).is_some()
            && placement.state_at(goal) != Some(true);
        placement
            .next
            .push((if must_wait { home } else { goal }, Role::Active));
        if must_wait {
            let has_started = placement.previous(Role::Warmup).any(|it| it == goal);
            waiting.push((!has_started, index));
        }
    }
    waiting.sort_unstable();
    for (_, index) in waiting.into_iter().take(warmups) {
        placements[index].next.push((goals[index], Role::Warmup));
    }
}

fn place_standbys(placements: &mut [Placement], processes: &[Process], standbys: usize) {
    let mut loads = loads_of(processes);
    let mut stateful: Vec<_> = placements.iter_mut().filter(|it| it.is_stateful).collect();
    let is_short = |it: &Placement| {
        let count = it.next.iter().filter(|it| it.1 == Role::Standby).count();
        count < standbys
    };

    // A process that had the task in any role has its state.
    for placement in &mut stateful {
        let mut previous = placement.previous.clone();
        previous.sort_by_key(|(_, role)| *role != Role::Standby);
        for (process, _) in previous {
            if is_short(placement) && placement.next.iter().all(|it| it.0 != process) {
                placement.next.push((process, Role::Standby));
                loads.change(process, 1);
            }
        }
    }
    for placement in &mut stateful {
        while is_short(placement)
            && let Some(process) = best_standby(&placement.next, processes, &loads)
        {
            placement.next.push((process, Role::Standby));
            loads.change(process, 1);
        }
    }

    // Move a standby task only if that improves the spread over tags, or else the balance.
    for placement in &mut stateful {
        for slot in 0..placement.next.len() {
            let (from, Role::Standby) = placement.next[slot] else {
                continue;
            };
            placement.next.remove(slot);
            let spread = |process| spread(process, &placement.next, processes);
            let better = best_standby(&placement.next, processes, &loads).filter(|to| {
                (spread(*to), loads.is_improved_by(from, *to)) > (spread(from), false)
            });
            let to = better.unwrap_or(from);
            loads.shift(from, to);
            placement.next.insert(slot, (to, Role::Standby));
        }
    }
}

/// Returns the number of tags in which a process differs from all other copies of a task.
fn spread(process: usize, copies: &[(usize, Role)], processes: &[Process]) -> usize {
    let differs = |(tag, value): &(usize, &Option<Text>)| {
        let mut others = copies.iter().map(|it| &processes[it.0].tags[*tag]);
        value.is_some() && others.all(|other| other != *value)
    };
    processes[process]
        .tags
        .iter()
        .enumerate()
        .filter(differs)
        .count()
}

fn best_standby(copies: &[(usize, Role)], processes: &[Process], loads: &Loads) -> Option<usize> {
    let is_free = |process: &usize| copies.iter().all(|it| it.0 != *process);
    let spread = |process: &usize| spread(*process, copies, processes);
    let candidates = || loads.ascending().filter(is_free).take(CANDIDATES_MAX);
    let ideal = candidates().find(|it| spread(it) == processes[*it].tags.len());
    ideal.or_else(|| candidates().min_by_key(|it| Reverse(spread(it))))
}

/// Divides a process's tasks among its members. A task stays with the member that has it open.
fn divide(process: &Process, tasks: &[(Task, Role, bool)]) -> Vec<Tasks> {
    let mut previous = BTreeMap::new();
    for (member, tasks) in process.previous.iter().enumerate() {
        previous.extend(tasks.iter().map(|(task, role)| (*task, (member, *role))));
    }
    let mut loads = Loads::new(process.previous.iter().map(|_| 1));
    let mut owners = vec![0; tasks.len()];

    // A warm-up task counts as active, so that it does not change its member when it is promoted.
    let class =
        |(_, role, is_stateful): &(Task, Role, bool)| (*role == Role::Standby, !is_stateful);
    for wanted in [(false, false), (false, true), (true, false)] {
        let mut indexes: Vec<_> = (0..tasks.len())
            .filter(|it| class(&tasks[*it]) == wanted)
            .collect();
        // The tasks that are cheapest to move come last: those that are not being promoted, and
        // then the new ones.
        indexes.sort_by_key(|index| {
            let before = previous.get(&tasks[*index].0);
            (
                before.is_none(),
                before.is_some_and(|it| it.1 == tasks[*index].1),
            )
        });
        let mut movable = vec![Vec::new(); process.previous.len()];
        for index in indexes {
            let before = previous.get(&tasks[index].0);
            owners[index] = before.map_or_else(|| loads.least(), |it| it.0);
            loads.change(owners[index], 1);
            movable[owners[index]].push(index);
        }
        loads.balance(movable, &mut owners);
    }

    let mut divided = vec![Tasks::new(); process.previous.len()];
    for ((task, role, _), owner) in tasks.iter().zip(owners) {
        divided[owner].insert(*task, *role);
    }
    divided
}

#[cfg(test)]
mod tests;
