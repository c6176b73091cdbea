//! Lets a running broker find out that the cluster has removed or replaced it.
//!
//! The others stop replicating to such a broker, so it may never receive the entry that says so.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_rpc::{Introduction, calls};
use tokio::sync::watch;

use crate::announcements::Announcements;
use crate::registration::Membership;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Asks other brokers while the controller leader stays unknown, and sends the reason to `expel` if
/// they reject this one.
pub(super) async fn watch(
    membership: Arc<Membership>,
    me: Introduction,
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
        let hellos = addresses
            .iter()
            .map(|address| calls::hello_with(&membership.network, address, &me, node.timing()));
        for hello in join_all(hellos).await.into_iter().flatten() {
            let why = match (hello.removed, hello.superseded) {
                (true, _) => membership.removed(),
                (_, true) => membership.superseded(),
                _ => continue,
            };
            expel.send_replace(Some(why.to_string()));
            return;
        }
    }
}
