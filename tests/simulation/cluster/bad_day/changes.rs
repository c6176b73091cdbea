//! Writes to a partition while its replicas change.

use std::time::Duration;

use tokio::time::sleep;

use super::operator::{broker_id, write};
use crate::cluster::degraded::faults::{Fault, heal};
use crate::cluster::degraded::setup::{EVENTUALLY, Setup};
use crate::sim_broker::DiskFault;

const TWO_IN_SYNC: &[(&str, &str)] = &[("min.insync.replicas", "2")];
const SLOW_COPY: Fault = Fault::Disk(DiskFault::SlowSyncs(Duration::from_millis(700)));

pub async fn add_replicas(mut setup: Setup) -> Result<(), String> {
    let [first, others @ ..] = setup.replicas;
    let topic = setup
        .create_topic("growing", &[[first]], TWO_IN_SYNC)
        .await?;
    write(&topic, EVENTUALLY).await?;

    let targets = setup.replicas.map(broker_id).to_vec();
    topic.reassign(0, Some(targets), &mut setup.turn).await;
    SLOW_COPY.inject(&setup.fleet, &others).await;
    for _ in 0..20 {
        // The new replicas may be slow, but no write may be refused because of them.
        if let Err(why) = write(&topic, Duration::from_millis(300)).await
            && why.contains("NOT_ENOUGH_REPLICAS")
        {
            return Err(format!("change-judged-final: {why}"));
        }
        sleep(Duration::from_millis(50)).await;
    }
    heal(&setup.fleet);
    write(&topic, EVENTUALLY).await?;
    setup.await_status(None).await
}
