//! OttlaDescribeHealth: counts the cluster's partitions, and lists the unhealthy partitions,
//! brokers and links.

use std::collections::BTreeMap;

use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex};
use ottla_protocol::messages::admin::{BrokerLoad, UnhealthyPartition, UnhealthyTopic};
use ottla_protocol::messages::{OttlaDescribeHealthRequest, OttlaDescribeHealthResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::metadata::ClusterMetadata;

use super::topic_view::{self, TopicSlice};
use crate::call::Call;
use crate::cluster_health::{ClusterHealth, TopicHealth, has_controller_rack_violation};
use crate::context::Context;
use crate::scan_cache::{PartitionsVersion, Scanned};

/// The number of partitions or topics that are read under one acquisition of the controller lock.
const SLICE_SIZE: usize = 1024;

/// Handles one OttlaDescribeHealth request.
pub async fn handle(
    call: &Call,
    request: OttlaDescribeHealthRequest,
) -> OttlaDescribeHealthResponse {
    let mut response = if request.skip_partitions {
        OttlaDescribeHealthResponse::default()
    } else {
        describe_partitions(call, &request).await
    };
    if request.probe_links && call.check_operator(Operation::Describe).is_ok() {
        call.context.node.probe_links().await;
    }
    add_brokers(&call.context, &mut response);
    // A broker's problems can concern any tenant.
    if call.namespace().is_empty() {
        add_own_problems(&call.context, &mut response);
    }
    response
}

fn add_brokers(context: &Context, response: &mut OttlaDescribeHealthResponse) {
    response.broker_id = context.broker.0;
    let (reachable, poor) = (context.node.alive(), context.node.poor_links());
    let is_poor = |peer: BrokerId| poor.contains(&peer) || !reachable.contains(&peer);
    let alive = context.alive();
    let offline: Vec<BrokerId> = context.controller.read(|it| {
        it.brokers()
            .map(|(id, _)| id)
            .filter(|id| !alive.contains(id))
            .collect()
    });
    for broker in offline {
        if context.node.has_failed_on_disk(broker) {
            response.brokers_with_stalled_disk.push(broker.0);
        } else if poor.contains(&broker) && !context.node.is_degraded() {
            response.brokers_with_poor_links.push(broker.0);
        }
    }
    for broker in alive {
        let health = context.node.health(broker);
        if health.is_disk_stalled {
            response.brokers_with_stalled_disk.push(broker.0);
        }
        if health.has_poor_links {
            response.brokers_with_poor_links.push(broker.0);
        }
        if !context.node.can_write(broker) {
            response.unwritable_brokers.push(broker.0);
        }
        if broker != context.broker && is_poor(broker) {
            response.poor_links.push(broker.0);
        }
    }
}

/// Adds what only this broker knows about itself.
fn add_own_problems(context: &Context, response: &mut OttlaDescribeHealthResponse) {
    let me = context.broker;
    response.lacks_token_keys = context.security.lacks_token_keys();
    let mut problem = |text: String| response.problems.push(text.into());
    let (missing, is_reverted) = context.controller.read(|metadata| {
        let own = metadata.broker(me).map(|it| it.directory);
        let first = metadata.missing_on(me).next();
        (
            metadata.missing_count(me),
            first.is_some_and(|(_, it)| Some(it.directory) == own),
        )
    });
    if missing > 0 {
        let (partitions, verb) = if missing == 1 {
            ("partition", "waits")
        } else {
            ("partitions", "wait")
        };
        let which = if is_reverted {
            "newer copy of the"
        } else {
            "previous"
        };
        problem(format!(
            "{missing} {partitions} {verb} for the {which} data directory of broker {me} (start the \
             broker with it, or run `ottla cluster accept-loss`)"
        ));
    }
    match context.replicas.counts().1 {
        0 => {}
        1 => problem(format!("1 replica is offline on broker {me}")),
        count => problem(format!("{count} replicas are offline on broker {me}")),
    }
    if response.lacks_token_keys {
        problem(format!(
            "broker {me} cannot check OAuth tokens, because it has not fetched oauth.jwks yet"
        ));
    }

    let Some(clock) = context.node.clock() else {
        return;
    };
    if let Some(skew) = clock.skew_ms() {
        let direction = if skew > 0 { "ahead of" } else { "behind" };
        let seconds = skew.unsigned_abs().div_ceil(1000);
        problem(format!(
            "the clock of broker {me} is {seconds} s {direction} the other brokers' clocks"
        ));
    } else if let Some(step) = clock.step_back_ms() {
        let warning = format!(
            "the clock of broker {me} has jumped back by {} s; if the time is wrong, correct it, because \
             what the broker stamps meanwhile expires early",
            step / 1000
        );
        response.warnings.push(warning.into());
    } else if let Some(lag) = clock.expiry_lag_ms() {
        let warning = format!(
            "a clock has jumped ahead, so data on broker {me} expires {} s late for a day; if the time \
             is right, a restart ends that",
            lag / 1000
        );
        response.warnings.push(warning.into());
    }
}

fn add_racks(context: &Context, sees_all_topics: bool, response: &mut OttlaDescribeHealthResponse) {
    let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
    let violations = context.controller.read(ClusterMetadata::rack_violations);
    response.rack_count = count(violations.racks);
    response.brokers_without_rack = count(violations.brokers_without_rack);
    response.has_controller_rack_violation = has_controller_rack_violation(&context.controller);
    if sees_all_topics {
        response.rack_violations = count(violations.partitions);
        response.manual_rack_violations = count(violations.manual);
    }
}

async fn describe_partitions(
    call: &Call,
    request: &OttlaDescribeHealthRequest,
) -> OttlaDescribeHealthResponse {
    let context = &call.context;
    let version = || PartitionsVersion::of(&context.node, &context.controller, &context.replicas);
    let health = context.health.get(version, Box::pin(scan(context))).await;

    let name = |topic: &TopicHealth| topic.name.clone();
    let lists_all = call.lists_all_tenants();
    if !call.is_restricted() && (lists_all || !call.has_tenants) {
        let mut response = health.total.clone();
        add_racks(context, true, &mut response);
        if request.include_topic_names {
            response.topic_names = health.topics.iter().map(name).collect();
            add_views(call, &mut response.topic_names);
        }
        return response;
    }

    let mut visible = Vec::new();
    // The topics are sorted by name, so those of a tenant are adjacent.
    let own = &health.topics[health
        .topics
        .partition_point(|it| *it.name < *call.namespace())..];
    let own = &own[..own.partition_point(|it| it.name.starts_with(call.namespace()))];
    for topics in own.chunks(SLICE_SIZE) {
        context.controller.read(|controller| {
            visible.extend(topics.iter().filter(|topic| match call.owns(&topic.name) {
                true => {
                    !call.is_restricted()
                        || controller.allows_on_topic(
                            call.client(),
                            Operation::Describe,
                            &topic.name,
                        )
                }
                false => lists_all,
            }));
        });
    }
    let mut response = sum(visible.iter().copied());
    add_racks(context, visible.len() == health.topics.len(), &mut response);
    if request.include_topic_names {
        response.topic_names = visible.into_iter().map(name).collect();
        add_views(call, &mut response.topic_names);
    }
    response
}

async fn scan(context: &Context) -> Scanned<ClusterHealth> {
    let (mut topics, mut is_stable) = (Vec::<TopicHealth>::new(), true);
    let mut cursor = Some((Text::default(), PartitionIndex(0)));
    while let Some((name, first)) = cursor {
        let slices;
        (slices, cursor) = context.controller.read(|it| read_slices(it, &name, first));
        for slice in slices {
            if topics.last().is_none_or(|last| last.name != slice.name) {
                topics.push(TopicHealth {
                    name: slice.name.clone(),
                    ..TopicHealth::default()
                });
            }
            let topic = topics.last_mut().expect("the topic was added");
            is_stable &= topic.add(context, slice);
        }
        tokio::task::yield_now().await;
    }
    let total = sum(topics.iter());
    let value = ClusterHealth { topics, total };
    Scanned { value, is_stable }
}

/// Copies the next partitions from partition `first` of the topic `name`, and returns where to continue.
fn read_slices(
    controller: &ClusterMetadata,
    name: &str,
    first: PartitionIndex,
) -> (Vec<TopicSlice>, Option<(Text, PartitionIndex)>) {
    let (mut slices, mut left) = (Vec::new(), SLICE_SIZE);
    for topic in controller.topics_from(name) {
        let from = if topic.name == name { first.0 } else { 0 };
        let slice = TopicSlice::of(controller, topic.into(), from.try_into().unwrap_or(0), left);
        left -= slice.partitions.len();
        let next = slice.next.map(|next| (slice.name.clone(), next));
        slices.push(slice);
        if next.is_some() {
            return (slices, next);
        }
    }
    (slices, None)
}

impl TopicHealth {
    /// Adds the partitions of a slice. Returns whether the result is [stable](Scanned::is_stable).
    fn add(&mut self, context: &Context, slice: TopicSlice) -> bool {
        let (mut loads, mut is_stable) = (BrokerLoads::default(), true);
        loads.add_all(&self.brokers);
        for (partition, replicas) in slice.partitions {
            let state = topic_view::partition(context, slice.id, partition, &replicas);
            self.partitions += 1;
            self.has_two_replicas |= replicas.len() == 2;
            for broker in &replicas {
                loads.of(*broker).replicas += 1;
            }
            if state.leader_id >= 0 {
                loads.of(state.leader_id).leaders += 1;
            } else {
                let topic = slice.id;
                let claimant = context.node.leader(PartitionId { topic, partition });
                is_stable &= claimant.is_none_or(|(broker, _)| broker != context.broker);
            }

            if state.leader_id < 0 || state.isr.len() < replicas.len() || !state.offline.is_empty()
            {
                self.unhealthy.push(UnhealthyPartition {
                    partition_index: partition.0,
                    leader_id: state.leader_id,
                    replica_nodes: replicas,
                    isr_nodes: state.isr,
                    offline_replicas: state.offline,
                });
            }
        }
        self.brokers = loads.0.into_values().collect();
        is_stable
    }
}

fn sum<'a>(topics: impl Iterator<Item = &'a TopicHealth>) -> OttlaDescribeHealthResponse {
    let mut response = OttlaDescribeHealthResponse::default();
    let mut loads = BrokerLoads::default();
    for topic in topics {
        response.topic_count += 1;
        response.partition_count += topic.partitions;
        loads.add_all(&topic.brokers);
        if topic.has_two_replicas {
            response.two_replica_topics.push(topic.name.clone());
        }
        if !topic.unhealthy.is_empty() {
            response.unhealthy_topics.push(UnhealthyTopic {
                name: topic.name.clone(),
                partitions: topic.unhealthy.clone(),
            });
        }
    }
    response.brokers = loads.0.into_values().collect();
    response
}

#[derive(Default)]
struct BrokerLoads(BTreeMap<i32, BrokerLoad>);

impl BrokerLoads {
    fn of(&mut self, broker_id: i32) -> &mut BrokerLoad {
        self.0.entry(broker_id).or_insert_with(|| BrokerLoad {
            broker_id,
            ..BrokerLoad::default()
        })
    }

    fn add_all(&mut self, loads: &[BrokerLoad]) {
        for load in loads {
            let total = self.of(load.broker_id);
            total.leaders += load.leaders;
            total.replicas += load.replicas;
        }
    }
}

/// Adds the views that the client can read like topics.
fn add_views(call: &Call, names: &mut Vec<Text>) {
    let (count, views) = (
        names.len(),
        call.context.controller.read(|it| {
            let views = it
                .views_in(call.namespace(), "")
                .filter(|view| it.topic_by_id(view.source).is_some());
            Vec::from_iter(views.map(|it| Text::from(&*it.name)))
        }),
    );
    names.extend(views.into_iter().filter(|it| call.sees_topic(it)));
    if names.len() > count {
        names.sort();
    }
}
