//! Reads the offsets and sizes of many topics, with one request for each leader. Partitions whose
//! leaders do not report them are omitted.

use std::collections::BTreeMap;

use ottla_client::Client;
use ottla_protocol::messages::describe_log_dirs::DescribableLogDirTopic;
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::{DescribeLogDirsRequest, ListOffsetsRequest};
use ottla_protocol::value::Text;

use crate::group_offsets::Partition;

/// The ListOffsets timestamp for the end of a partition.
pub(crate) const LATEST: i64 = -1;
/// The ListOffsets timestamp for the start of a partition.
pub(crate) const EARLIEST: i64 = -2;
/// The ListOffsets timestamp for the first record on the leader's disk (KIP-405).
pub(crate) const EARLIEST_LOCAL: i64 = -4;

/// The partitions that each broker leads, by topic.
pub(crate) struct Leaders(BTreeMap<i32, BTreeMap<Text, Vec<i32>>>);

impl Leaders {
    pub(crate) fn of<'a>(topics: impl IntoIterator<Item = &'a MetadataResponseTopic>) -> Self {
        let mut leaders = Self(BTreeMap::new());
        for topic in topics {
            for partition in topic.partitions.iter().filter(|it| it.leader_id >= 0) {
                let led = leaders.0.entry(partition.leader_id).or_default();
                let indexes = led.entry(topic.name.clone().unwrap_or_default());
                indexes.or_default().push(partition.partition_index);
            }
        }
        leaders
    }

    /// Returns the first offset at or after a timestamp, which is -1 if there is no such record.
    pub(crate) async fn offsets(
        &self,
        client: &mut Client,
        timestamp: i64,
    ) -> BTreeMap<Partition, i64> {
        let partition = |index: &i32| ListOffsetsPartition {
            partition_index: *index,
            current_leader_epoch: -1,
            timestamp,
        };
        let topic = |(name, indexes): (&Text, &Vec<i32>)| ListOffsetsTopic {
            name: name.clone(),
            partitions: indexes.iter().map(partition).collect(),
        };
        let requests = self.0.iter().map(|(broker, led)| {
            let request = ListOffsetsRequest {
                replica_id: -1,
                topics: led.iter().map(topic).collect(),
                ..Default::default()
            };
            (*broker, request)
        });
        let (requests, timeout) = (requests.collect(), client.timeout());

        let mut offsets = BTreeMap::new();
        for (_, response) in client.call_each(requests, timeout).await {
            for topic in response.map(|it| it.topics).unwrap_or_default() {
                for it in &topic.partitions {
                    if !it.error_code.is_error() && (it.offset >= 0 || timestamp >= 0) {
                        offsets.insert((topic.name.to_string(), it.partition_index), it.offset);
                    }
                }
            }
        }
        offsets
    }

    /// Returns the sizes of the leaders' local logs, and whether every leader reported them.
    pub(crate) async fn sizes(&self, client: &mut Client) -> (BTreeMap<Partition, i64>, bool) {
        let topic = |(name, indexes): (&Text, &Vec<i32>)| DescribableLogDirTopic {
            topic: name.clone(),
            partitions: indexes.clone(),
        };
        let requests = self.0.iter().map(|(broker, led)| {
            let topics = Some(led.iter().map(topic).collect());
            (*broker, DescribeLogDirsRequest { topics })
        });
        let (requests, timeout) = (requests.collect(), client.timeout());

        let (mut sizes, mut is_complete) = (BTreeMap::new(), true);
        for (_, response) in client.call_each(requests, timeout).await {
            // A refused request has no directories.
            let directories = response.map(|it| it.results).unwrap_or_default();
            is_complete &= !directories.is_empty();
            for topic in directories.iter().flat_map(|it| &it.topics) {
                for it in topic.partitions.iter().filter(|it| !it.is_future_key) {
                    let partition = (topic.name.to_string(), it.partition_index);
                    sizes.insert(partition, it.partition_size.max(0));
                }
            }
        }
        (sizes, is_complete)
    }
}
