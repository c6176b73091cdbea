//! ApiVersions: reports the supported APIs and the cluster's features. Needs no authentication, and
//! responds even if the request version is unsupported.

use std::sync::atomic::Ordering::Relaxed;

use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extension::{ADMIN_SOFTWARE_NAME, LEVEL_FEATURE};
use ottla_protocol::messages::api_versions::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use ottla_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_state::metadata::{ClusterMetadata, ClusterVersion};

use super::{group, telemetry};
use crate::call::Call;

/// The first version in which the client sends its software name and version (KIP-511).
const SOFTWARE_FROM: i16 = 3;

/// The first version whose clients accept 0 as a feature's minimum level (KAFKA-17492).
const LEVEL_ZERO_FROM: i16 = 4;

/// The name of the feature that selects the transaction protocol for clients (KIP-890).
pub(super) const TRANSACTION_FEATURE: &str = "transaction.version";

/// A cluster feature (KIP-584), with the range of levels that this broker supports and the
/// finalized level.
pub(super) struct Feature {
    pub(super) name: &'static str,
    lowest: i16,
    pub(super) highest: i16,
    pub(super) now: i16,
}

/// Returns the supported Kafka 4.4 features and the cluster version feature.
pub(super) fn features(level: ClusterVersion, transaction_version: i16) -> [Feature; 6] {
    let number = |level: ClusterVersion| i16::try_from(level.0).unwrap_or(i16::MAX);
    [
        // Enables the consumer group protocol (KIP-848).
        Feature {
            name: "group.version",
            lowest: 0,
            highest: 1,
            now: 1,
        },
        // Clients infer the Kafka release from this feature. Level 33 corresponds to Kafka 4.4.
        Feature {
            name: "metadata.version",
            lowest: 7,
            highest: 33,
            now: 33,
        },
        Feature {
            name: LEVEL_FEATURE,
            lowest: number(ClusterVersion::FIRST),
            highest: number(ClusterVersion::NEWEST),
            now: number(level),
        },
        // Enables share groups (KIP-932) and their dead letters (KIP-1191).
        Feature {
            name: "share.version",
            lowest: 0,
            highest: 2,
            now: 2,
        },
        // Enables streams groups (KIP-1071).
        Feature {
            name: "streams.version",
            lowest: 0,
            highest: 1,
            now: 1,
        },
        Feature {
            name: TRANSACTION_FEATURE,
            lowest: 0,
            highest: 2,
            now: transaction_version,
        },
    ]
}

/// Returns the finalized features epoch, which increases with the cluster version. Clients trust
/// the broker with the highest epoch and ignore negative epochs. The first Ottla release reports 1.
fn features_epoch(level: ClusterVersion) -> i64 {
    1 + i64::from(level.0)
}

/// Handles one ApiVersions request.
pub async fn handle(call: &Call, request: ApiVersionsRequest) -> ApiVersionsResponse {
    let names = [
        &request.client_software_name,
        &request.client_software_version,
    ];
    if call.version() >= SOFTWARE_FROM && !names.iter().all(|name| is_software_name(name)) {
        return ApiVersionsResponse {
            error_code: ErrorCode::INVALID_REQUEST,
            ..Default::default()
        };
    }
    if let Err(error_code) = check_destination(call, &request) {
        return ApiVersionsResponse {
            error_code,
            ..Default::default()
        };
    }

    let is_librdkafka = ["rdkafka", "confluent-kafka"]
        .iter()
        .any(|it| request.client_software_name.contains(it));
    call.session.is_librdkafka.store(is_librdkafka, Relaxed);
    let wants_all_tenants = request
        .client_software_version
        .ends_with(ottla_protocol::extension::ALL_TENANTS_SUFFIX);
    call.session
        .wants_all_tenants
        .store(wants_all_tenants, Relaxed);
    let is_admin_client = *request.client_software_name == *ADMIN_SOFTWARE_NAME;
    let extensions = ApiKey::ALL
        .iter()
        .filter(|api| is_admin_client && api.is_extension());
    call.session.telemetry.lock().software = names.map(|it| group::truncate_name(it).into());
    let has_telemetry = telemetry::is_advertised(&call.context);
    let api_keys = ApiKey::advertised()
        .filter(|(api, _)| {
            has_telemetry
                || !matches!(
                    api,
                    ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry
                )
        })
        .chain(extensions.map(|api| (*api, &api.spec().versions)))
        .map(|(api, versions)| row(api, *versions.start(), *versions.end()));
    let level = call
        .context
        .controller
        .read(ClusterMetadata::cluster_version);
    let features = features(level, call.context.transaction_rules.version);
    let can_read = |feature: &&Feature| feature.lowest > 0 || call.version() >= LEVEL_ZERO_FROM;
    ApiVersionsResponse {
        api_keys: api_keys.collect(),
        supported_features: features.iter().filter(can_read).map(supported).collect(),
        finalized_features_epoch: features_epoch(level),
        finalized_features: features
            .iter()
            .filter(|feature| feature.now > 0)
            .map(finalized)
            .collect(),
        ..Default::default()
    }
}

