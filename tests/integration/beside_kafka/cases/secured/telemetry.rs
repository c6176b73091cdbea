//! Tests permissions on client metrics subscriptions. Clients need none to push their metrics.

use ottla_protocol::messages::IncrementalAlterConfigsRequest;

use super::rights::*;
use crate::beside_kafka::cases::alter::{SET, change};
use crate::beside_kafka::cases::configs;
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;
use crate::support::telemetry::{CLIENT_METRICS, push, subscriptions};

pub fn cases(run: &mut Run, site: &Site) {
    run.case("a subscription is changed");
    stages(run, site, &[(AlterConfigs, Cluster)], |run, rights| {
        run.step(rights, |_| IncrementalAlterConfigsRequest {
            validate_only: true,
            ..change(CLIENT_METRICS, OURS, &[("metrics", SET, Some("*"))])
        });
    });
    run.case("a subscription is described");
    stages(run, site, &[(DescribeConfigs, Cluster)], |run, rights| {
        let request = configs::describe(CLIENT_METRICS, OURS, Some(&["metrics"]));
        run.step_once(rights, 4, &request);
    });

    run.enter(site.user("stranger"));
    run.case("GetTelemetrySubscriptions");
    let subscribed = run.step_once(NO_RIGHTS, 0, &subscriptions(1)).unwrap();
    run.case("PushTelemetry");
    run.step(NO_RIGHTS, |_| push(1, subscribed.subscription_id, 0));
}
