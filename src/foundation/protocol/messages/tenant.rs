//! OttlaTenant and OttlaView, which describe and change tenants and views.

use super::alter_user_scram_credentials::ScramCredentialUpsertion;
use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

/// The actions of both requests.
pub mod action {
    /// Describes the one that is named, or all.
    pub const DESCRIBE: i8 = 0;
    /// Creates a tenant or a view.
    pub const CREATE: i8 = 1;
    /// Changes a tenant's admins and limits.
    pub const ALTER: i8 = 2;
    /// Deletes a tenant with all that it has, or a view.
    pub const DELETE: i8 = 3;
    /// Accepts a view that another tenant has offered.
    pub const ACCEPT: i8 = 4;
}

message! {
    /// A request about tenants.
    request OttlaTenant OttlaTenantRequest -> OttlaTenantResponse {
        /// One of [`action`].
        action: i8 [0..],
        /// The tenant.
        name: Text [0..] [is Plain],
        /// If set, the request fails unless the tenant has this namespace.
        namespace: Text [0..],
        /// The users who become admins.
        added_admins: Vec<Text> [0..] [is Local],
        /// The admins who become ordinary users.
        removed_admins: Vec<Text> [0..] [is Local],
        /// The passwords to set.
        credentials: Vec<ScramCredentialUpsertion> [0..],
        /// The limits to set. A negative value removes the limit.
        limits: Vec<TenantFigure> [0..],
        /// Whether to check the change without making it.
        validate_only: bool [0..],
    }

    /// A limit, or the use of a resource.
    part TenantFigure {
        /// The resource, such as `partitions`.
        name: Text [0..] [is Plain],
        /// The amount.
        value: i64 [0..],
    }

    /// The response to [`OttlaTenantRequest`].
    response OttlaTenant OttlaTenantResponse {
        /// How long the request was throttled.
        throttle_time_ms: i32 [0..],
        /// The error, if any.
        error_code: ErrorCode [0..],
        /// The reason for the error.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The described tenants, or the changed one. A tenant's clients see only their own.
        tenants: Vec<DescribedTenant> [0..],
        /// What the operator should know about a change.
        warnings: Vec<Text> [0..] [is Message],
    }

    /// A tenant.
    part DescribedTenant {
        /// Its name.
        name: Text [0..] [is Plain],
        /// The prefix of its stored names.
        namespace: Text [0..],
        /// Its super users.
        admins: Vec<Text> [0..] [is Local],
        /// Its limits. Resources without one are left out.
        limits: Vec<TenantFigure> [0..],
        /// What it uses.
        usage: Vec<TenantFigure> [0..],
        /// Whether a broker's share is missing from the usage.
        is_partial: bool [0..],
    }
}

message! {
    /// A request about views. An empty tenant is the client's own.
    request OttlaView OttlaViewRequest -> OttlaViewResponse {
        /// One of [`action`].
        action: i8 [0..],
        /// The view.
        name: Text [0..] [is Local],
        /// The tenant that reads the view.
        tenant: Text [0..],
        /// The topic whose records the view shows.
        source: Text [0..] [is Local],
        /// The tenant of the source.
        source_tenant: Text [0..],
        /// The filter. Without one, the view shows every record.
        filter: Text [0..],
        /// Whether to check the change without making it.
        validate_only: bool [0..],
    }

    /// The response to [`OttlaViewRequest`].
    response OttlaView OttlaViewResponse {
        /// How long the request was throttled.
        throttle_time_ms: i32 [0..],
        /// The error, if any.
        error_code: ErrorCode [0..],
        /// The reason for the error.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The client's own tenant.
        tenant: Text [0..],
        /// Whether the client is in the default tenant of a cluster with others.
        has_other_tenants: bool [0..],
        /// The described views, or the changed one.
        views: Vec<DescribedView> [0..],
        /// What the client should know about a change.
        warnings: Vec<Text> [0..] [is Message],
    }

    /// A view.
    part DescribedView {
        /// Its name.
        name: Text [0..] [is Local],
        /// The tenant that reads it.
        tenant: Text [0..],
        /// Its source, which is empty if the client may not describe it.
        source: Text [0..] [is Local],
        /// The tenant of the source.
        source_tenant: Text [0..],
        /// Its filter.
        filter: Text [0..],
        /// Whether it is only offered so far.
        is_offered: bool [0..],
        /// How often a fetch has hidden a record that it could not test, since the brokers started.
        hidden_records: i64 [0..],
        /// Why it serves no records.
        problem: Option<Text> [0..] [null 0..] [is Message],
    }
}
