//! Keeps the `failure-timeout` file, which tells the next process for how long this one may have
//! promised not to vote (`replication-timing.md`).

use std::sync::Arc;
use std::time::Duration;

use ottla_config::Config;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::{Disk, Lane};
use ottla_raft::liveness::Timing;
use serde::Deserialize;

use crate::error::BrokerError;
use crate::identity::{self, IdentityError};
use crate::tasks::Tasks;

const FILE: &str = identity::file_names::FAILURE_TIMEOUT;
/// Longer than any promise of the previous process.
const LOWERED_AFTER: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct Stored {
    milliseconds: u32,
}

fn timing(milliseconds: u32) -> Timing {
    Timing::new(Duration::from_millis(milliseconds.into()))
}

pub(crate) fn configured(config: &Config) -> Timing {
    timing(config.cluster.failure_timeout_ms)
}

async fn store(disk: Arc<dyn Disk>, milliseconds: u32) -> Result<(), BrokerError> {
    let (target, text) = (
        Arc::clone(&disk),
        format!("milliseconds = {milliseconds}\n"),
    );
    let write = move || identity::write_bytes(&target, FILE, text.as_bytes());
    let doing = "write the failure-timeout file";
    Ok(on_disk(&disk, Lane::Write, write)
        .await?
        .map_err(|source| IdentityError::Io { doing, source })?)
}

/// Records the configured failure timeout, and returns that of the previous process.
pub(crate) async fn inherit(
    config: &Config,
    disk: &Arc<dyn Disk>,
    tasks: &Tasks,
) -> Result<Timing, BrokerError> {
    let source = Arc::clone(disk);
    let stored = on_disk(disk, Lane::Read, move || {
        identity::read::<Stored>(&source, FILE)
    })
    .await??;
    let inherited = timing(stored.map_or(0, |it| it.milliseconds));
    let update = store(Arc::clone(disk), config.cluster.failure_timeout_ms);
    if configured(config) > inherited {
        update.await?;
    } else if configured(config) < inherited {
        tasks.spawn(async move {
            tokio::time::sleep(LOWERED_AFTER).await;
            // If this fails, the next process only waits longer than necessary.
            drop(update.await);
        });
    }
    Ok(inherited)
}
