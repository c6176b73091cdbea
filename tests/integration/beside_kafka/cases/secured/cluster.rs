//! Tests permissions on the cluster resource.

use ottla_protocol::messages::describe_log_dirs::DescribableLogDirTopic;
use ottla_protocol::messages::describe_quorum::{
    DescribeQuorumRequestPartition, DescribeQuorumRequestTopic,
};
use ottla_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsTopics;
use ottla_protocol::messages::update_features::FeatureUpdateKey;
use ottla_protocol::messages::*;
use ottla_state::access::ScramHash;

use super::rights::*;
use super::{quotas, users};
use crate::beside_kafka::cases::kit::TIMEOUT_MS;
use crate::beside_kafka::cases::metadata::move_to;
use crate::beside_kafka::cases::moves::{partition, reassign};
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;

pub fn cases(run: &mut Run, site: &Site) {
    stages(run, site, &[(Describe, Cluster)], described);
    stages(run, site, &[(Alter, Cluster)], altered);
    run.enter(site.user("viewer"));
    run.case("ElectLeaders");
    run.step("Describe only, all partitions", |_| ElectLeadersRequest {
        topic_partitions: None,
        ..Default::default()
    });
    let entity = [("user", Some("other"))];
    tried(run, site, &[(AlterConfigs, Cluster)], |_| {
        AlterClientQuotasRequest {
            validate_only: true,
            ..quotas::set(&entity, &[(quotas::PRODUCE, 1e6)])
        }
    });
    tried(run, site, &[(DescribeConfigs, Cluster)], |_| {
        DescribeClientQuotasRequest::default()
    });
}

/// Records a step for every version, in the case named after the API.
fn each<R: ottla_protocol::wire::Request + Clone + 'static>(
    run: &mut Run,
    rights: &str,
    request: &R,
) where
    R::Response: 'static,
{
    run.case(&R::API.to_string());
    run.step(rights, |_| request.clone());
}

fn described(run: &mut Run, rights: &str) {
    each(
        run,
        rights,
        &DescribeClusterRequest {
            include_cluster_authorized_operations: true,
            ..Default::default()
        },
    );
    let topics = Some(vec![DescribableLogDirTopic {
        topic: THEIRS.into(),
        partitions: vec![0],
    }]);
    each(run, rights, &DescribeLogDirsRequest { topics });
    let topics = Some(vec![ListPartitionReassignmentsTopics {
        name: THEIRS.into(),
        partition_indexes: vec![0],
    }]);
    each(
        run,
        rights,
        &ListPartitionReassignmentsRequest {
            topics,
            timeout_ms: TIMEOUT_MS,
        },
    );
    // The first partition's offsets are never the same twice.
    let partitions = vec![DescribeQuorumRequestPartition { partition_index: 1 }];
    let topics = vec![DescribeQuorumRequestTopic {
        topic_name: "__cluster_metadata".into(),
        partitions,
    }];
    each(run, rights, &DescribeQuorumRequest { topics });
    each(run, rights, &describe(of("User:viewer")));
    each(run, rights, &users::describe(&["ann", "none"]));
}

fn altered(run: &mut Run, rights: &str) {
    let topic_partitions = Some(vec![elect_leaders::TopicPartitions {
        topic: THEIRS.into(),
        partitions: vec![0],
    }]);
    each(
        run,
        rights,
        &ElectLeadersRequest {
            topic_partitions,
            ..Default::default()
        },
    );
    each(
        run,
        rights,
        &reassign(THEIRS, vec![partition(0, Some(&[1]))]),
    );
    each(run, rights, &move_to("/elsewhere", THEIRS, 0));
    let same = FeatureUpdateKey {
        feature: "group.version".into(),
        max_version_level: 1,
        ..Default::default()
    };
    each(
        run,
        rights,
        &UpdateFeaturesRequest {
            feature_updates: vec![same],
            ..Default::default()
        },
    );
    each(run, rights, &UnregisterBrokerRequest { broker_id: 77 });
    let acl = create_acls::AclCreation {
        principal: "User:other".into(),
        ..allow((Read, Topic))
    };
    each(
        run,
        rights,
        &CreateAclsRequest {
            creations: vec![acl],
        },
    );
    each(
        run,
        rights,
        &DeleteAclsRequest {
            filters: vec![of("User:other")],
        },
    );
    each(
        run,
        rights,
        &users::set(vec![users::credential("stranger", ScramHash::Sha256)]),
    );
}
