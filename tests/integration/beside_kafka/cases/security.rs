//! Tests how an unsecured listener responds to a client that expects security.

use ottla_protocol::messages::create_acls::AclCreation;
use ottla_protocol::messages::delete_acls::DeleteAclsFilter;
use ottla_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest,
};

use crate::beside_kafka::run::Run;

const ANY: i8 = 1;
const TOPIC: i8 = 2;
const READ: i8 = 3;
const ALLOW: i8 = 3;

pub fn cases(run: &mut Run) {
    run.case("SASL");
    run.step("SaslHandshake", |_| SaslHandshakeRequest {
        mechanism: "PLAIN".into(),
    });
    run.step("SaslAuthenticate", |_| SaslAuthenticateRequest {
        auth_bytes: "\0user\0password".into(),
    });
    run.case("ACLs");
    run.step("DescribeAcls", |_| DescribeAclsRequest {
        resource_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    });
    let creation = |name: &str| AclCreation {
        resource_type: TOPIC,
        resource_name: name.into(),
        principal: "User:u".into(),
        host: "*".into(),
        operation: READ,
        permission_type: ALLOW,
        ..Default::default()
    };
    run.step("CreateAcls", |_| CreateAclsRequest {
        creations: vec![creation("a"), creation("b")],
    });
    let filter = DeleteAclsFilter {
        resource_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    run.step("DeleteAcls", |_| DeleteAclsRequest {
        filters: vec![filter.clone(), filter.clone()],
    });
}
