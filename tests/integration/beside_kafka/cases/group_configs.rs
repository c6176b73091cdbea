//! Group configs and ListConfigResources.

use ottla_protocol::messages::{
    AlterConfigsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest, alter_configs,
};

use super::alter::{APPEND, DELETE, SET, change};
use super::configs::{BROKER, TOPIC, describe};
use crate::beside_kafka::run::Run;
use crate::support::share::GROUP;

const NAME: &str = "configured";
const RESET: &str = "share.auto.offset.reset";
const ISOLATION: &str = "share.isolation.level";
const LOCK_DURATION: &str = "share.record.lock.duration.ms";

/// Valid and invalid values, by config.
const VALUES: &[(&str, &[&str])] = &[
    (
        RESET,
        &[
            "earliest",
            " latest ",
            "EARLIEST",
            "none",
            "by_duration:PT1H",
            "by_duration:P1DT2H3M4.5S",
            "by_duration:-PT1H",
            "by_duration:1h",
            "by_duration:",
        ],
    ),
    (ISOLATION, &["read_committed", "READ_COMMITTED", ""]),
    (
        LOCK_DURATION,
        &["14999", "15000", "60000", "60001", "soon", ""],
    ),
    ("share.delivery.count.limit", &["1", "2", "10", "11"]),
    (
        "share.partition.max.record.locks",
        &["99", "100", "4000", "4001"],
    ),
    ("share.renew.acknowledge.enable", &["false", "TRUE", "1"]),
    ("share.session.timeout.ms", SESSION_TIMEOUTS),
    ("consumer.session.timeout.ms", SESSION_TIMEOUTS),
    ("share.heartbeat.interval.ms", HEARTBEAT_INTERVALS),
    ("consumer.heartbeat.interval.ms", HEARTBEAT_INTERVALS),
    ("share.assignment.interval.ms", ASSIGNMENT_INTERVALS),
    ("consumer.assignment.interval.ms", ASSIGNMENT_INTERVALS),
    (
        "errors.deadletterqueue.topic.name",
        &["", "dlq.missing", "__internal", "a/b"],
    ),
    ("errors.deadletterqueue.copy.record.enable", &["true", "x"]),
    ("streams.session.timeout.ms", SESSION_TIMEOUTS),
    ("streams.heartbeat.interval.ms", HEARTBEAT_INTERVALS),
    ("streams.assignment.interval.ms", ASSIGNMENT_INTERVALS),
    ("streams.num.standby.replicas", &["-1", "2", "3"]),
    ("streams.num.warmup.replicas", &["-1", "0", "20", "21"]),
    ("streams.initial.rebalance.delay.ms", &["-1", "0"]),
    ("streams.task.offset.interval.ms", &["14999", "15000"]),
    ("streams.acceptable.recovery.lag", &["-1", "0"]),
    ("streams.assignor.name", &["sticky", "other"]),
    ("streams.rack.aware.assignment.tags", &["", "zone,rack"]),
    ("share.ordering", &["key"]),
    ("no.such.config", &["1"]),
];
const SESSION_TIMEOUTS: &[&str] = &["44999", "45000", "60000", "60001"];
const HEARTBEAT_INTERVALS: &[&str] = &["4999", "5000", "15000", "15001"];
const ASSIGNMENT_INTERVALS: &[&str] = &["-1", "0", "15000", "15001"];

pub fn cases(run: &mut Run) {
    values(run);
    incremental(run);
    listed(run);
    whole(run);
}

fn values(run: &mut Run) {
    run.case("values");
    for (name, values) in VALUES {
        for value in *values {
            let request = IncrementalAlterConfigsRequest {
                validate_only: true,
                ..change(GROUP, NAME, &[(name, SET, Some(value))])
            };
            run.step_once(&format!("{name} is {value:?}"), 1, &request);
        }
    }
}

fn describe_some(group: &str) -> DescribeConfigsRequest {
    describe(GROUP, group, Some(&[RESET, ISOLATION, LOCK_DURATION]))
}

fn incremental(run: &mut Run) {
    run.case("IncrementalAlterConfigs");
    run.step_once("only validated so far", 4, &describe_some(NAME));
    let changes = [
        (RESET, SET, Some("earliest")),
        (LOCK_DURATION, SET, Some("20000")),
    ];
    run.step("set", |_| change(GROUP, NAME, &changes));
    run.step("after: set", |_| DescribeConfigsRequest {
        include_synonyms: true,
        ..describe_some(NAME)
    });

    for (what, changes) in [
        ("delete", &[(RESET, DELETE, None)][..]),
        ("delete an unknown config", &[("no.such", DELETE, None)]),
        ("append", &[(ISOLATION, APPEND, Some("read_committed"))]),
        ("a null value", &[(ISOLATION, SET, None)]),
        (
            "a config twice",
            &[(RESET, SET, Some("latest")), (RESET, DELETE, None)],
        ),
        (
            "one of two is invalid",
            &[(RESET, SET, Some("earliest")), (ISOLATION, SET, Some("x"))],
        ),
    ] {
        run.step(what, |_| change(GROUP, NAME, changes));
    }
    run.step("an empty group id", |_| change(GROUP, "", &changes));
    run.step_once("in the end", 4, &describe_some(NAME));
    run.step_once("an empty group id", 4, &describe_some(""));
}

fn list(resource_types: &[i8]) -> ListConfigResourcesRequest {
    ListConfigResourcesRequest {
        resource_types: resource_types.to_vec(),
    }
}

fn listed(run: &mut Run) {
    run.case("ListConfigResources");
    run.step("no types", |_| list(&[]));
    for (what, types) in [
        ("groups", &[GROUP][..]),
        ("topics", &[TOPIC]),
        ("brokers", &[BROKER]),
        ("broker loggers", &[8]),
        ("client metrics", &[16]),
        ("a type twice", &[TOPIC, TOPIC]),
        ("type 0", &[0]),
        ("an unknown type besides", &[TOPIC, 99]),
    ] {
        run.step_once(what, 1, &list(types));
    }
}

fn whole(run: &mut Run) {
    run.case("AlterConfigs");
    let replace = |configs: &[(&str, &str)]| {
        let config = |(name, value): &(&str, &str)| alter_configs::AlterableConfig {
            name: (*name).into(),
            value: Some((*value).into()),
        };
        AlterConfigsRequest {
            resources: vec![alter_configs::AlterConfigsResource {
                resource_type: GROUP,
                resource_name: NAME.into(),
                configs: configs.iter().map(config).collect(),
            }],
            validate_only: false,
        }
    };
    run.step("replace", |_| replace(&[(ISOLATION, "read_committed")]));
    run.step("an invalid value", |_| replace(&[(LOCK_DURATION, "1")]));
    run.step_once("after: replace", 4, &describe_some(NAME));
    run.step("remove all", |_| replace(&[]));
    run.step_once("a group without configs is not listed", 1, &list(&[GROUP]));
}
