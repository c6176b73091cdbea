//! The health of the controller's placement, and of all partitions as it is cached between
//! OttlaDescribeHealth requests.

use ottla_controller::ControllerHandle;
use ottla_protocol::messages::OttlaDescribeHealthResponse;
use ottla_protocol::messages::admin::{BrokerLoad, UnhealthyPartition};
use ottla_protocol::value::Text;

/// The health of all topics.
pub struct ClusterHealth {
    /// In name order.
    pub(crate) topics: Vec<TopicHealth>,
    /// The response for a caller who may describe all topics, without their names.
    pub(crate) total: OttlaDescribeHealthResponse,
}

#[derive(Default)]
pub(crate) struct TopicHealth {
    pub(crate) name: Text,
    pub(crate) partitions: i64,
    pub(crate) brokers: Vec<BrokerLoad>,
    pub(crate) has_two_replicas: bool,
    pub(crate) unhealthy: Vec<UnhealthyPartition>,
}

/// Returns whether the controller's voters violate the rack rule.
#[must_use]
pub fn has_controller_rack_violation(controller: &ControllerHandle) -> bool {
    let members = controller.group().members();
    members.voters.iter().any(|voters| {
        let brokers: Vec<_> = voters.iter().map(|voter| voter.broker).collect();
        controller.read(|it| it.has_rack_majority(&brokers))
    })
}
