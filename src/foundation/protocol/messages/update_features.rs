//! UpdateFeatures: changes cluster-wide feature levels (KIP-584, KIP-778).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to change feature levels.
    request UpdateFeatures UpdateFeaturesRequest -> UpdateFeaturesResponse {
        /// The request timeout in milliseconds.
        timeout_ms: i32 [0..] [or 60_000],
        /// The feature updates to apply.
        feature_updates: Vec<FeatureUpdateKey> [0..],
        /// Whether to validate the request without applying it.
        validate_only: bool [1..],
    }

    /// An update to one feature.
    part FeatureUpdateKey {
        /// The feature name.
        feature: Text [0..],
        /// The new feature level. A value below 1 disables the feature.
        max_version_level: i16 [0..],
        /// Whether the feature level may be downgraded.
        allow_downgrade: bool [0..=0],
        /// The upgrade type: 1 for upgrade only, 2 for a safe (lossless) downgrade, 3 for an unsafe
        /// (lossy) downgrade.
        upgrade_type: i8 [1..] [or 1],
    }

    /// The results of the feature updates.
    response UpdateFeatures UpdateFeaturesResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The results for each feature.
        results: Vec<UpdatableFeatureResult> [0..=1] [ignorable],
    }

    /// The result for one feature.
    part UpdatableFeatureResult {
        /// The feature name.
        feature: Text [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
    }
}
