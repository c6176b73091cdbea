//! DescribeTopicPartitions: describes topics in name order, with pagination (KIP-966).

use std::collections::BTreeSet;

use ottla_base::ids::PartitionIndex;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use ottla_protocol::messages::{DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse};
use ottla_protocol::value::Text;
use ottla_state::access::{Operation, ResourceType};
use ottla_state::metadata::Readable;
use ottla_state::metadata::names::{check_stored_name, is_internal};

use super::topic_view::{self, TopicSlice};
use crate::call::Call;

/// The maximum number of partitions per response, regardless of the client's limit (Kafka's
/// `max.request.partition.size.limit`).
const PARTITIONS_MAX: usize = 2000;

/// Handles one DescribeTopicPartitions request.
pub async fn handle(
    call: &Call,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let (cursor_name, first_partition) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.clone(), cursor.partition_index),
        None => (Text::default(), 0),
    };
    let is_listed = request.topics.iter().any(|topic| topic.name == cursor_name);
    let wants_all = request.topics.is_empty();
    if request.cursor.is_some() && (first_partition < 0 || !(wants_all || is_listed)) {
        return invalid(&request);
    }

    let limit = usize::try_from(request.response_partition_limit)
        .unwrap_or(0)
        .clamp(1, PARTITIONS_MAX);
    let mut page = Page {
        topics: Vec::new(),
        left: limit,
        next: None,
    };
    let start = |name: &str| {
        usize::try_from(if *name == *cursor_name {
            first_partition
        } else {
            0
        })
        .unwrap_or(0)
    };
    if wants_all {
        let lists_all = call.lists_all_tenants();
        let views: Vec<TopicSlice> = call.context.controller.read(|controller| {
            let is_seen = |name: &str| {
                !call.is_restricted()
                    || !call.owns(name)
                    || controller.allows_on_topic(call.client(), Operation::Describe, name)
            };
            let listed: Box<dyn Iterator<Item = Readable<'_>>> = match lists_all {
                true => Box::new(controller.topics_from(&cursor_name).map(Readable::from)),
                false => Box::new(controller.readables_in(call.namespace(), &cursor_name)),
            };
            let (mut views, mut left) = (Vec::new(), limit);
            for topic in listed.filter(|topic| is_seen(topic.name)) {
                let view = TopicSlice::of(controller, topic, start(topic.name), left);
                // The first topic after a full page is only needed for the next cursor.
                let is_last = left == 0;
                left -= view.partitions.len();
                views.push(view);
                if is_last {
                    break;
                }
            }
            views
        });
        views.into_iter().for_each(|view| page.add(call, view));
    } else {
        let names: BTreeSet<Text> = request.topics.into_iter().map(|topic| topic.name).collect();
        for name in names.into_iter().filter(|name| *name >= cursor_name) {
            if page.is_full(&name) {
                break;
            }
            if let Err(error_code) = call.check_topic(Operation::Describe, &name) {
                page.topics.push(DescribeTopicPartitionsResponseTopic {
                    error_code,
                    name: Some(name),
                    ..Default::default()
                });
                continue;
            }
            match call.context.controller.read(|controller| {
                controller
                    .readable(&name)
                    .map(|topic| TopicSlice::of(controller, topic, start(&name), page.left))
            }) {
                Some(view) => page.add(call, view),
                None => page.topics.push(unknown(call, name)),
            }
        }
    }

    add_states(call, &mut page.topics);
    page.topics
        .sort_by_key(|topic| topic.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    DescribeTopicPartitionsResponse {
        topics: page.topics,
        next_cursor: page.next,
        ..Default::default()
    }
}

/// Fills in each partition's leader and ISR. Partition state is stored by topic id, so lookups are
/// fastest in id order.
fn add_states(call: &Call, topics: &mut [DescribeTopicPartitionsResponseTopic]) {
    let mut by_id: Vec<_> = topics.iter_mut().collect();
    by_id.sort_unstable_by_key(|topic| topic.topic_id);
    for topic in by_id {
        let source = call.context.controller.source_of(topic.topic_id);
        for it in &mut topic.partitions {
            let stands = topic_view::partition(
                &call.context,
                source,
                PartitionIndex(it.partition_index),
                &it.replica_nodes,
            );
            (it.leader_id, it.leader_epoch) = (stands.leader_id, stands.leader_epoch);
            (it.isr_nodes, it.offline_replicas) = (stands.isr, stands.offline);
        }
    }
}

fn invalid(request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let topics = request
        .topics
        .iter()
        .map(|topic| DescribeTopicPartitionsResponseTopic {
            error_code: ErrorCode::INVALID_REQUEST,
            name: Some(topic.name.clone()),
            ..Default::default()
        });
    DescribeTopicPartitionsResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn unknown(call: &Call, name: Text) -> DescribeTopicPartitionsResponseTopic {
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    DescribeTopicPartitionsResponseTopic {
        error_code: if check_stored_name(&name).is_ok() {
            unknown
        } else {
            ErrorCode::INVALID_TOPIC_EXCEPTION
        },
        is_internal: is_internal(&name),
        topic_authorized_operations: call.authorized_operations(ResourceType::Topic, &name),
        name: Some(name),
        ..Default::default()
    }
}

/// The partitions of one response.
struct Page {
    topics: Vec<DescribeTopicPartitionsResponseTopic>,
    left: usize,
    next: Option<Cursor>,
}

impl Page {
    /// Returns whether the page is full. If it is and the next cursor is not set yet, points the
    /// cursor at the topic `name`.
    fn is_full(&mut self, name: &Text) -> bool {
        if self.next.is_none() && self.left == 0 {
            self.next = Some(Cursor {
                topic_name: name.clone(),
                partition_index: 0,
            });
        }
        self.next.is_some()
    }

    /// Adds a slice of a topic, unless the page is already full.
    fn add(&mut self, call: &Call, view: TopicSlice) {
        if self.is_full(&view.name) {
            return;
        }
        let TopicSlice {
            id,
            name,
            partitions,
            next,
        } = view;
        self.next = next.map(|next| Cursor {
            topic_name: name.clone(),
            partition_index: next.0,
        });

        let taken = partitions.into_iter();
        let described =
            taken.map(
                |(index, replica_nodes)| DescribeTopicPartitionsResponsePartition {
                    // In this API, a leaderless partition is indicated by `leader_id` rather than
                    // by an error code.
                    error_code: ErrorCode::NONE,
                    partition_index: index.0,
                    replica_nodes,
                    eligible_leader_replicas: Some(Vec::new()),
                    last_known_elr: Some(Vec::new()),
                    ..Default::default()
                },
            );
        let partitions: Vec<_> = described.collect();
        self.left -= partitions.len();
        self.topics.push(DescribeTopicPartitionsResponseTopic {
            error_code: ErrorCode::NONE,
            is_internal: is_internal(&name),
            topic_authorized_operations: call.authorized_operations(ResourceType::Topic, &name),
            name: Some(name),
            topic_id: id,
            partitions,
        });
    }
}
