//! Terminates the broker if its data directory disappears, because the volume was unmounted or the
//! directory was deleted. Writes to the open files would still succeed, but the data would be lost.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_flush::Flusher;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::{Disk, Lane};
use ottla_log::journal::JOURNAL;
use tokio::sync::watch;

use crate::tasks::stopped;

/// How often the data directory is checked. Writes acknowledged between its removal and the
/// detection are lost.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Watches the data directory until `stop` becomes true. A missing directory is handled like a disk
/// failure.
pub(super) async fn run(
    data_dir: PathBuf,
    disk: Arc<dyn Disk>,
    flusher: Arc<Flusher>,
    mut stop: watch::Receiver<bool>,
) {
    tokio::select! {
        biased;
        () = stopped(&mut stop) => {}
        why = wait_until_missing(&disk) => {
            let directory = data_dir.display();
            flusher.die(format!("the data directory {directory} has disappeared: {why}"));
        }
    }
}

/// Waits until the data directory disappears, and returns the reason. Two consecutive checks must
/// fail, because a directory listing can miss a file that is being renamed.
async fn wait_until_missing(disk: &Arc<dyn Disk>) -> String {
    let mut was_missing = false;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let looked_at = Arc::clone(disk);
        match on_disk(disk, Lane::Read, move || missing_reason(looked_at.as_ref())).await {
            Ok(Some(why)) if was_missing => return why,
            Ok(missing) => was_missing = missing.is_some(),
            // The broker is shutting down.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Returns the reason if the data directory appears to be gone. Other I/O errors are left to the
/// tasks that read and write files.
fn missing_reason(disk: &dyn Disk) -> Option<String> {
    match disk.list("") {
        Ok(names) if names.iter().any(|entry| entry.name == JOURNAL) => None,
        Ok(_) => Some(format!("{JOURNAL} is missing")),
        Err(error) => {
            let is_gone = matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::StaleNetworkFileHandle
            );
            is_gone.then(|| error.to_string())
        }
    }
}
