//! Lets a running broker find out that the cluster has removed or replaced it.
//!
//! The others stop replicating to such a broker, so it may never receive the entry that says so.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_base::ids::LogId;
use ottla_rpc::{Introduction, calls};
use tokio::sync::watch;

use crate::announcements::Announcements;
use crate::directory::exchange::Directories;
use crate::registration::Membership;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Asks other brokers while the controller leader stays unknown, and sends the reason to `expel` if
/// they reject this one.
pub(super) async fn watch(
    membership: Arc<Membership>,
    (me, directories): (Introduction, Arc<Directories>),
    expel: watch::Sender<Option<String>>,
) {
    let (node, controller) = (&membership.node, &membership.controller);
    let (mut announcements, mut was_cut_off) = (Announcements::new(me.broker), false);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let is_cut_off = controller.leader().is_none();
        // An ordinary election must not make every broker open connections.
        if !(std::mem::replace(&mut was_cut_off, is_cut_off) && is_cut_off) {
            continue;
        }
        let voters = controller.group().members().voters;
        let voters: BTreeSet<_> = voters.iter().flatten().map(|it| it.broker).collect();
        let addresses = announcements.next_addresses(&[], &node.peers().addresses(), &voters);
        let own = directories.report(Some(controller));
        let hellos = addresses.iter().map(|address| {
            calls::compare_directories(
                &membership.network,
                address,
                (&me, Some(&own)),
                node.timing(),
            )
        });
        let committed = controller.log().committed().unwrap_or_default();
        for (hello, report) in join_all(hellos).await.into_iter().flatten() {
            // A clone of this cluster may have the address by now. Whatever has removed this broker
            // came after all that it has committed.
            let last = report
                .as_ref()
                .map(|it| it.controller.as_ref().and_then(|it| it.last));
            let is_newer =
                |last: LogId| last.term >= committed.term && last.index > committed.index;
            if last.is_some_and(|last| !last.is_some_and(is_newer)) {
                continue;
            }
            let why = match (hello.removed, hello.superseded) {
                (true, _) => membership.removed().to_string(),
                (_, true) => membership.superseded().to_string(),
                _ if report.is_some_and(|it| it.replaced_by_epoch.is_some()) => format!(
                    "another process has joined as broker {} with a different data directory: stop \
                     it, and start this one again",
                    me.broker
                ),
                _ => continue,
            };
            expel.send_replace(Some(why));
            return;
        }
    }
}
