//! AlterClientQuotas: sets and removes quotas (KIP-546).

use super::describe_client_quotas::EntityData;
use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to change client quotas.
    request AlterClientQuotas AlterClientQuotasRequest -> AlterClientQuotasResponse {
        /// The quota changes for each entity.
        entries: Vec<AlterClientQuotasEntry> [0..],
        /// Whether to validate the request without applying it.
        validate_only: bool [0..],
    }

    /// The quota changes for one entity, which are applied atomically.
    part AlterClientQuotasEntry {
        /// The components that identify the entity.
        entity: Vec<EntityData> [0..],
        /// The quota changes to apply.
        ops: Vec<OpData> [0..],
    }

    /// A change to one quota.
    part OpData {
        /// The quota key, which names the limited resource.
        key: Text [0..] [is Plain],
        /// The new quota value. It is ignored if `remove` is set.
        value: f64 [0..],
        /// Whether to remove the quota.
        remove: bool [0..],
    }

    /// The results of the quota changes.
    response AlterClientQuotas AlterClientQuotasResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The results for each entity.
        entries: Vec<AlterClientQuotasResult> [0..],
    }

    /// The result for one entity.
    part AlterClientQuotasResult {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The components that identify the entity.
        entity: Vec<EntityData> [0..],
    }
}
