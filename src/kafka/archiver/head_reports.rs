//! Reports the heads of this broker's partitions to the controller, many at a time.

use ottla_state::archive::ArchiveState;
use ottla_state::metadata::storage::{HistoryChange, TopicChange};
use tokio::time::sleep;

use crate::cluster_backup::retry_pause;
use crate::environment::Environment;
use crate::leader::Leader;

const HEADS_PER_ENTRY: usize = 1000;

impl Leader<'_> {
    /// Reports whether the partition has a head, and after an operator's backup also which.
    pub(crate) fn report_head(&self, state: &ArchiveState, is_backed_up: bool) {
        let (id, shared) = (self.replica.id(), &self.environment.shared);
        let head = state.published.map(|it| it.head());
        let backed_up = head.filter(|_| is_backed_up);
        let is_known = self.environment.controller.read(|metadata| {
            let history = metadata.storage().history();
            let recorded = || history.heads(id.topic)?.get(&id.partition.0).copied();
            !metadata.has_restore_points()
                || (history.is_archived(id) == head.is_some()
                    && (backed_up.is_none() || backed_up <= recorded()))
        });
        if !is_known {
            let mut unreported = shared.unreported_heads.lock();
            let report = unreported.entry(id).or_default();
            (report.has_head, report.backed_up) =
                (head.is_some(), head.and(backed_up.or(report.backed_up)));
            drop(unreported);
            shared.heads_changed.notify_one();
        }
    }
}

pub(crate) async fn run(environment: &Environment) {
    let unreported = &environment.shared.unreported_heads;
    loop {
        let reports: Vec<_> = unreported
            .lock()
            .iter()
            .take(HEADS_PER_ENTRY)
            .map(|(id, it)| (*id, *it))
            .collect();
        let mut changes = Vec::new();
        for (id, report) in &reports {
            changes.push(HistoryChange::of_partition(
                *id,
                TopicChange::Archived(report.has_head),
            ));
            changes.extend(
                report
                    .backed_up
                    .map(|it| HistoryChange::of_partition(*id, TopicChange::BackedUp(it))),
            );
        }
        if changes.is_empty() {
            environment.shared.heads_changed.notified().await;
        } else if environment.record(changes).await.is_ok() {
            let mut unreported = unreported.lock();
            for (id, report) in reports {
                if unreported.get(&id) == Some(&report) {
                    unreported.remove(&id);
                }
            }
        } else {
            sleep(retry_pause(2)).await;
        }
    }
}
