//! This broker's part of the status, and its metrics.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use ottla_admin_client::links::{MirrorState, Progress, SyncStatus};
use ottla_base::ids::TopicId;
use ottla_metrics::LinkStats;
use ottla_state::links::MirrorPhase;
use serde::{Deserialize, Serialize};

use crate::environment::Environment;
use crate::runtime::LinkRuntime;

#[derive(Default, Deserialize, Serialize)]
pub(crate) struct BrokerReport {
    /// The partitions that the broker leads, by topic id.
    pub(crate) topics: BTreeMap<String, Progress>,
    /// Empty unless the broker leads the controller.
    pub(crate) syncs: BTreeMap<String, SyncStatus>,
}

fn partitions(environment: &Environment, runtime: &LinkRuntime) -> Vec<(TopicId, Progress)> {
    let (all, now) = (runtime.tracker.all(), environment.now());
    let led = all.into_iter().filter_map(|(id, tracked)| {
        let replica = environment
            .context
            .replicas
            .get(id)
            .filter(|it| it.term().is_some())?;
        Some((id.topic, tracked.progress(&replica, now)))
    });
    led.collect()
}

pub(crate) fn of(environment: &Environment, link: &str) -> BrokerReport {
    let (runtime, mut report) = (environment.runtime(link), BrokerReport::default());
    for (topic, progress) in partitions(environment, &runtime) {
        report
            .topics
            .entry(topic.to_string())
            .or_default()
            .add(&progress);
    }
    report.syncs.extend(
        runtime
            .syncs()
            .into_iter()
            .map(|(task, it)| (task.to_owned(), it)),
    );
    report
}

pub(crate) fn stats(environment: &Environment, link: &str) -> LinkStats {
    let (runtime, mut total, mut states) = (
        environment.runtime(link),
        Progress::default(),
        BTreeMap::new(),
    );
    let is_paused = environment.read(|it| it.links().get(link).is_some_and(|it| it.is_paused));
    for (topic, mut progress) in partitions(environment, &runtime) {
        let phase = environment.read(|it| it.links().mirror(topic).map(|it| it.phase()));
        show_phase(&mut progress, phase.unwrap_or_default(), is_paused);
        *states.entry(progress.state.name()).or_default() += 1;
        total.add(&progress);
    }
    let errors = runtime.errors.lock().clone();
    LinkStats {
        lag_offsets: total.lag_offsets,
        lag_seconds: total.lag_ms / 1000,
        fetched_bytes: runtime.tracker.fetched_bytes.load(Ordering::Relaxed),
        missed_offsets: total.missed_offsets,
        held_bytes: total.held_bytes,
        late_offsets: environment.read(|metadata| {
            let promoted = metadata
                .links()
                .mirrors_of(link)
                .map(|(_, it)| it.late_offsets);
            let sources = metadata.links().source(link).into_iter();
            let retired = sources
                .flat_map(|it| it.topics.values())
                .map(|it| it.late_offsets);
            promoted.chain(retired).fold(0, i64::saturating_add)
        }),
        partitions: states,
        errors,
        sync_age_seconds: runtime
            .syncs()
            .into_iter()
            .map(|(task, it)| (task, it.age_ms / 1000))
            .collect(),
    }
}

/// Replaces the fetcher's last state with the reason why it does not run.
pub(crate) fn show_phase(progress: &mut Progress, phase: MirrorPhase, is_paused: bool) {
    (progress.state, progress.problem) = match phase {
        MirrorPhase::Sealing => (MirrorState::Sealing, None),
        MirrorPhase::Promoting => (MirrorState::Promoting, None),
        MirrorPhase::Demoting => (MirrorState::Demoting, None),
        MirrorPhase::Promoted => return *progress = Progress::default(),
        MirrorPhase::Mirroring if is_paused && progress.state != MirrorState::Diverged => {
            (MirrorState::Paused, None)
        }
        MirrorPhase::Mirroring => return,
    };
}
