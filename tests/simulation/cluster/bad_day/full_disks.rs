//! Fills the disks of a partition's replicas, and frees them by deleting records.

use std::time::Duration;

use ottla_log::disk::Disk;
use ottla_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::{DeleteRecordsRequest, IncrementalAlterConfigsRequest};
use tokio::time::{Instant, sleep};

use super::operator::{DETECTION_TIME, write};
use crate::cluster::clients::ClientContext;
use crate::cluster::degraded::setup::{EVENTUALLY, Setup, pick, report};
use crate::cluster::fleet::Load;
use crate::draw;
use crate::sim_broker::SimBroker;

const MIB: u64 = 1 << 20;
const TOPIC_RESOURCE: i8 = 2;
const SEGMENTS: &[(&str, &str)] = &[("segment.bytes", "1048576")];
const LARGE_WRITES: (Duration, usize) = (Duration::from_millis(2), 20_000);
/// Disks are full once nothing has been acknowledged for this long.
const STALL: Duration = Duration::from_secs(4);

/// Lets another program take all but `free` bytes of a disk.
pub fn leave_free(machine: &SimBroker, free: u64) {
    let disk = machine.disk();
    let space = disk.space().expect("the power is on");
    disk.set_capacity(Some(space.total_bytes - space.free_bytes + free));
}

async fn lower_retention(setup: &mut Setup, topic: &ClientContext) {
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.topic.into(),
            configs: vec![AlterableConfig {
                name: "retention.bytes".into(),
                value: Some("1".into()),
                ..Default::default()
            }],
        }],
        validate_only: false,
    };
    let response = setup.call(&request).await;
    report(&format!("lowering the retention: {response:?}"));
}

async fn trim(setup: &mut Setup, topic: &ClientContext) {
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: topic.topic.into(),
            partitions: vec![DeleteRecordsPartition {
                partition_index: 0,
                offset: topic.evidence.lock().floor(0),
            }],
        }],
        timeout_ms: 300,
    };
    let mut led = topic.leader(&mut setup.turn, 0).await;
    let response = led.client.call(1, &request).await;
    report(&format!(
        "trimming: {:?}",
        response.map(|it| it.topics[0].partitions[0].error_code)
    ));
}

pub async fn fill(mut setup: Setup, seed: u64) -> Result<(), String> {
    let topic = setup
        .create_topic("large", &[setup.replicas], SEGMENTS)
        .await?;
    topic.evidence.lock().asked_starts.insert(0, i64::MAX);
    write(&topic, EVENTUALLY).await?;
    for broker in setup.replicas {
        let more = pick(&mut setup.turn, &[0, 0, MIB / 8, 2 * MIB]);
        leave_free(
            &setup.machine(broker),
            5 * MIB + more + draw(&mut setup.turn, MIB / 16),
        );
    }

    let load = Load::with_values(&topic, [0], LARGE_WRITES, &mut setup.turn);
    let end = || topic.evidence.lock().floor(0);
    let mut before = -1;
    while end() != before {
        before = end();
        sleep(STALL).await;
    }
    report(&format!("the disks are full after {before} records"));
    setup.await_status(Some("disk full")).await?;

    let deadline = Instant::now() + EVENTUALLY;
    let free = async {
        loop {
            match seed % 2 {
                0 => lower_retention(&mut setup, &topic).await,
                _ => trim(&mut setup, &topic).await,
            }
            sleep(Duration::from_secs(2)).await;
            let problems = setup.problems().await;
            if problems.is_empty() {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(format!("deletion-blocked: the status has {problems:?}"));
            }
        }
    };
    let finish = async {
        load.finish().await;
        Ok(())
    };
    futures::future::try_join(finish, free).await?;
    write(&topic, EVENTUALLY).await
}

pub async fn fill_one_while_idle(mut setup: Setup) -> Result<(), String> {
    let [full, other, _] = setup.replicas;
    write(&setup.data, EVENTUALLY).await?;
    leave_free(&setup.machine(full), 0);
    sleep(DETECTION_TIME).await;
    setup.await_status(Some("disk full")).await?;
    setup.check_promises(other).await?;

    setup.machine(full).disk().set_capacity(None);
    setup.fleet.start_brokers(3).await;
    setup.await_status(None).await?;
    setup.check_promises(other).await
}
