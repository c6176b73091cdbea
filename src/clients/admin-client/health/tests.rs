//! Tests of the health report.

use ottla_protocol::messages::describe_cluster::DescribeClusterBroker;

use super::*;

fn cluster(controller_id: i32, brokers: &[(i32, bool)]) -> DescribeClusterResponse {
    let broker = |(broker_id, is_fenced): &(i32, bool)| DescribeClusterBroker {
        broker_id: *broker_id,
        host: "::1".into(),
        port: 9091 + broker_id,
        rack: None,
        is_fenced: *is_fenced,
    };
    let brokers = brokers.iter().map(broker).collect();
    DescribeClusterResponse {
        cluster_id: "c".into(),
        controller_id,
        brokers,
        ..Default::default()
    }
}

fn partition(partition: i32, leader: i32, in_sync: &[i32]) -> Partition {
    let (replicas, in_sync) = (vec![1, 2, 3], in_sync.to_vec());
    let offline = replicas
        .iter()
        .copied()
        .filter(|replica| !in_sync.contains(replica))
        .collect();
    Partition {
        topic: "t".to_owned(),
        partition,
        leader,
        replicas,
        in_sync,
        offline,
        lag: BTreeMap::new(),
    }
}

#[test]
fn a_cluster_with_all_brokers_up_and_all_replicas_in_sync_is_healthy() {
    let all = vec![partition(1, 1, &[3, 2, 1]), partition(0, 2, &[1, 2, 3])];
    let health = Health::of(
        &cluster(1, &[(1, false), (2, false), (3, false)]),
        all,
        ReassignmentState::default(),
    );
    assert!(health.is_healthy(), "{health:?}");
    assert!(health.summary().ends_with("Health      healthy\n\n"));
    let rows = health.broker_rows();
    assert_eq!(
        rows[1],
        ["2", "[::1]:9093", "-", "1", "2", "up"].map(ToOwned::to_owned)
    );
    let json = health.json(20);
    assert_eq!(
        (&json["healthy"], &json["partitions"], &json["topics"]),
        (&json!(true), &json!(2), &json!(1))
    );
    assert_eq!(
        json["brokers"][2],
        json!({"broker": 3, "address": "[::1]:9094", "rack": null, "is_up": true, "is_drained": false,
               "leaders": 0, "replicas": 2})
    );
}

#[test]
fn an_unlisted_broker_that_holds_replicas_is_reported_as_offline() {
    let all = vec![
        partition(0, 1, &[1, 2]),
        partition(1, 3, &[1, 2]),
        partition(2, -1, &[1, 2]),
    ];
    let health = Health::of(
        &cluster(2, &[(1, false), (2, false)]),
        all,
        ReassignmentState::default(),
    );
    assert_eq!(
        health.problems(),
        [
            "2 partitions without a leader",
            "1 partition under-replicated",
            "1 broker is offline"
        ]
    );
    assert_eq!(
        health.broker_rows()[2],
        ["3", "-", "-", "1", "3", "offline"].map(ToOwned::to_owned)
    );
    let leaderless: Vec<i32> = health.leaderless.iter().map(|it| it.partition).collect();
    assert_eq!(
        leaderless,
        [1, 2],
        "a partition whose leader is offline counts as leaderless"
    );
    assert_eq!(
        health.leaderless[1].row(),
        ["t", "2", "-", "1,2,3", "1,2", "3 offline"].map(ToOwned::to_owned)
    );
    let json = health.json(1);
    assert_eq!(
        (
            &json["leaderless_partitions"],
            json["leaderless"].as_array().map(Vec::len)
        ),
        (&json!(2), Some(1))
    );
    assert_eq!(json["under_replicated"][0]["offline"], json!([3]));
    assert_eq!(json["healthy"], json!(false));
}

