//! Opens the data directory, the journal and the write-ahead log.

use std::sync::Arc;

use ottla_config::Config;
use ottla_flush::blocking::on_disk;
use ottla_flush::{FatalHook, Flusher};
use ottla_log::disk::{Disk, Lane};
use ottla_log::journal::Journal;
use ottla_metrics::Metrics;

use crate::env::{Env, Tuning};
use crate::error::BrokerError;
use crate::identity::{DataDir, IdentityError, InitialIdentity, RunState};
use crate::partitions::page_cache_topics::PageCacheTopics;
use crate::wal;

/// Opens the data directory and its journal. An empty directory is initialized with the identity in
/// `founding`.
pub(super) async fn open_data_dir(
    config: &Config,
    env: &Env,
    founding: InitialIdentity,
) -> Result<(DataDir, Arc<Journal>), BrokerError> {
    let (disk, name, boot_id) = (
        Arc::clone(&env.disk),
        config.cluster.name.clone(),
        env.boot_id.clone(),
    );
    let broker = config.broker.id;
    let open = move || -> Result<_, BrokerError> {
        let home = DataDir::open(Arc::clone(&disk), broker, &name, founding)?;
        wal::check_files(&disk)?;
        home.prepare_recovery(&boot_id)?;
        let journal = open_journal(&disk, &home).inspect_err(|_| home.record_if_sync_failed())?;
        Ok((home, journal))
    };
    let (home, journal) = on_disk(&env.disk, Lane::Read, open).await??;
    if home.last_life.is_none() && config.cluster.seeds.is_empty() {
        let (data_dir, cluster) = (config.broker.data_dir.display(), &home.identity.cluster_id);
        tracing::info!(%data_dir, cluster, "bootstrapped a single-broker cluster because the data directory was empty");
    }
    Ok((home, journal))
}

/// Records that the broker is running, and replays the write-ahead log.
pub(super) async fn begin_run(
    env: &Env,
    home: &Arc<DataDir>,
    journal: &Arc<Journal>,
) -> Result<Arc<PageCacheTopics>, BrokerError> {
    let (disk, boot_id, flaws) = (Arc::clone(&env.disk), env.boot_id.clone(), env.flaws);
    let (home, journal) = (Arc::clone(home), Arc::clone(journal));
    let begin = move || -> Result<_, BrokerError> {
        if !home.lost_page_cache(&boot_id) {
            home.record(RunState::Running, &boot_id)?;
        }
        // Replay the WAL only after `life.toml` is written, so that a sync failure during replay
        // can be recorded for the next start.
        wal::replay(&disk, &journal, flaws).inspect_err(|error| {
            if !wal::is_full(error) {
                drop(home.record_failure());
            }
        })?;
        Ok(Arc::new(PageCacheTopics::read(disk)?))
    };
    on_disk(&env.disk, Lane::Read, begin).await?
}

/// Starts the flusher, with an empty write-ahead log whose first epoch is `epoch`.
pub(super) async fn start_flusher(
    env: &Env,
    tuning: Tuning,
    home: &Arc<DataDir>,
    metrics: &Arc<Metrics>,
    epoch: u64,
) -> Result<Arc<Flusher>, BrokerError> {
    let flusher = Flusher::new(
        Arc::clone(&env.disk),
        Arc::clone(metrics),
        disk_failure_hook(home, env),
    );
    let (disk, home, flaws) = (Arc::clone(&env.disk), Arc::clone(home), env.flaws);
    if let Some(wal) = on_disk(&env.disk, Lane::Read, move || {
        wal::open(&disk, tuning.wal_file_bytes, epoch, flaws)
            .inspect_err(|_| home.record_if_sync_failed())
    })
    .await??
    {
        flusher.use_wal(wal);
    }
    Ok(flusher)
}

fn open_journal(disk: &Arc<dyn Disk>, home: &DataDir) -> Result<Arc<Journal>, BrokerError> {
    let names = disk.list("").map_err(|source| IdentityError::Io {
        doing: "list the data directory",
        source,
    })?;
    let has = |name: &str| names.iter().any(|entry| entry.name == name);
    if !has(ottla_log::journal::JOURNAL) && home.last_life.is_none() && !has("topics") {
        return Ok(Journal::create(Arc::clone(disk))?);
    }
    Ok(Journal::open(Arc::clone(disk))?)
}

/// Returns a hook that records a disk failure in the data directory (best effort) and then exits
/// the process. The record makes the next start assume that unsynced writes were lost.
fn disk_failure_hook(home: &Arc<DataDir>, env: &Env) -> FatalHook {
    let (home, fatal) = (Arc::clone(home), Arc::clone(&env.fatal));
    Arc::new(move |reason| {
        if let Err(error) = home.record_failure() {
            tracing::error!(
                %error,
                "failed to record the disk failure in the data directory; reboot the machine before restarting the broker, so that it detects the loss of unsynced writes"
            );
        }
        fatal(reason);
    })
}