/// Returns whether the client means to reach a link's source. Its connection is closed after the
/// response, because Java 4.4 would keep waiting on it if it leads to a group coordinator.
pub(crate) fn expects_link_source(call: &Call, request: &ApiVersionsRequest) -> bool {
    request.cluster_id.as_deref().is_some_and(|cluster| {
        call.context
            .controller
            .read(|it| it.links().iter().any(|link| link.source_cluster == cluster))
    })
}

/// Checks that the client has reached the intended cluster and broker, if the request specifies
/// them (KIP-1242).
fn check_destination(call: &Call, request: &ApiVersionsRequest) -> Result<(), ErrorCode> {
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, -1) => Ok(()),
        (None, _) | (_, -1) => Err(ErrorCode::INVALID_REQUEST),
        (Some(cluster), broker)
            if is_this_cluster(call, cluster) && broker == call.context.broker.0 =>
        {
            Ok(())
        }
        (Some(_), _) => Err(ErrorCode::REBOOTSTRAP_REQUIRED),
    }
}

fn supported(feature: &Feature) -> SupportedFeatureKey {
    SupportedFeatureKey {
        name: feature.name.into(),
        min_version: feature.lowest,
        max_version: feature.highest,
    }
}

fn finalized(feature: &Feature) -> FinalizedFeatureKey {
    let level = feature.now;
    FinalizedFeatureKey {
        name: feature.name.into(),
        max_version_level: level,
        min_version_level: level,
    }
}

/// Returns the response to an ApiVersions request with an unsupported version. The response is
/// encoded as version 0 and lists the versions that the client can retry with (KIP-511).
#[must_use]
pub fn unsupported() -> ApiVersionsResponse {
    let versions = &ApiKey::ApiVersions.spec().versions;
    ApiVersionsResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION,
        api_keys: vec![row(ApiKey::ApiVersions, *versions.start(), *versions.end())],
        ..Default::default()
    }
}

fn row(api: ApiKey, min_version: i16, max_version: i16) -> ApiVersion {
    ApiVersion {
        api_key: api.key(),
        min_version,
        max_version,
    }
}

/// Returns whether `name` is a valid client software name: letters and digits, with dashes and dots
/// allowed in between.
fn is_software_name(name: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    match name.as_bytes() {
        [] => false,
        [only] => only.is_ascii_alphanumeric(),
        [first, middle @ .., last] => {
            first.is_ascii_alphanumeric()
                && last.is_ascii_alphanumeric()
                && middle.iter().all(|byte| inner(*byte))
        }
    }
}

/// A client may name its tenant's cluster id before it has authenticated.
fn is_this_cluster(call: &Call, cluster: &str) -> bool {
    let own = &call.context.cluster_id;
    cluster == own || (call.has_tenants && ottla_base::namespace::is_same_cluster(cluster, own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_software_names_are_validated_as_in_kafka() {
        for good in [
            "a",
            "1",
            "apache-kafka-java",
            "4.1.0",
            "librdkafka",
            "2.3.0-RC1",
        ] {
            assert!(is_software_name(good), "{good}");
        }
        for bad in ["", "-", "a-", ".a", "a b", "a_b", "ä", "unknown?"] {
            assert!(!is_software_name(bad), "{bad}");
        }
    }

    #[test]
    fn the_unsupported_version_response_lists_the_supported_versions() {
        let response = unsupported();
        assert_eq!(response.error_code, ErrorCode::UNSUPPORTED_VERSION);
        assert_eq!(
            response.api_keys,
            [ApiVersion {
                api_key: 18,
                min_version: 0,
                max_version: 5
            }]
        );
    }
}
