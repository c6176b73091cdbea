//! The map from endpoints to partitions, with which instances route interactive queries.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::batch::crc32c;
use ottla_protocol::messages::streams_group_heartbeat::{
    Endpoint, EndpointToPartitions, TopicPartition,
};
use ottla_protocol::value::Text;

use super::group::{Endpoints, Group};
use super::task::Role;
use super::topology::sources;
use crate::groups::record::encode;

type PartitionsByTopic<'a> = BTreeMap<&'a Text, BTreeSet<i32>>;

impl Group {
    pub(super) fn endpoints(&mut self) -> &Endpoints {
        let endpoints = self.endpoints.take();
        let endpoints = endpoints.unwrap_or_else(|| self.collect_endpoints());
        self.endpoints.insert(endpoints)
    }

    /// Merges the members of an instance, which share its endpoint.
    fn collect_endpoints(&self) -> Endpoints {
        let mut all: BTreeMap<(&Text, u16), [PartitionsByTopic<'_>; 2]> = BTreeMap::new();
        for member in self.members.values() {
            let Some(Endpoint { host, port }) = &member.metadata.endpoint else {
                continue;
            };
            let by_role = all.entry((host, *port)).or_default();
            for (task, role) in member.tasks() {
                let topics = self.topology.subtopology_of(task).into_iter();
                for topic in topics.flat_map(sources) {
                    // The sources of a subtopology may differ in size.
                    if self.layout.partitions.get(topic) > Some(&task.partition) {
                        let partitions = &mut by_role[usize::from(role != Role::Active)];
                        partitions.entry(topic).or_default().insert(task.partition);
                    }
                }
            }
        }

        let entry =
            |((host, port), [active, standby]): ((&Text, u16), [PartitionsByTopic<'_>; 2])| {
                EndpointToPartitions {
                    user_endpoint: Endpoint {
                        host: host.clone(),
                        port,
                    },
                    active_partitions: listed(active),
                    standby_partitions: listed(standby),
                }
            };
        let partitions: Vec<_> = all.into_iter().map(entry).collect();
        let checksum = crc32c(&[&encode(0, 0, &partitions)]) >> 1;
        Endpoints {
            epoch: if partitions.is_empty() {
                0
            } else {
                checksum.cast_signed().max(1)
            },
            partitions,
        }
    }
}

fn listed(topics: PartitionsByTopic<'_>) -> Vec<TopicPartition> {
    let entry = |(topic, partitions): (&Text, BTreeSet<i32>)| TopicPartition {
        topic: topic.clone(),
        partitions: partitions.into_iter().collect(),
    };
    topics.into_iter().map(entry).collect()
}
