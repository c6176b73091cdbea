//! Reports the heads of this broker's partitions to the controller, many at a time.

use std::time::Duration;

use ottla_state::archive::ArchiveState;
use ottla_state::metadata::storage::{HistoryChange, TopicChange};
use tokio::time::sleep;

use crate::cluster_backup::retry_pause;
use crate::environment::Environment;
use crate::leader::Leader;

const HEADS_PER_ENTRY: usize = 1000;

impl Leader<'_> {
    /// Reports whether the partition has a head, and which. The latter is delayed, except after an
    /// operator's backup.
    pub(crate) fn report_head(&self, state: &ArchiveState, is_backed_up: bool) {
        let (id, shared) = (self.replica.id(), &self.environment.shared);
        let head = state.published.map(|it| it.head());
        let backed_up = head.filter(|_| is_backed_up);
        let (is_archived, recorded) = self.environment.controller.read(|metadata| {
            let history = metadata.storage().history();
            let recorded = history
                .heads(id.topic)
                .and_then(|it| it.get(&id.partition.0).copied());
            (history.is_archived(id), recorded)
        });
        _ = match head.filter(|_| head > recorded && !is_backed_up) {
            Some(head) => shared.unrecorded_heads.lock().insert(id, head),
            None => shared.unrecorded_heads.lock().remove(&id),
        };
        if is_archived != head.is_some() || backed_up > recorded {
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

/// Records the newest heads once per upload interval, so that a restore notices their loss. Each
/// record makes a backup of the metadata due, so all brokers do this at the same times.
pub(crate) async fn record_periodically(environment: &Environment) {
    let unrecorded = &environment.shared.unrecorded_heads;
    let interval = u64::try_from(environment.settings.upload_interval.as_millis());
    let interval = interval.unwrap_or(u64::MAX).max(1);
    loop {
        let now = environment.clock.now().0.unsigned_abs();
        sleep(Duration::from_millis(interval - now % interval)).await;

        let due = std::mem::take(&mut *unrecorded.lock());
        let mut due = Vec::from_iter(due);
        while !due.is_empty() {
            let heads = due.iter().rev().take(HEADS_PER_ENTRY);
            let changes =
                heads.map(|(id, it)| HistoryChange::of_partition(*id, TopicChange::BackedUp(*it)));
            let changes = Vec::from_iter(changes);
            match environment.record(changes).await {
                Ok(()) => due.truncate(due.len().saturating_sub(HEADS_PER_ENTRY)),
                Err(_) => sleep(retry_pause(2)).await,
            }
        }
    }
}
