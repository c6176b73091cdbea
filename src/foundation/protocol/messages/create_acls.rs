//! CreateAcls: adds ACLs.

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to create ACLs.
    request CreateAcls CreateAclsRequest -> CreateAclsResponse {
        /// The ACLs to create.
        creations: Vec<AclCreation> [0..],
    }

    /// An ACL to create.
    part AclCreation {
        /// The resource type: 2 for topic, 3 for group, 4 for cluster, 5 for transactional ID.
        resource_type: i8 [0..],
        /// The resource name.
        resource_name: Text [0..] [is Local],
        /// The resource pattern type: 3 for literal, 4 for prefixed.
        resource_pattern_type: i8 [1..] [or 3],
        /// The principal that the ACL applies to.
        principal: Text [0..] [is Local],
        /// The client host that the ACL applies to.
        host: Text [0..],
        /// The operation: 3 for read, 4 for write, and so on.
        operation: i8 [0..],
        /// The permission type: 2 for deny, 3 for allow.
        permission_type: i8 [0..],
    }

    /// The results of creating the ACLs.
    response CreateAcls CreateAclsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The result for each ACL, in request order.
        results: Vec<AclCreationResult> [0..],
    }

    /// The result of creating one ACL.
    part AclCreationResult {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
    }
}
