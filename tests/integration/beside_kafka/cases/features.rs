//! UpdateFeatures.

use ottla_protocol::messages::UpdateFeaturesRequest;
use ottla_protocol::messages::update_features::FeatureUpdateKey;

use crate::beside_kafka::run::Run;

const GROUPS: &str = "group.version";

/// Runs the cases. None of them changes state that later cases see.
pub fn cases(run: &mut Run) {
    run.case("UpdateFeatures");
    let of = |features: &[(&str, i16)]| {
        let update = |(feature, level): &(&str, i16)| FeatureUpdateKey {
            feature: (*feature).into(),
            max_version_level: *level,
            ..Default::default()
        };
        UpdateFeaturesRequest {
            feature_updates: features.iter().map(update).collect(),
            ..Default::default()
        }
    };
    run.step("none", |_| of(&[]));
    run.step("as it is", |_| of(&[(GROUPS, 1)]));
    run.step("a feature that there is not", |_| {
        of(&[("no.such.feature", 1)])
    });
    run.step("a feature that there is not, and one that there is", |_| {
        of(&[(GROUPS, 1), ("no.such.feature", 1)])
    });
    run.step("higher than it goes", |_| of(&[(GROUPS, 9)]));
    run.step("lower, as an upgrade", |_| of(&[(GROUPS, 0)]));
    run.step("below 0", |_| of(&[(GROUPS, -1)]));
    run.step("twice", |_| of(&[(GROUPS, 1), (GROUPS, 1)]));
}
