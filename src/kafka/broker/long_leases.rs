//! Keeps the `long-leases` file, which tells the next process that this broker may have granted long
//! leases and must not vote until they have expired (`replication-timing.md`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_controller::ControllerHandle;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::{Disk, Lane, Open};
use ottla_raft::Node;
use tokio::time::{Instant, timeout};

use crate::error::BrokerError;
use crate::identity::{self, IdentityError};

const FILE: &str = identity::file_names::LONG_LEASES;
const CONTENTS: &[u8] = b"This broker has granted long leases. Do not delete this file.\n";
/// The node learns of new brokers shortly after the controller, so check again after this time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The file is deleted if the cluster is still small this long after startup.
const DELETE_AFTER: Duration = Duration::from_secs(60);

/// Returns whether the file exists.
pub(crate) async fn were_granted(disk: &Arc<dyn Disk>) -> Result<bool, BrokerError> {
    let opened = Arc::clone(disk);
    let open = move || opened.open(FILE, Open::ReadOnly).map(drop);
    match on_disk(disk, Lane::Read, open).await? {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(source) => {
            let doing = "read the long-leases file";
            Err(IdentityError::Io { doing, source }.into())
        }
    }
}

/// Lets the node grant long leases once the cluster needs them. `inherited_until` is set if the file
/// exists, and is when the previous process's leases expire.
pub(crate) async fn grant_when_needed(
    node: Arc<Node>,
    controller: Arc<ControllerHandle>,
    disk: Arc<dyn Disk>,
    inherited_until: Option<Instant>,
) {
    let mut delete_at = inherited_until.map(|until| until + DELETE_AFTER);
    let (mut applied, mut has_changed) = (controller.decided(), true);
    loop {
        let target = Arc::clone(&disk);
        let is_wanted = node.wants_long_leases();
        if is_wanted {
            let write = move || identity::write_bytes(&target, FILE, CONTENTS);
            // If the write fails, the peers keep sending fast heartbeats until it succeeds.
            if matches!(on_disk(&disk, Lane::Write, write).await, Ok(Ok(()))) {
                return node.grant_long_leases();
            }
        } else if delete_at.take_if(|at| *at <= Instant::now()).is_some() {
            // If the file survives, the next process only waits longer than necessary.
            drop(on_disk(&disk, Lane::Write, move || target.remove_file(FILE)).await);
        }

        let polls = has_changed || is_wanted || delete_at.is_some();
        let wait = if polls { CHECK_INTERVAL } else { DELETE_AFTER };
        has_changed = match timeout(wait, applied.changed()).await {
            Ok(Ok(())) => true,
            Ok(Err(_)) => return,
            Err(_) => false,
        };
    }
}
