//! AlterClientQuotas: sets and removes quotas (KIP-546).

use super::describe_client_quotas::EntityData;
use crate::protocol::error_code::ErrorCode;
use crate::protocol::value::Text;
use crate::protocol::wire::message;

message! {
    /// The changes.
    request AlterClientQuotas AlterClientQuotasRequest -> AlterClientQuotasResponse {
        /// The changes, by entity.
        entries: Vec<AlterClientQuotasEntry> [0..],
        /// Whether they are only checked.
        validate_only: bool [0..],
    }

    /// The changes of one entity: all are made, or none.
    part AlterClientQuotasEntry {
        /// Its parts.
        entity: Vec<EntityData> [0..],
        /// The changes.
        ops: Vec<OpData> [0..],
    }

    /// The change of one quota.
    part OpData {
        /// What it limits.
        key: Text [0..],
        /// The limit, unless it is removed.
        value: f64 [0..],
        /// Whether it is removed.
        remove: bool [0..],
    }

    /// What became of the changes.
    response AlterClientQuotas AlterClientQuotasResponse {
        /// For how many milliseconds a quota delays the client.
        throttle_time_ms: i32 [0..],
        /// The outcomes, by entity.
        entries: Vec<AlterClientQuotasResult> [0..],
    }

    /// What became of one entity's changes.
    part AlterClientQuotasResult {
        /// What went wrong, if anything.
        error_code: ErrorCode [0..],
        /// The error in words, if there is one.
        error_message: Option<Text> [0..] [null 0..],
        /// The entity's parts.
        entity: Vec<EntityData> [0..],
    }
}