#[test]
fn a_cluster_without_a_controller_or_with_a_fenced_broker_is_not_healthy() {
    let no_controller = Health::of(
        &cluster(-1, &[(1, false)]),
        Vec::new(),
        ReassignmentState::default(),
    );
    assert_eq!(no_controller.problems(), ["no active controller"]);
    assert_eq!(no_controller.json(1)["controller"], Value::Null);
    let fenced = Health::of(
        &cluster(1, &[(1, false), (2, true)]),
        Vec::new(),
        ReassignmentState::default(),
    );
    assert_eq!(fenced.problems(), ["1 broker is offline"]);
}

fn three_brokers(controller: i32) -> Health {
    let cluster = cluster(controller, &[(1, false), (2, false), (3, false)]);
    Health::of(
        &cluster,
        vec![partition(0, 3, &[1, 2, 3])],
        ReassignmentState::default(),
    )
}

fn report(id: i32, stalled: &[i32], poor: &[i32], links: &[i32]) -> OttlaDescribeHealthResponse {
    OttlaDescribeHealthResponse {
        broker_id: id,
        brokers_with_stalled_disk: stalled.to_vec(),
        brokers_with_poor_links: poor.to_vec(),
        poor_links: links.to_vec(),
        ..Default::default()
    }
}

fn merged(reports: &[OttlaDescribeHealthResponse]) -> Health {
    let mut health = three_brokers(1);
    health.merge_reports(reports);
    health
}

#[test]
fn a_stalled_disk_is_a_problem_until_its_broker_reports_otherwise() {
    let health = merged(&[report(1, &[3], &[], &[])]);
    assert_eq!(health.problems(), ["disk stalled on broker 3"]);
    assert_eq!(health.broker_rows()[2][5], "up, disk stalled");
    assert_eq!(health.responsive_brokers(), [1, 2]);
    assert!(merged(&[report(1, &[3], &[], &[]), report(3, &[], &[], &[])]).is_healthy());
}

#[test]
fn poor_links_are_attributed_to_a_pair_a_broker_or_the_network() {
    let pair = merged(&[report(1, &[], &[], &[3]), report(3, &[], &[], &[1])]);
    assert_eq!(pair.problems(), ["poor link between brokers 1 and 3"]);
    let one = merged(&[report(1, &[], &[], &[3]), report(3, &[], &[3], &[1, 2])]);
    assert_eq!(one.problems(), ["poor links on broker 3"]);
    assert!(one.warnings().is_empty());
    let all = merged(&[report(1, &[], &[1, 2, 3], &[2, 3])]);
    assert!(all.summary().contains("cluster.failure_timeout_ms"));
}

#[test]
fn a_broker_that_the_client_cannot_reach_is_a_problem() {
    let mut health = three_brokers(1);
    health.brokers.entry(3).or_default().probe_error = Some("timed out".to_owned());
    assert_eq!(
        health.problems(),
        ["broker 3, the leader of 1 partition, is unreachable from this client"]
    );
}

#[test]
fn a_report_without_a_controller_says_that_it_is_incomplete() {
    assert!(three_brokers(-1).summary().contains("incomplete"));
    assert_eq!(three_brokers(-1).json(0)["is_complete"], json!(false));
    assert_eq!(three_brokers(1).json(0)["is_complete"], json!(true));
}

#[test]
fn rack_violations_get_warnings_but_the_cluster_is_healthy() {
    let mut health = three_brokers(1);
    health.racks = RackSpread::of(&OttlaDescribeHealthResponse {
        rack_count: 3,
        brokers_without_rack: 1,
        rack_violations: 3,
        manual_rack_violations: 1,
        has_controller_rack_violation: true,
        ..Default::default()
    });
    assert!(health.is_healthy());
    for words in [
        "2 partitions have",
        "1 manually assigned",
        "too many voters",
        "1 broker has no rack",
    ] {
        assert!(health.summary().contains(words), "{words}");
    }
}

