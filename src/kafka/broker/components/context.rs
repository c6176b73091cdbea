//! Builds the state that all request handlers share.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::sync::Mutex;
use ottla_config::Config;
use ottla_server as server;
use ottla_server::Context;
use ottla_server::formation::ClusterFormation;
use ottla_state::group_config::Bounds;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::BrokerComponents;
use crate::env::Env;
use crate::listeners::Listeners;
use crate::partitions::Partitions;

impl BrokerComponents {
    pub(crate) fn context(
        &self,
        config: &Config,
        env: &Env,
        listeners: &Listeners,
        upgrade: Arc<dyn server::Upgrade>,
    ) -> Context {
        let Partitions {
            node,
            controller,
            replicas,
            coordinators,
            metrics,
            ..
        } = &*self.partitions;
        let endpoints = self.membership.endpoints();
        let advertised_port = i32::from(endpoints.kafka_port);
        let limits = &config.limits;
        let size = |bytes: u32| usize::try_from(bytes).expect("a u32 fits in usize");
        let in_flight_bytes = usize::try_from(limits.in_flight_bytes).unwrap_or(usize::MAX);
        let random = || self.partitions.random.lock().random();
        Context {
            broker: config.broker.id,
            cluster_id: self.home.identity.cluster_id.clone(),
            advertised_host: endpoints.kafka_host.clone(),
            advertised_port,
            listeners: listeners.all.clone(),
            security: Arc::clone(&self.security),
            rack: config.broker.rack.clone(),
            controller: Arc::clone(controller),
            node: Arc::clone(node),
            upgrade,
            replicas: Arc::clone(replicas),
            coordinators: Arc::clone(coordinators),
            transactions: Arc::clone(&self.partitions.transactions),
            transaction_rules: config.into(),
            queues: Arc::clone(&self.partitions.queues),
            archive: Arc::clone(&self.partitions.archive),
            group_bounds: group_bounds(config),
            schemas: server::schemas::Schemas::new(self.partitions.schema_memory.clone()),
            topics: server::TopicDefaults {
                auto_create: config.topics.auto_create,
                partitions: config.topics.partitions,
                replication_factor: config.topics.replication_factor,
                rounds_up_replication_factor: config.topics.round_up_replication_factor,
            },
            formation: ClusterFormation::new(config, self.home.last_life.is_none()),
            throttle: server::throttle::Throttle::default(),
            loggers: std::sync::OnceLock::new(),
            tables: std::sync::OnceLock::new(),
            amqp: std::sync::OnceLock::new(),
            multiplex_slots: Arc::default(),
            links: Arc::clone(&self.partitions.links),
            broker_configs: server::configs::broker_configs(
                config,
                &endpoints.kafka_host,
                advertised_port,
            ),
            data_dir: config.broker.data_dir.display().to_string(),
            random: Mutex::new(StdRng::seed_from_u64(random())),
            limits: server::Limits {
                connections: size(limits.connections),
                request_bytes: size(limits.request_bytes),
                in_flight_bytes,
                fetch_bytes: size(limits.fetch_bytes),
                idle: Duration::from_secs(u64::from(limits.idle_seconds)),
                frame: Duration::from_secs(u64::from(limits.frame_seconds)),
            },
            tenants: server::tenants::Tenants::new(in_flight_bytes, size(limits.fetch_sessions)),
            request_memory: server::memory::RequestMemory::new(in_flight_bytes),
            sessions: server::handlers::fetch_session::FetchSessionCache::new(
                size(limits.fetch_sessions),
                random(),
            ),
            health: server::scan_cache::ScanCache::default(),
            group_lags: Arc::default(),
            connections: server::connection_counts::ConnectionCounts::default(),
            telemetry: server::telemetry::TelemetryQueue::default(),
            disk: Arc::clone(&env.disk),
            clock: Arc::clone(&env.clock),
            incompatible: server::log_limiter::LogLimiter::default(),
            metrics: Arc::clone(metrics),
        }
    }
}

fn group_bounds(Config { queues, groups, .. }: &Config) -> Bounds {
    let range = |least: u32, most: u32| i64::from(least)..=i64::from(most);
    Bounds {
        lock_ms: range(queues.lock_duration_min_ms, queues.lock_duration_max_ms),
        deliveries_max: queues.delivery_count_max.into(),
        record_locks_max: queues.record_locks_max.into(),
        session_ms: range(queues.session_timeout_min_ms, queues.session_timeout_max_ms),
        heartbeat_ms: range(
            queues.heartbeat_interval_min_ms,
            queues.heartbeat_interval_max_ms,
        ),
        consumer_session_ms: groups.consumer_session_timeout_ms.into(),
        consumer_heartbeat_ms: groups.consumer_heartbeat_interval_ms,
    }
}
