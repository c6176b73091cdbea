//! Client metrics subscriptions, GetTelemetrySubscriptions and PushTelemetry.
//!
//! Neither broker has a receiver for the metrics. Both answer these APIs nevertheless.

use ottla_protocol::messages::{
    AlterConfigsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest, PushTelemetryRequest, alter_configs,
};

use super::alter::{APPEND, DELETE, SET, change};
use super::configs::describe;
use crate::beside_kafka::run::Run;
use crate::support::telemetry::{CLIENT_METRICS, push, subscriptions};

const NAME: &str = "subscription";
const INTERVAL: &str = "interval.ms";

/// Valid and invalid values, by config.
const VALUES: &[(&str, &[&str])] = &[
    (INTERVAL, &["99", "100", "3600000", "3600001", "soon"]),
    ("metrics", &["", "*", "a.,b."]),
    (
        "match",
        &["", "client_id=a.*", "client_id", "host=a", "client_id=("],
    ),
    ("no.such.config", &["1"]),
];

type Change = fn(&mut PushTelemetryRequest);

pub fn cases(run: &mut Run) {
    pushes(run);
    values(run);
    incremental(run);
    whole(run);
}

fn pushes(run: &mut Run) {
    run.case("GetTelemetrySubscriptions");
    run.step("a new client", |_| subscriptions(0));
    run.step("a client with an id", |_| subscriptions(1));
    run.step("again at once", |_| subscriptions(1));

    run.case("PushTelemetry");
    run.step("no instance id", |_| push(0, 0, 0));
    let changes: [(&str, Change); 5] = [
        ("no metrics", |_| {}),
        ("the last", |it| it.terminating = true),
        ("another subscription", |it| it.subscription_id ^= 1),
        ("an unknown codec", |it| it.compression_type = 9),
        ("too large", |it| it.metrics = vec![0; (1 << 20) + 1].into()),
    ];
    for (instance, (step, change)) in (2..).zip(changes) {
        run.reconnect();
        let id = run.ask(&subscriptions(instance)).subscription_id;
        let mut request = push(instance, id, 0);
        change(&mut request);
        run.step_once(step, 0, &request);
        if request.terminating || request == push(instance, id, 0) {
            run.step_once(&format!("{step}, and again"), 0, &request);
        }
    }
    run.reconnect();
}

fn values(run: &mut Run) {
    run.case("values");
    for (name, values) in VALUES {
        for value in *values {
            let request = IncrementalAlterConfigsRequest {
                validate_only: true,
                ..change(CLIENT_METRICS, NAME, &[(name, SET, Some(value))])
            };
            run.step_once(&format!("{name} is {value:?}"), 1, &request);
        }
    }
}

fn list(run: &mut Run, step: &str) {
    run.step(step, |version| ListConfigResourcesRequest {
        resource_types: Vec::from_iter((version > 0).then_some(CLIENT_METRICS)),
    });
}

fn incremental(run: &mut Run) {
    run.case("IncrementalAlterConfigs");
    list(run, "only validated so far");
    let changes = [
        (INTERVAL, SET, Some("60000")),
        ("metrics", SET, Some("a.")),
        ("match", SET, Some("client_id=beside-.*")),
    ];
    run.step("set", |_| change(CLIENT_METRICS, NAME, &changes));
    run.step("after: set", |_| DescribeConfigsRequest {
        include_synonyms: true,
        ..describe(CLIENT_METRICS, NAME, None)
    });
    list(run, "is listed");
    run.step("a client that matches", |_| subscriptions(10));

    for (step, changes) in [
        ("append", ("metrics", APPEND, Some("b."))),
        ("append to a number", (INTERVAL, APPEND, Some("1"))),
        ("delete", (INTERVAL, DELETE, None)),
        ("other clients", ("match", SET, Some("client_id=other"))),
    ] {
        run.step_once(step, 1, &change(CLIENT_METRICS, NAME, &[changes]));
    }
    run.step("no name", |_| change(CLIENT_METRICS, "", &changes));
    run.step_once("in the end", 4, &describe(CLIENT_METRICS, NAME, None));
    run.step_once("no name", 4, &describe(CLIENT_METRICS, "", None));
    run.step("a client that does not match", |_| subscriptions(11));
}

fn whole(run: &mut Run) {
    run.case("AlterConfigs");
    let replace = |interval: Option<&str>| {
        let config = interval.map(|value| alter_configs::AlterableConfig {
            name: INTERVAL.into(),
            value: Some(value.into()),
        });
        AlterConfigsRequest {
            resources: vec![alter_configs::AlterConfigsResource {
                resource_type: CLIENT_METRICS,
                resource_name: NAME.into(),
                configs: Vec::from_iter(config),
            }],
            validate_only: false,
        }
    };
    run.step("replace", |_| replace(Some("1000")));
    run.step("an invalid value", |_| replace(Some("1")));
    run.step_once("after: replace", 4, &describe(CLIENT_METRICS, NAME, None));
    run.step("remove all", |_| replace(None));
    list(run, "a subscription without configs is not listed");
}
