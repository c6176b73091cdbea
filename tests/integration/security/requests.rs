//! The requests that these tests send, apart from those of `tests/integration/support`.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extension::ENFORCE;
use ottla_protocol::messages::alter_client_quotas::{AlterClientQuotasEntry, OpData};
use ottla_protocol::messages::alter_user_scram_credentials::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ottla_protocol::messages::create_acls::AclCreation;
use ottla_protocol::messages::describe_client_quotas::EntityData;
use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic};
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    DescribeAclsRequest, DescribeQuorumRequest, FetchRequest, IncrementalAlterConfigsRequest,
    MetadataRequest,
};
use ottla_security::scram::salted_password;
use ottla_state::access::{Operation, Pattern, Permission, Quota, ResourceType, ScramHash};

use crate::security::kit::password;
use crate::support::client::Client;

pub const OK: ErrorCode = ErrorCode::NONE;
/// The newest version of Fetch in which topics have names.
pub const FETCH: i16 = 12;
/// The resource type of topic configs.
pub const TOPIC: i8 = 2;
/// The resource type of brokers' configs.
pub const BROKER: i8 = 4;
/// The code that matches any value in an ACL filter.
pub const ANY: i8 = 1;

/// Whether the broker answers on this connection.
pub fn is_served(client: &mut Client) -> bool {
    client.try_ask(&MetadataRequest::default()).is_some()
}

/// Returns whether the client may describe the cluster, which no ACL in these tests allows.
pub fn is_unrestricted(client: &mut Client) -> bool {
    client.ask(&DescribeQuorumRequest::default()).error_code
        != ErrorCode::CLUSTER_AUTHORIZATION_FAILED
}

pub fn set_password(admin: &mut Client, user: &str, hash: ScramHash, password: &str) -> ErrorCode {
    let upsertions = vec![ScramCredentialUpsertion {
        name: user.into(),
        mechanism: hash.code(),
        iterations: 4096,
        salt: "salt".into(),
        salted_password: salted_password(hash, password, b"salt", 4096).into(),
    }];
    admin
        .ask(&AlterUserScramCredentialsRequest {
            upsertions,
            deletions: Vec::new(),
        })
        .results[0]
        .error_code
}

/// Adds a user for PLAIN and SCRAM-SHA-256.
pub fn add_user(admin: &mut Client, user: &str) {
    assert_eq!(
        set_password(admin, user, ScramHash::Sha256, &password(user)),
        OK
    );
}

pub fn delete_user(admin: &mut Client, user: &str) {
    let deletions = vec![ScramCredentialDeletion {
        name: user.into(),
        mechanism: ScramHash::Sha256.code(),
    }];
    let response = admin.ask(&AlterUserScramCredentialsRequest {
        deletions,
        upsertions: Vec::new(),
    });
    assert_eq!(response.results[0].error_code, OK);
}

/// Builds an allow ACL for all hosts.
pub fn acl(user: &str, operation: Operation, kind: ResourceType, name: &str) -> AclCreation {
    AclCreation {
        resource_type: kind.code(),
        resource_name: name.into(),
        resource_pattern_type: Pattern::Literal.code(),
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation: operation.code(),
        permission_type: Permission::Allow.code(),
    }
}

pub fn create_acls(admin: &mut Client, creations: Vec<AclCreation>) -> Vec<ErrorCode> {
    admin
        .ask(&CreateAclsRequest { creations })
        .results
        .iter()
        .map(|result| result.error_code)
        .collect()
}

pub fn allow(admin: &mut Client, user: &str, operation: Operation, kind: ResourceType, name: &str) {
    assert_eq!(
        create_acls(admin, vec![acl(user, operation, kind, name)]),
        [OK]
    );
}

pub fn count_acls(admin: &mut Client) -> usize {
    let response = admin.ask(&DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    });
    assert_eq!(response.error_code, OK);
    response
        .resources
        .iter()
        .map(|resource| resource.acls.len())
        .sum()
}

/// Sets a quota of the entity with this type and name; `None` removes it.
pub fn set_quota(
    admin: &mut Client,
    (kind, name): (&str, &str),
    quota: Quota,
    rate: Option<f64>,
) -> ErrorCode {
    let entity = vec![EntityData {
        entity_type: kind.into(),
        entity_name: Some(name.into()),
    }];
    let ops = vec![OpData {
        key: quota.name().into(),
        value: rate.unwrap_or(0.0),
        remove: rate.is_none(),
    }];
    let entries = vec![AlterClientQuotasEntry { entity, ops }];
    admin
        .ask(&AlterClientQuotasRequest {
            entries,
            validate_only: false,
        })
        .entries[0]
        .error_code
}

/// Sets a config on one broker, or on all brokers if `broker` is empty.
pub fn set_broker_config(client: &mut Client, broker: &str, name: &str, value: &str) -> ErrorCode {
    set_config(client, BROKER, broker, name, value)
}

pub fn set_config(
    client: &mut Client,
    resource_type: i8,
    resource: &str,
    name: &str,
    value: &str,
) -> ErrorCode {
    let configs = vec![AlterableConfig {
        name: name.into(),
        config_operation: 0,
        value: Some(value.into()),
    }];
    let resources = vec![AlterConfigsResource {
        resource_type,
        resource_name: resource.into(),
        configs,
    }];
    client
        .ask(&IncrementalAlterConfigsRequest {
            resources,
            validate_only: false,
        })
        .responses[0]
        .error_code
}

pub fn enforce(client: &mut Client, is_on: bool) -> ErrorCode {
    set_broker_config(client, "", ENFORCE, &is_on.to_string())
}

/// Builds a non-blocking fetch of a topic's first partition from an offset.
pub fn fetch(topic: &str, fetch_offset: i64) -> FetchRequest {
    let partitions = vec![FetchPartition {
        fetch_offset,
        partition_max_bytes: i32::MAX,
        ..Default::default()
    }];
    FetchRequest {
        topics: vec![FetchTopic {
            topic: topic.into(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    }
}
