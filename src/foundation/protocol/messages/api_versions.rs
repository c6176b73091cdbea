//! ApiVersions: returns the API versions that a broker supports (KIP-35, KIP-511) and the cluster's
//! features (KIP-584).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request for the broker's supported API versions. It also identifies the client software.
    request ApiVersions ApiVersionsRequest -> ApiVersionsResponse {
        /// The name of the client software.
        client_software_name: Text [3..] [ignorable],
        /// The version of the client software.
        client_software_version: Text [3..] [ignorable],
        /// The ID of the cluster that the client intends to connect to (KIP-1242).
        cluster_id: Option<Text> [5..] [null 5..] [ignorable] [is Plain],
        /// The ID of the broker that the client intends to connect to, or -1.
        node_id: i32 [5..] [or -1] [ignorable],
    }

    /// The API versions and features that the broker supports.
    response ApiVersions ApiVersionsResponse {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The supported APIs.
        api_keys: Vec<ApiVersion> [0..],
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [1..] [ignorable],
        /// The features that the broker supports.
        supported_features: Vec<SupportedFeatureKey> [3..] [tag 0] [ignorable],
        /// The epoch of the finalized features, or -1 if it is unknown.
        finalized_features_epoch: i64 [3..] [tag 1] [or -1] [ignorable],
        /// The cluster-wide finalized features.
        finalized_features: Vec<FinalizedFeatureKey> [3..] [tag 2] [ignorable],
        /// Always false, because Ottla has no ZooKeeper migration.
        zk_migration_ready: bool [3..] [tag 3] [ignorable],
    }

    /// The supported version range of one API.
    part ApiVersion {
        /// The API key.
        api_key: i16 [0..],
        /// The minimum supported version.
        min_version: i16 [0..],
        /// The maximum supported version.
        max_version: i16 [0..],
    }

    /// A feature that the broker supports.
    part SupportedFeatureKey {
        /// The feature name.
        name: Text [3..] [is Plain],
        /// The minimum supported version.
        min_version: i16 [3..],
        /// The maximum supported version.
        max_version: i16 [3..],
    }

    /// A feature that is finalized cluster-wide.
    part FinalizedFeatureKey {
        /// The feature name.
        name: Text [3..] [is Plain],
        /// The maximum finalized version level.
        max_version_level: i16 [3..],
        /// The minimum finalized version level.
        min_version_level: i16 [3..],
    }
}
