//! Reports whether this build can write Iceberg tables.

use ottla_state::metadata::{ClusterMetadata, ClusterVersion, Record};
use ottla_state::tables::TableChange;
use tokio::time::{Duration, sleep};

use crate::context::Context;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Tells the controller whether this broker can write tables, once the cluster version allows it.
pub async fn report_feature(context: &Context, has_feature: bool) {
    let (controller, me) = (&context.controller, context.broker);
    let decide = |metadata: &ClusterMetadata| {
        let is_due = metadata.cluster_version() >= ClusterVersion::TABLES
            && metadata.broker(me).is_some()
            && metadata.tables().has_feature(me) != has_feature;
        Vec::from_iter(is_due.then_some(Record::Table(TableChange::Feature(me, has_feature))))
    };
    let mut decided = controller.decided();
    loop {
        if !controller.read(decide).is_empty() {
            let change = controller.change(|it| Ok::<_, ()>((decide(it), ())));
            if Box::pin(change).await.is_err() {
                sleep(RETRY_PAUSE).await;
            }
        } else if decided.changed().await.is_err() {
            return;
        }
    }
}