#[test]
fn a_lagging_replica_on_an_online_broker_makes_its_partition_under_replicated() {
    let mut behind = Partition {
        offline: Vec::new(),
        ..partition(0, 1, &[1, 3])
    };
    assert_eq!(behind.row()[5], "2 behind");
    behind.lag.insert(2, 1523);
    assert_eq!(
        (behind.row()[5].as_str(), &behind.json()["lag"]),
        ("2 behind by 1523", &json!({"2": 1523}))
    );
    let health = Health::of(
        &cluster(1, &[(1, false), (2, false), (3, false)]),
        vec![behind],
        ReassignmentState::default(),
    );
    assert_eq!(health.problems(), ["1 partition under-replicated"]);
}

#[test]
fn topics_with_two_replicas_get_a_warning_but_the_cluster_is_healthy() {
    let two = |topic: &str| Partition {
        topic: topic.to_owned(),
        replicas: vec![1, 2],
        ..partition(0, 1, &[1, 2])
    };
    let all = vec![partition(0, 1, &[1, 2, 3]), two("a"), two("b")];
    let health = Health::of(
        &cluster(1, &[(1, false), (2, false), (3, false)]),
        all,
        ReassignmentState::default(),
    );
    assert!(health.is_healthy());
    let json = health.json(1);
    assert_eq!(
        (&json["two_replica_topics"], &json["two_replicas"]),
        (&json!(2), &json!(["a"]))
    );
    let warning = health.warning(1).expect("two topics have two replicas");
    assert!(
        warning.starts_with("Two replicas: 2 of 3 topics") && warning.ends_with("\na and 1 more\n"),
        "{warning}"
    );
}

#[test]
fn a_partition_being_reassigned_is_listed_and_is_not_under_replicated() {
    let moving = Partition {
        replicas: vec![1, 2, 3, 4],
        offline: Vec::new(),
        ..partition(0, 1, &[1, 2, 3])
    };
    let under_way = vec![Reassignment {
        topic: "t".to_owned(),
        partition: 0,
        adding: vec![4],
        removing: vec![3],
    }];
    let brokers = cluster(1, &[(1, false), (2, false), (3, true), (4, false)]);
    let moves = ReassignmentState {
        under_way,
        drained: vec![3, 4],
    };
    let health = Health::of(&brokers, vec![moving], moves);
    assert_eq!(health.problems(), ["1 broker is offline"]);
    assert_eq!(health.broker_rows()[2][5], "offline, draining");
    assert_eq!(
        health.moving[0].row(),
        ["t", "0", "4", "3"].map(ToOwned::to_owned)
    );
    let json = health.json(20);
    assert_eq!(
        json["reassignments"],
        json!([{"topic": "t", "partition": 0, "adding": [4], "removing": [3]}])
    );
    assert_eq!(
        (&json["reassigning_partitions"], health.replicas_on(3)),
        (&json!(1), 1)
    );
    let empty = Health::of(
        &brokers,
        Vec::new(),
        ReassignmentState {
            drained: vec![3],
            ..ReassignmentState::default()
        },
    );
    assert_eq!(empty.broker_rows()[2][5], "offline, drained");
}

#[test]
fn the_version_line_considers_the_releases_of_all_brokers() {
    let mut health = Health::of(
        &cluster(1, &[(1, false), (2, false)]),
        PartitionSummary::default(),
        ReassignmentState::default(),
    );
    for (newest, other, text) in [
        (10, 10, "up to date"),
        (10, 16, "different releases"),
        (16, 10, "different releases"),
        (16, 16, "upgrade --apply` irreversibly raises it to 16"),
    ] {
        health.levels = Some(ClusterVersions { now: 10, newest });
        health.newest_versions = BTreeSet::from([newest, other]);
        let summary = health.summary();
        assert!(summary.contains(text), "{summary}");
    }
}

#[test]
fn an_idle_leader_without_a_majority_counts_as_no_leader() {
    let cluster = cluster(1, &[(1, false), (2, true), (3, true)]);
    let health = Health::of(&cluster, vec![partition(0, 1, &[1])], Default::default());
    assert_eq!(health.leaderless, [partition(0, -1, &[1])]);
    assert_eq!(health.under_replicated, []);
}
