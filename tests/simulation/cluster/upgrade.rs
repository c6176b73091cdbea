//! A client that raises the cluster version under load, which switches appends from gRPC to the
//! framed stream and heartbeats to their incremental format.

use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extension::LEVEL_FEATURE;
use ottla_protocol::messages::UpdateFeaturesRequest;
use ottla_protocol::messages::update_features::FeatureUpdateKey;
use ottla_state::metadata::{ClusterMetadata, ClusterVersion};

use super::Plan;
use super::clients::{ClientContext, pause};
use super::schedule::Step;
use crate::draw;

const FROM: ClusterVersion = ClusterVersion::SECURITY;
const TO: ClusterVersion = ClusterVersion::SPARSE_HEARTBEATS;
const VERSION_UPDATE_FEATURES: i16 = 1;
/// The minimum duration of the load before the upgrade, and after it.
const LOAD_MIN: Duration = Duration::from_secs(1);
/// The maximum additional delay, which spreads the upgrade over the first steps of a schedule.
const DELAY_MAX_MS: u64 = 6_000;

impl Plan {
    /// Starts the cluster with appends over gRPC, and adds a client that upgrades it.
    pub fn add_upgrade(&mut self) {
        self.bootstrap_version = Some(FROM);
        self.upgrades = true;
        // Producers stop when the schedule ends, so its last step waits for the upgrade.
        self.fault_steps
            .push(Step::new(Vec::new(), LOAD_MIN, Duration::ZERO).waits());
    }
}

impl ClientContext {
    /// Raises the cluster version at a random time. Retries until it succeeds, because an upgrade
    /// is rejected while any broker is unreachable.
    pub async fn raise_cluster_version(self, mut turn: u64) {
        let delay = Duration::from_millis(draw(&mut turn, DELAY_MAX_MS));
        tokio::time::sleep(LOAD_MIN + delay).await;
        assert!(
            self.applied_versions().flatten().all(|it| it <= FROM),
            "the cluster started above version {FROM}"
        );

        let request = UpdateFeaturesRequest {
            feature_updates: vec![FeatureUpdateKey {
                feature: LEVEL_FEATURE.into(),
                max_version_level: i16::try_from(TO.0).expect("small"),
                ..Default::default()
            }],
            ..Default::default()
        };
        loop {
            let mut client = self.any_broker(&mut turn).await;
            let response = client.call(VERSION_UPDATE_FEATURES, &request).await;
            if response.is_ok_and(|response| response.error_code == ErrorCode::NONE) {
                break;
            }
            pause().await;
        }

        while !self.applied_versions().all(|it| it == Some(TO)) {
            pause().await;
        }
        self.cluster.open_gate();
    }

    /// Returns the cluster version that each broker has applied, or `None` if it is not running.
    fn applied_versions(&self) -> impl Iterator<Item = Option<ClusterVersion>> {
        self.cluster.brokers.iter().map(|broker| {
            let running = broker.running()?;
            Some(running.controller.read(ClusterMetadata::cluster_version))
        })
    }
}
