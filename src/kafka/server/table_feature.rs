//! Reports that this broker can write Iceberg tables, which some builds of 0.4.0 cannot.

use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_state::tables::TableChange;
use tokio::time::{Duration, sleep};

use crate::context::Context;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Tells the controller that this broker can write tables.
pub async fn report_feature(context: &Context) {
    let (controller, me) = (&context.controller, context.broker);
    let decide = |metadata: &ClusterMetadata| {
        let is_due = metadata.broker(me).is_some() && !metadata.tables().has_feature(me);
        Vec::from_iter(is_due.then_some(Record::Table(TableChange::Feature(me, true))))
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
