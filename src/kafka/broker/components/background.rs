//! Starts the broker's background tasks.

use std::sync::Arc;
use std::time::Duration;

use ottla_config::Config;
use tokio::sync::watch;

use super::BrokerComponents;
use crate::compaction;
use crate::data_dir_watch;
use crate::directory;
use crate::env::Tuning;
use crate::partitions;
use crate::partitions::Partitions;
use crate::partitions::reconcile::ReconcilerState;
use crate::reassignment;
use crate::set_aside;
use crate::wal;

impl BrokerComponents {
    /// Spawns the background tasks, which run until `stopping` becomes true.
    pub(crate) fn start_tasks(
        &self,
        config: &Config,
        tuning: Tuning,
        reconciled: ReconcilerState,
        stopping: &watch::Receiver<bool>,
    ) {
        let Self {
            membership,
            partitions,
            reassignment,
            ..
        } = self;
        let Partitions {
            tasks,
            disk,
            controller,
            replicas,
            metrics,
            ..
        } = &**partitions;
        let idle = Duration::from_secs(config.limits.producer_idle_seconds.into());
        let expel = reconciled.expelled.clone();
        tasks.spawn(partitions::reconcile::run(
            Arc::clone(partitions),
            reconciled,
            stopping.clone(),
        ));
        tasks.spawn(partitions::housekeeping::run(
            Arc::clone(partitions),
            stopping.clone(),
        ));
        tasks.spawn(partitions::producer_expiry::run(
            Arc::clone(replicas),
            Arc::clone(controller),
            (config.broker.id, idle),
            stopping.clone(),
        ));
        tasks.spawn(partitions::hibernation::run(
            Arc::clone(partitions),
            tuning.rest_after,
            stopping.clone(),
        ));

        let (archive, mut stop) = (Arc::clone(&partitions.archive), stopping.clone());
        tasks.spawn(async move {
            tokio::select! {
                biased;
                () = crate::tasks::stopped(&mut stop) => {}
                () = archive.run() => {}
            }
        });
        let reader = Arc::clone(&partitions.archive.environment().reader);
        if reader.has_bucket() {
            tasks.spawn(async move { reader.run().await });
        }

        let cleaner = compaction::cleaner::Cleaner::new(partitions, config);
        tasks.spawn(compaction::scheduler::run(
            Arc::clone(&cleaner),
            tuning,
            stopping.clone(),
        ));
        for _ in 0..cleaner.threads {
            tasks.spawn(Arc::clone(&cleaner).run(stopping.clone()));
        }

        let repair = Arc::clone(&partitions.replica_repair);
        let (controller, replicas) = (Arc::clone(controller), Arc::clone(replicas));
        let scrub = partitions::scrub::Scrub {
            rate: config.limits.scrub_bytes_per_second.into(),
            disk: Arc::clone(disk),
            controller: Arc::clone(&controller),
            replicas: Arc::clone(&replicas),
            metrics: Arc::clone(metrics),
        };
        tasks.spawn(partitions::online_repair::run(
            repair,
            controller,
            replicas,
            stopping.clone(),
        ));
        tasks.spawn(scrub.run(stopping.clone()));

        partitions.flusher.pace_deletions(&partitions.journal);
        tasks.spawn(wal::run_cleanup(
            Arc::clone(&partitions.flusher),
            stopping.clone(),
        ));
        tasks.spawn(set_aside::run(
            Arc::clone(disk),
            Arc::clone(&partitions.clock),
            config.broker.set_aside_seconds,
        ));
        let (data_dir, flusher) = (
            config.broker.data_dir.clone(),
            Arc::clone(&partitions.flusher),
        );
        tasks.spawn(data_dir_watch::run(
            data_dir,
            Arc::clone(disk),
            flusher,
            stopping.clone(),
        ));

        if let Some(reassignment) = reassignment {
            let (this, meets) = (Arc::clone(reassignment), Arc::clone(membership));
            tasks.spawn(reassignment::group_members::run(
                this,
                move || meets.refresh_peers(),
                stopping.clone(),
            ));
            tasks.spawn(reassignment::full_disk::run(
                Arc::clone(reassignment),
                Arc::clone(partitions),
            ));
            tasks.spawn(directory::epoch::run(Arc::clone(partitions), expel));
            tasks.spawn(partitions::missing::run(Arc::clone(partitions)));
            tasks.spawn(partitions::unclean_recovery::run(
                Arc::clone(partitions),
                stopping.clone(),
            ));
        }
    }
}
