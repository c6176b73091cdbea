//! UpdateFeatures: upgrades the cluster version. The levels of Kafka's own features are derived
//! from the cluster version and the broker configuration.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extension::LEVEL_FEATURE;
use ottla_protocol::messages::update_features::{FeatureUpdateKey, UpdatableFeatureResult};
use ottla_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ottla_state::access::Operation;
use ottla_state::metadata::{ClusterMetadata, ClusterVersion};

use super::alter::denied;
use super::api_versions::{Feature, TRANSACTION_FEATURE, features};
use crate::call::Call;

/// Handles one UpdateFeatures request. Either all updates are applied or none.
pub async fn handle(call: &Call, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    if let Err((code, why)) = call.check_cluster(Operation::Alter).map_err(denied) {
        return error_response(code, why);
    }

    let known = features(
        call.context
            .controller
            .read(ClusterMetadata::cluster_version),
        call.context.transaction_rules.version,
    );
    let mut wanted = None;
    for update in &request.feature_updates {
        match check(&known, update) {
            Ok(level) => wanted = level.or(wanted),
            Err(why) => return error_response(ErrorCode::INVALID_UPDATE_VERSION, why),
        }
    }
    if let Some(level) = wanted
        && let Err(why) = call
            .context
            .upgrade
            .upgrade(level, request.validate_only)
            .await
    {
        return error_response(ErrorCode::FEATURE_UPDATE_FAILED, why);
    }

    let done = |update: FeatureUpdateKey| UpdatableFeatureResult {
        feature: update.feature,
        error_code: ErrorCode::NONE,
        // Kafka returns "NONE" as the message on success.
        error_message: Some("NONE".into()),
    };
    UpdateFeaturesResponse {
        results: request.feature_updates.into_iter().map(done).collect(),
        ..Default::default()
    }
}

fn error_response(error_code: ErrorCode, why: String) -> UpdateFeaturesResponse {
    UpdateFeaturesResponse {
        error_code,
        error_message: Some(why.as_str().into()),
        ..Default::default()
    }
}

/// Validates a feature update. Returns the requested cluster version, or `None` if the update
/// changes nothing.
fn check(known: &[Feature], update: &FeatureUpdateKey) -> Result<Option<ClusterVersion>, String> {
    let (name, to) = (&*update.feature, update.max_version_level);
    let Some(feature) = known.iter().find(|feature| feature.name == name) else {
        return Err(format!("Unknown feature {name}."));
    };
    let now = feature.now;
    match u32::try_from(to) {
        _ if to == now => Ok(None),
        Ok(level) if name == LEVEL_FEATURE && (now..=feature.highest).contains(&to) => {
            Ok(Some(ClusterVersion(level)))
        }
        _ if name == LEVEL_FEATURE && to < now => {
            Err(format!("{name} is {now} and cannot be downgraded."))
        }
        _ if name == LEVEL_FEATURE => Err(format!(
            "This version of Ottla supports {name} up to {}.",
            feature.highest
        )),
        _ if name == TRANSACTION_FEATURE => Err(format!(
            "{name} is {now}, as set by cluster.transaction_version."
        )),
        _ => Err(format!("{name} is {now}, and cannot be changed.")),
    }
}
