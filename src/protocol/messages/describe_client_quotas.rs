//! DescribeClientQuotas: lists quotas (KIP-546).

use crate::protocol::error_code::ErrorCode;
use crate::protocol::value::Text;
use crate::protocol::wire::message;

message! {
    /// Which entities are wanted.
    request DescribeClientQuotas DescribeClientQuotasRequest -> DescribeClientQuotasResponse {
        /// An entity must fit all of these.
        components: Vec<ComponentData> [0..],
        /// Whether it must have no other parts.
        strict: bool [0..],
    }

    /// What one part of an entity must be like.
    part ComponentData {
        /// `user`, `client-id` or `ip`.
        entity_type: Text [0..],
        /// 0 exactly the name, 1 the default, 2 any.
        match_type: i8 [0..],
        /// The name, for type 0.
        match_name: Option<Text> [0..] [null 0..],
    }

    /// The entities.
    response DescribeClientQuotas DescribeClientQuotasResponse {
        /// For how many milliseconds a quota delays the client.
        throttle_time_ms: i32 [0..],
        /// What went wrong, if anything.
        error_code: ErrorCode [0..],
        /// The error in words, if there is one.
        error_message: Option<Text> [0..] [null 0..],
        /// The entities that fit; null after an error.
        entries: Option<Vec<EntryData>> [0..] [null 0..] [or Some(Vec::new())],
    }

    /// An entity with its quotas.
    part EntryData {
        /// Its parts.
        entity: Vec<EntityData> [0..],
        /// Its quotas.
        values: Vec<ValueData> [0..],
    }

    /// One part of an entity.
    part EntityData {
        /// `user`, `client-id` or `ip`.
        entity_type: Text [0..],
        /// The name; null for the default.
        entity_name: Option<Text> [0..] [null 0..],
    }

    /// One quota.
    part ValueData {
        /// What it limits.
        key: Text [0..],
        /// The limit.
        value: f64 [0..],
    }
}
