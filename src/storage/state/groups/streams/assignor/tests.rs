//! Tests of the task assignor.

use proptest::prelude::*;

use super::*;

fn process(threads: usize) -> Process {
    Process {
        previous: vec![Tasks::new(); threads],
        can_warm_up: true,
        ..Process::default()
    }
}

/// Assigns, and lets every process catch up with its tasks.
fn round(rules: &Rules, processes: &mut [Process]) {
    let assigned = assign(rules, processes);
    for (process, tasks) in processes.iter_mut().zip(assigned) {
        process.states = tasks
            .iter()
            .flatten()
            .map(|(task, _)| (*task, true))
            .collect();
        process.previous = tasks;
    }
}

fn with_role(process: &Process, role: Role) -> Vec<Task> {
    let all = process.previous.iter().flatten();
    all.filter(|it| *it.1 == role).map(|it| *it.0).collect()
}

#[test]
fn standbys_go_to_another_zone() {
    let rules = Rules {
        subtopologies: vec![(12, true)],
        standbys: 1,
        warmups: 2,
    };
    let mut processes = ["east", "east", "west", "west"].map(|zone| Process {
        tags: vec![Some(zone.into())],
        ..process(1)
    });
    round(&rules, &mut processes);
    for zone in processes.chunks(2) {
        let tasks = zone.iter().flat_map(|it| it.previous[0].keys());
        assert_eq!(tasks.collect::<std::collections::BTreeSet<_>>().len(), 12);
    }
}

#[test]
fn a_process_that_cannot_report_its_progress_gets_tasks_at_once() {
    let rules = Rules {
        subtopologies: vec![(4, true)],
        standbys: 0,
        warmups: 2,
    };
    let mut processes = vec![process(1)];
    round(&rules, &mut processes);
    processes.push(Process {
        can_warm_up: false,
        ..process(1)
    });
    round(&rules, &mut processes);
    assert_eq!(with_role(&processes[1], Role::Active).len(), 2);
}

proptest! {
    #[test]
    fn a_scale_out_keeps_the_rules_and_ends_balanced_and_stable(
        subtopologies in prop::collection::vec((1..12, any::<bool>()), 1..4),
        before in prop::collection::vec(1..4_usize, 1..4),
        added in prop::collection::vec(1..4_usize, 0..3),
        standbys in 0..3_usize,
    ) {
        let tasks: i32 = subtopologies.iter().map(|it| it.0).sum();
        let stateful: i32 = subtopologies.iter().filter(|it| it.1).map(|it| it.0).sum();
        let rules = Rules { subtopologies, standbys, warmups: 2 };
        let mut processes: Vec<_> = before.into_iter().map(process).collect();
        round(&rules, &mut processes);
        processes.extend(added.into_iter().map(process));
        let count = |processes: &[Process], role| processes.iter().map(|it| with_role(it, role).len()).sum::<usize>();

        for _ in 0..tasks + 4 {
            let previous = processes.clone();
            round(&rules, &mut processes);
            prop_assert_eq!(count(&processes, Role::Active), tasks.unsigned_abs() as usize);
            prop_assert!(count(&processes, Role::Warmup) <= rules.warmups);
            for (now, before) in processes.iter().zip(&previous) {
                prop_assert_eq!(now.states.len(), now.previous.iter().flatten().count());
                for task in with_role(now, Role::Active) {
                    let is_stateful = rules.subtopologies[usize::from(task.subtopology)].1;
                    prop_assert!(!is_stateful || before.states.contains_key(&task), "{task:?} left its state");
                }
            }
        }

        let settled: Vec<_> = processes.iter().map(|it| it.previous.clone()).collect();
        prop_assert_eq!(&assign(&rules, &processes), &settled);
        prop_assert_eq!(count(&processes, Role::Standby), stateful.unsigned_abs() as usize * standbys.min(processes.len() - 1));
        let loads = settled.iter().flatten().map(|it| it.values().filter(|role| **role == Role::Active).count());
        prop_assert!(loads.clone().max() <= loads.min().map(|least| least + 2));
    }
}
