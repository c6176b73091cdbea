//! A worker of the demo's queue. Some shipments need a retry, and some become dead letters.

use std::convert::Infallible;
use std::time::Duration;

use ottla_cli_common::connect::Failure;
use ottla_client::{Acknowledge, AcquiredRecord, ShareConsumer};
use serde_json::Value;
use tokio::time::sleep;

use super::catalog::{QUEUE, SHIPMENTS};
use super::records::UNAVAILABLE_CARRIER;
use super::target::DemoTarget;

/// How long a worker holds its records, or waits if there are none.
const WORK_TIME: Duration = Duration::from_secs(1);
const RECORDS_MAX: i32 = 20;

pub(super) async fn run(target: &DemoTarget, id: &str) -> Result<Infallible, Failure> {
    let client = target.client().await?;
    let mut consumer = ShareConsumer::join(client, QUEUE, SHIPMENTS, id.to_owned()).await?;
    loop {
        let records = consumer.poll(RECORDS_MAX).await?;
        sleep(WORK_TIME).await;
        for how in [
            Acknowledge::Accept,
            Acknowledge::Release,
            Acknowledge::Reject,
        ] {
            let matching = records.iter().filter(|it| outcome(it) == how);
            let matching: Vec<_> = matching.cloned().collect();
            consumer.acknowledge(&matching, how).await?;
        }
    }
}

fn outcome(acquired: &AcquiredRecord) -> Acknowledge {
    let value = acquired.record.value.as_deref().unwrap_or_default();
    let shipment: Value = serde_json::from_slice(value).unwrap_or_default();
    let fails_once = acquired.record.offset % 6 == 5 && acquired.deliveries == 1;
    if shipment["address"]["postal_code"].is_null() {
        Acknowledge::Reject
    } else if fails_once || shipment["carrier"] == UNAVAILABLE_CARRIER {
        Acknowledge::Release
    } else {
        Acknowledge::Accept
    }
}
