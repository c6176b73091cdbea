//! DeleteAcls: deletes ACLs.

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to delete ACLs.
    request DeleteAcls DeleteAclsRequest -> DeleteAclsResponse {
        /// The filters. An ACL is deleted if it matches any of them.
        filters: Vec<DeleteAclsFilter> [0..],
    }

    /// A filter that selects the ACLs to delete.
    part DeleteAclsFilter {
        /// The resource type to match: 1 for any, 2 for topic, 3 for group, 4 for cluster, 5 for
        /// transactional ID.
        resource_type_filter: i8 [0..],
        /// The resource name to match, or null to match any.
        resource_name_filter: Option<Text> [0..] [null 0..] [is Local],
        /// The pattern type to match: 1 for any, 2 for every pattern that matches the name, 3 for
        /// literal, 4 for prefixed.
        pattern_type_filter: i8 [1..] [or 3],
        /// The principal to match, or null to match any.
        principal_filter: Option<Text> [0..] [null 0..] [is Local],
        /// The client host to match, or null to match any.
        host_filter: Option<Text> [0..] [null 0..],
        /// The operation to match: 1 for any, 3 for read, 4 for write, and so on.
        operation: i8 [0..],
        /// The permission type to match: 1 for any, 2 for deny, 3 for allow.
        permission_type: i8 [0..],
    }

    /// The results of deleting the ACLs.
    response DeleteAcls DeleteAclsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The result for each filter, in request order.
        filter_results: Vec<DeleteAclsFilterResult> [0..],
    }

    /// The result for one filter.
    part DeleteAclsFilterResult {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The ACLs that matched the filter.
        matching_acls: Vec<DeleteAclsMatchingAcl> [0..],
    }

    /// An ACL that matched a filter.
    part DeleteAclsMatchingAcl {
        /// The error code, or 0 if the ACL was deleted.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The resource type.
        resource_type: i8 [0..],
        /// The resource name.
        resource_name: Text [0..] [is Local],
        /// The resource pattern type (literal or prefixed).
        pattern_type: i8 [1..] [or 3],
        /// The principal that the ACL applies to.
        principal: Text [0..] [is Local],
        /// The client host that the ACL applies to.
        host: Text [0..],
        /// The operation that the ACL allows or denies.
        operation: i8 [0..],
        /// The permission type (allow or deny).
        permission_type: i8 [0..],
    }
}
