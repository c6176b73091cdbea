//! Makes a partition's leader verify an object that a read on any broker has found damaged. A
//! listing does not show corruption, and the leader may still have the records.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_state::metadata::storage::{FailedRead, HistoryChange};
use tokio::time::Instant;

use crate::environment::Environment;

/// Consumers retry without end, so a partition is reported at most this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Reports this broker's failed reads to the controller.
pub(crate) async fn report(environment: &Environment) {
    let (mut reported, mut pruned_at) = (BTreeMap::new(), Instant::now());
    loop {
        let (id, offset) = environment.reader.next_failure().await;
        let is_recent = |at: &Instant| at.elapsed() < REPORT_INTERVAL;
        if !is_recent(&pruned_at) {
            reported.retain(|_, at| is_recent(at));
            pruned_at = Instant::now();
        }
        let change = HistoryChange::ReadFailed(FailedRead::new(id, offset.0));
        if !reported.get(&id).is_some_and(is_recent)
            && environment.controller.topic_name(id.topic).is_some()
            && environment.record([change]).await.is_ok()
        {
            reported.insert(id, Instant::now());
        }
    }
}
