//! Decides when a group needs a new target assignment, and prepares the assignor's input.

use std::collections::BTreeMap;

use ottla_protocol::batch::crc32c;
use ottla_protocol::value::Text;

use super::assignor::{self, Process, Rules};
use super::group::Group;
use super::layout::Layout;
use super::member::Member;
use super::record::{MemberTarget, TARGET, TargetValue, record, stored_task};
use super::task::{Grant, Role, Task, Tasks};
use crate::group_config::StreamsConfig;
use crate::groups::response::Effects;
use crate::groups::{Now, Topics};

/// About how many tasks and members the assignor handles in a millisecond. The group waits as long
/// before it computes another assignment, because the computation blocks other groups.
const ITEMS_PER_MS: usize = 200;
/// For how many `streams.task.offset.interval.ms` a warm-up task's first report is awaited.
const REPORT_INTERVALS: u64 = 3;

impl Group {
    /// Resolves the layout again if the cluster metadata may have changed.
    pub(in crate::groups) fn refresh_layout(&mut self, topics: &dyn Topics) {
        let version = Some(topics.version());
        if self.layout_version != version {
            let layout = Layout::resolve(&self.topology, topics);
            if layout.checksum != self.layout.checksum {
                self.endpoints = None;
            }
            (self.layout, self.layout_version) = (layout, version);
        }
    }

    fn inputs(&self, config: &StreamsConfig) -> i32 {
        let numbers = [
            self.topology.checksum.cast_unsigned(),
            self.layout.checksum,
            config.standbys.into(),
            config.warmups.into(),
        ];
        let numbers = numbers.map(u32::to_be_bytes);
        crc32c(&[numbers.as_flattened(), config.tags.join(",").as_bytes()]).cast_signed()
    }

    /// Returns whether the topics or the configs have changed since the target was computed, or
    /// one of this member's warm-up tasks has caught up.
    pub(super) fn is_target_outdated(&self, now: Now, id: &Text, config: &StreamsConfig) -> bool {
        let member = &self.members[id];
        let is_caught_up =
            |task: &Task| member.is_caught_up(*task, config.acceptable_lag, now.moment);
        self.target_inputs != self.inputs(config) || member.reports_due.keys().any(is_caught_up)
    }

    /// Computes the target assignment if it is behind the group epoch and need not wait.
    pub(super) fn compute_target_if_due(
        &mut self,
        now: Now,
        config: &StreamsConfig,
        out: &mut Effects,
    ) {
        if self.epoch == self.target_epoch || now.moment < self.no_target_before {
            return;
        }
        let mut by_process: BTreeMap<&Text, Vec<&Text>> = BTreeMap::new();
        for (id, member) in self.members.iter().filter(|it| !self.is_stale(it.1)) {
            by_process
                .entry(&member.metadata.process_id)
                .or_default()
                .push(id);
        }
        let processes = by_process
            .values()
            .map(|ids| self.process(now, ids, config));
        let processes: Vec<Process> = processes.collect();
        let subtopologies = self.topology.subtopologies().iter();
        let is_stateful = subtopologies.map(|it| !it.state_changelog_topics.is_empty());
        let rules = Rules {
            subtopologies: self
                .layout
                .task_counts
                .iter()
                .copied()
                .zip(is_stateful)
                .collect(),
            standbys: config.standbys.into(),
            warmups: config.warmups.into(),
        };

        let ids = self.members.keys();
        let mut targets: BTreeMap<_, _> = ids.map(|id| (id.clone(), Tasks::new())).collect();
        let assigned = assignor::assign(&rules, &processes).into_iter().flatten();
        targets.extend(by_process.into_values().flatten().cloned().zip(assigned));
        let items: usize = targets.values().map(|tasks| 1 + tasks.len()).sum();

        self.no_target_before = now.moment.after((items / ITEMS_PER_MS) as u64);
        (self.target_epoch, self.target_inputs) = (self.epoch, self.inputs(config));
        self.targets = targets;
        self.await_reports(now, config);
        self.store_target(out);
    }

    fn process(&self, now: Now, ids: &[&Text], config: &StreamsConfig) -> Process {
        let members: Vec<&Member> = ids.iter().map(|id| &self.members[*id]).collect();
        let tags = &members[0].metadata.tags;
        let tag = |key: &String| tags.iter().find(|tag| tag.key == **key);
        let previous = |id: &&Text| self.targets.get(*id).cloned().unwrap_or_default();
        let mut process = Process {
            previous: ids.iter().map(previous).collect(),
            tags: config
                .tags
                .iter()
                .map(|key| Some(tag(key)?.value.clone()))
                .collect(),
            can_warm_up: members.iter().all(|it| it.metadata.reports_offsets),
            states: BTreeMap::new(),
        };
        for member in members {
            let reported = member.offsets.keys().chain(member.reports_due.keys());
            for task in member.held().chain(reported.copied()) {
                *process.states.entry(task).or_default() |= member.active_since(task).is_some()
                    || member.is_caught_up(task, config.acceptable_lag, now.moment);
            }
        }
        process
    }

    /// Starts the wait for the first report of each new warm-up task.
    pub(super) fn await_reports(&mut self, now: Now, config: &StreamsConfig) {
        let interval_ms = u64::from(config.task_offset_interval_ms.unsigned_abs());
        let due = now.moment.after(REPORT_INTERVALS * interval_ms);
        for (id, member) in &mut self.members {
            let target = self.targets.get(id).into_iter().flatten();
            let warmups = target.filter(|(_, role)| **role == Role::Warmup);
            let due = |task: &Task| *member.reports_due.get(task).unwrap_or(&due);
            member.reports_due = warmups.map(|(task, _)| (*task, due(task))).collect();
        }
    }

    pub(super) fn store_target(&self, out: &mut Effects) {
        let stored = |(task, role): (&Task, &Role)| {
            stored_task(
                *task,
                Grant {
                    role: *role,
                    since: 0,
                },
            )
        };
        let members = self.targets.iter().map(|(id, tasks)| MemberTarget {
            member: id.clone(),
            tasks: tasks.iter().map(stored).collect(),
        });
        let value = TargetValue {
            epoch: self.target_epoch,
            inputs: self.target_inputs,
            members: members.collect(),
        };
        (out.records).push(record(&self.id, TARGET, &Text::default(), Some(&value)));
    }
}
