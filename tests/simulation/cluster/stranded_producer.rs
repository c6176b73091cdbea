//! librdkafka looks for a group coordinator again only when one of its connections changes state.

use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{ApiVersionsRequest, FindCoordinatorRequest};
use tokio::time::sleep;

use super::degraded::setup::Setup;
use super::degraded::{plan, run};
use super::fleet::FleetPlan;
use super::sim_cluster::host;

/// Longer than the broker lets such a connection idle, and than it takes to notice a dead broker.
const SILENCE: Duration = Duration::from_secs(11);

#[test]
fn only_a_librdkafka_client_that_has_given_up_its_lookups_is_disconnected() {
    own_process!();
    let plan = FleetPlan {
        patience: Duration::from_secs(2),
        ..plan(0, None, &[3])
    };
    let outcome = run(plan, async |fleet| {
        let setup = Box::pin(Setup::new(fleet.clone(), 0, &[])).await?;
        fleet.kill(1);
        fleet.kill(2);
        sleep(SILENCE).await;

        let lookup = FindCoordinatorRequest {
            key: "any".into(),
            ..Default::default()
        };
        for (software, lookups, stays) in [
            ("librdkafka", 2, true),
            ("librdkafka", 3, false),
            ("apache-kafka-java", 3, true),
        ] {
            let hello = ApiVersionsRequest {
                client_software_name: software.into(),
                client_software_version: "1".into(),
                ..Default::default()
            };
            let mut client = setup.data.connect(&host(0)).await.expect("it runs");
            client.call(3, &hello).await.expect("it responds");
            for _ in 0..lookups {
                let found = client.call(2, &lookup).await.expect("it responds");
                assert_eq!(found.error_code, ErrorCode::COORDINATOR_NOT_AVAILABLE);
            }
            sleep(SILENCE).await;
            let is_open = client.call(3, &hello).await.is_ok();
            assert_eq!(is_open, stays, "{software} after {lookups} lookups");
        }
        Ok(())
    });
    assert_eq!(outcome, Ok(()));
}
