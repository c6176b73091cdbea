//! Deletes the files that recovery and repair have set aside, after `broker.set_aside_seconds`.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::clock::Clock;
use ottla_base::ids::Timestamp;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::{Disk, Lane};
use ottla_log::set_aside::remove_expired;

/// The maximum interval between sweeps. A sweep lists every partition directory, so it runs rarely
/// unless `broker.set_aside_seconds` is small.
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(3_600);
const FIRST_SWEEP_DELAY_MAX: Duration = Duration::from_secs(30);

/// Deletes expired set-aside files periodically until the future is dropped.
pub(super) async fn run(disk: Arc<dyn Disk>, clock: Arc<dyn Clock>, kept_seconds: u32) {
    let every = Duration::from_secs((kept_seconds / 10).max(1).into()).min(SWEEP_INTERVAL_MAX);
    let mut pause = every.min(FIRST_SWEEP_DELAY_MAX);
    loop {
        tokio::time::sleep(std::mem::replace(&mut pause, every)).await;
        let (swept, before) = (
            Arc::clone(&disk),
            Timestamp(clock.expiry_time().0 - i64::from(kept_seconds) * 1000),
        );
        match on_disk(&disk, Lane::Background, move || {
            remove_expired(swept.as_ref(), before)
        })
        .await
        {
            Ok(Ok(removed)) => removed
                .iter()
                .for_each(|path| tracing::info!(path, "deleted an expired set-aside file")),
            Ok(Err(error)) => {
                tracing::warn!(%error, "could not delete expired set-aside files; will retry")
            }
            Err(_) => return,
        }
    }
}
