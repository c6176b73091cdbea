//! Tests the parts of DescribeQuorum that do not depend on the number of controllers.

use ottla_protocol::messages::DescribeQuorumRequest;
use ottla_protocol::messages::describe_quorum::{
    DescribeQuorumRequestPartition, DescribeQuorumRequestTopic,
};

use crate::beside_kafka::run::Run;

pub fn cases(run: &mut Run) {
    run.case("DescribeQuorum");
    let of = |topics: &[(&str, &[i32])]| {
        let partition = |index: &i32| DescribeQuorumRequestPartition {
            partition_index: *index,
        };
        let topic = |(name, partitions): &(&str, &[i32])| DescribeQuorumRequestTopic {
            topic_name: (*name).into(),
            partitions: partitions.iter().map(partition).collect(),
        };
        DescribeQuorumRequest {
            topics: topics.iter().map(topic).collect(),
        }
    };
    run.step("nothing", |_| of(&[]));
    run.step("no such topic", |_| of(&[("quorum-none", &[0])]));
    run.step("no such partition", |_| of(&[("__cluster_metadata", &[1])]));
    run.step("more than there is", |_| {
        of(&[("__cluster_metadata", &[0, 1])])
    });
    run.step("another topic beside it", |_| {
        of(&[("__cluster_metadata", &[0]), ("quorum-none", &[0])])
    });
}
