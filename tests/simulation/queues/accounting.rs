//! Checks the counts of outcomes that OttlaDescribeQueues reports.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaDescribeQueuesRequest;
use ottla_protocol::messages::admin::QueuePartition;
use tokio::time::sleep;

use super::history::AckType;
use super::{Queue, Run, ms};
use crate::cluster::clients::pause;
use crate::transactions::connections::Connections;

/// The number of records by the name of their outcome, without zeros.
pub type Totals = BTreeMap<String, i64>;

/// Keeps checking that the groups account for every offset.
pub async fn watch(run: Rc<Run>) {
    loop {
        for queue in &run.queues {
            describe(&run, queue).await;
        }
        sleep(ms(250)).await;
    }
}

/// Asks a random broker, and checks and returns the partitions that it could describe.
async fn describe(run: &Run, queue: &Queue) -> Vec<QueuePartition> {
    let request = OttlaDescribeQueuesRequest {
        group_id: queue.name.as_str().into(),
    };
    let response = Connections::new(&run.context).ask_any(1, &request).await;
    let mut partitions = response.unwrap_or_default().partitions;
    partitions.retain(|it| it.error_code == ErrorCode::NONE && it.start_offset >= 0);

    for partition in &partitions {
        let index = partition.partition_index;
        let start = *queue
            .history
            .borrow()
            .reset_offsets
            .get(&index)
            .unwrap_or(&0);
        let finished: i64 = partition.outcomes.iter().map(|it| it.records).sum();
        if finished + partition.lag != partition.end_offset - start {
            queue.report(format!(
                "queue-unaccounted: since offset {start}: {partition:?}"
            ));
        }
    }
    partitions
}

/// Retries [`describe`] until a response has every partition.
pub async fn describe_all(run: &Run, queue: &Queue) -> Vec<QueuePartition> {
    loop {
        let partitions = describe(run, queue).await;
        if i32::try_from(partitions.len()) == Ok(run.context.clients.partitions) {
            return partitions;
        }
        pause().await;
    }
}

pub fn totals(partitions: &[QueuePartition]) -> Totals {
    let mut totals = Totals::new();
    let counts = partitions.iter().flat_map(|it| &it.outcomes);
    for count in counts.filter(|it| it.records != 0) {
        *totals.entry(count.outcome.to_string()).or_default() += count.records;
    }
    totals
}

/// Compares a drained group's counts with its history. Faults leave some acknowledgements
/// indeterminate, so those give only upper bounds.
pub async fn check_against_history(run: &Run, queue: &Queue) {
    let totals = totals(&describe_all(run, queue).await);
    let mut history = queue.history.borrow_mut();
    let acknowledged = |kind| {
        let deliveries = history.deliveries.iter().map(|(delivery, _)| delivery);
        let possible = deliveries.filter(|it| it.possible_ack(&[kind]).is_some());
        possible
            .map(|it| it.position)
            .collect::<BTreeSet<_>>()
            .len()
    };
    let (accepted, rejected) = (acknowledged(AckType::Accept), acknowledged(AckType::Reject));
    let letters = history.dead_letters.len();

    let count = |name: &str| usize::try_from(*totals.get(name).unwrap_or(&0)).expect("a count");
    let is_possible = |name: &String| match name.as_str() {
        "accepted" | "dead_lettered" | "skipped" => true,
        "deleted" | "compacted" | "unreadable" => false,
        _ => !queue.settings.has_dead_letters,
    };
    if count("accepted") > accepted
        || count("rejected") > rejected
        || count("dead_lettered") != letters
        || !totals.keys().all(is_possible)
    {
        history.violations.push(format!(
            "queue-miscounted: {totals:?} after {accepted} accepts, {rejected} rejects and \
             {letters} dead letters"
        ));
    }
}
