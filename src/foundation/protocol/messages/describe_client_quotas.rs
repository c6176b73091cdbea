//! DescribeClientQuotas: lists quotas (KIP-546).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to list the quotas of the entities that match a filter.
    request DescribeClientQuotas DescribeClientQuotasRequest -> DescribeClientQuotasResponse {
        /// The filter components. An entity must match all of them.
        components: Vec<ComponentData> [0..],
        /// Whether to exclude entities that have components not mentioned in the filter.
        strict: bool [0..],
    }

    /// A filter on one component of an entity.
    part ComponentData {
        /// The entity type: `user`, `client-id` or `ip`.
        entity_type: Text [0..],
        /// The match type: 0 for an exact name, 1 for the default entity, 2 for any name.
        match_type: i8 [0..],
        /// The name to match if `match_type` is 0.
        match_name: Option<Text> [0..] [null 0..] [is Local],
    }

    /// The matching entities and their quotas.
    response DescribeClientQuotas DescribeClientQuotasResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The matching entities, or null on error.
        entries: Option<Vec<EntryData>> [0..] [null 0..] [or Some(Vec::new())],
    }

    /// An entity with its quotas.
    part EntryData {
        /// The components that identify the entity.
        entity: Vec<EntityData> [0..],
        /// The entity's quotas.
        values: Vec<ValueData> [0..],
    }

    /// One component of a quota entity.
    part EntityData {
        /// The entity type: `user`, `client-id` or `ip`.
        entity_type: Text [0..],
        /// The entity name, or null for the default entity.
        entity_name: Option<Text> [0..] [null 0..] [is Local],
    }

    /// A quota key and its value.
    part ValueData {
        /// The quota key, which names the limited resource.
        key: Text [0..] [is Plain],
        /// The quota value.
        value: f64 [0..],
    }
}
