//! Tests permissions to describe, create, alter and delete topics.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::delete_topics::DeleteTopicState;
use ottla_protocol::messages::metadata::MetadataRequestTopic;
use ottla_protocol::messages::*;
use ottla_security::ADMIN;

use super::rights::*;
use crate::beside_kafka::cases::alter;
use crate::beside_kafka::cases::configs::{self, BROKER, TOPIC};
use crate::beside_kafka::cases::kit::{NO_TOPIC, TIMEOUT_MS, create, topic};
use crate::beside_kafka::cases::metadata::{described, only_asked};
use crate::beside_kafka::cases::topics::{create_all, delete, widen, widened};
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;

pub fn cases(run: &mut Run, site: &Site) {
    told(run, site);
    created(run, site);
    created_by_asking(run, site);
    deleted(run, site);
    configured(run, site);
}

/// Builds a Metadata request that includes authorized operations if the version supports them.
pub fn metadata(names: &[&str], version: i16) -> MetadataRequest {
    MetadataRequest {
        include_topic_authorized_operations: version >= 8,
        include_cluster_authorized_operations: (8..=10).contains(&version),
        ..only_asked(names, version)
    }
}

fn told(run: &mut Run, site: &Site) {
    let known = run.ask(&only_asked(&[THEIRS, OURS], 13)).topics;
    let id = |name: &str| {
        known
            .iter()
            .find(|it| it.name.as_deref() == Some(name))
            .unwrap()
            .topic_id
    };
    let by_id = [id(THEIRS), id(OURS), NO_TOPIC].map(|topic_id| MetadataRequestTopic {
        topic_id,
        name: None,
    });
    stages(run, site, &[(Describe, Topic)], |run, rights| {
        run.case("Metadata");
        run.step(rights, |version| metadata(&NAMES, version));
        run.case("Metadata of all topics");
        run.step(rights, |version| MetadataRequest {
            topics: (version == 0).then(Vec::new),
            ..metadata(&[], version)
        });
        run.case("Metadata by id");
        run.step_from(rights, 12, |version| MetadataRequest {
            topics: Some(by_id.to_vec()),
            ..metadata(&[], version)
        });
        run.case("Metadata of what cannot be created");
        run.step(rights, |version| {
            metadata(&["__consumer_offsets", "ours!", "theirs!"], version)
        });
        run.case("DescribeTopicPartitions");
        run.step(rights, |_| described(&NAMES, 100, None));
        run.case("DescribeTopicPartitions of all topics");
        run.step(rights, |_| described(&[], 100, None));
        run.case("DescribeTopicPartitions from a cursor on");
        run.step(rights, |_| described(&NAMES, 100, Some((NAMES[2], 0))));
        run.case("DescribeTopicPartitions, one partition a page");
        run.step(rights, |_| described(&[], 1, None));
    });
}

fn created(run: &mut Run, site: &Site) {
    run.case("CreateTopics");
    let mut stage = 0;
    let mut steps = |run: &mut Run, rights: &str| {
        stage += 1;
        // Only the oldest and the newest version leave topics behind.
        run.step(rights, |version| {
            let new = [THEIRS, OURS]
                .map(|whose| topic(&format!("{whose}-new-{stage}-v{version}"), 1, &[]));
            let topics = new
                .into_iter()
                .chain([topic(THEIRS, 1, &[]), topic(OURS, 1, &[])])
                .collect();
            CreateTopicsRequest {
                validate_only: !matches!(version, 2 | 7),
                ..create_all(topics)
            }
        });
    };
    stages(run, site, &[(Create, Topic)], &mut steps);
    with(run, site, &[(Create, Topic), (DescribeConfigs, Topic)]);
    steps(run, "DescribeConfigs besides");
    run.step_in("theirs, twice or invalid", [2, 7], |_| {
        create_all(vec![
            topic("theirs-twice", 1, &[]),
            topic("theirs-twice", 1, &[]),
            topic("theirs!", -7, &[]),
        ])
    });
    tried(run, site, &[(Alter, Topic)], |_| CreatePartitionsRequest {
        validate_only: true,
        ..widen(NAMES.map(|name| widened(name, 2, None)).to_vec())
    });
}

fn created_by_asking(run: &mut Run, site: &Site) {
    run.case("a topic that is created by asking");
    let asked = |name: &str| MetadataRequest {
        allow_auto_topic_creation: true,
        ..metadata(&[name], 13)
    };
    with(run, site, &[(Create, Topic)]);
    run.step_once("Create without Describe", 13, &asked("ours-asked"));
    with(run, site, &[(Describe, Topic)]);
    run.step_once("Describe without Create", 13, &asked("ours-asked"));
    let internal = create_acls::AclCreation {
        resource_name: "__".into(),
        ..allow((Describe, Topic))
    };
    under(run, site, &[internal]);
    for name in ["__consumer_offsets", "__transaction_state"] {
        run.step_once(&format!("{name} without Create"), 13, &asked(name));
    }
    for kind in [Topic, Cluster] {
        with(run, site, &[(Describe, Topic), (Create, kind)]);
        let request = asked(&format!("ours-asked-{kind}"));
        run.await_answer(&request, |told| {
            told.topics[0].error_code == ErrorCode::NONE
                && told.topics[0].partitions[0].leader_id >= 0
        });
        run.step_once(&format!("Describe, and Create {kind}"), 13, &request);
    }
}

fn deleted(run: &mut Run, site: &Site) {
    run.enter(site.user(ADMIN));
    // Two clients are allowed to delete. Each gets its own topics for the oldest version, the
    // newest version and deletion by id.
    let name = |whose: &str, set: usize, way: &str| format!("{whose}-doomed-{set}-{way}");
    let ids = [0, 1].map(|set| {
        [THEIRS, OURS].map(|whose| {
            ["v1", "v6", "id"].map(|way| create(run, &name(whose, set, way), 1, &[]))[2]
        })
    });
    run.learn_epoch(&name(OURS, 1, "id"));
    let mut stage = 0;
    stages(run, site, &[(Delete, Topic)], |run, rights| {
        // The third client has all permissions on the cluster.
        let set = usize::from(stage > 2);
        stage += 1;
        run.case("DeleteTopics");
        run.step(rights, |version| {
            let way = format!("v{version}");
            let names: [&str; 4] = [
                &name(THEIRS, set, &way),
                &name(OURS, set, &way),
                NAMES[2],
                NAMES[3],
            ];
            let state = |name: &str| DeleteTopicState {
                name: Some(name.into()),
                ..Default::default()
            };
            let topics = if version < 6 {
                Vec::new()
            } else {
                names.map(state).to_vec()
            };
            DeleteTopicsRequest {
                topics,
                ..delete(&names)
            }
        });
        run.case("DeleteTopics by id");
        let topics = [ids[set][0], ids[set][1], NO_TOPIC].map(|topic_id| DeleteTopicState {
            name: None,
            topic_id,
        });
        let request = DeleteTopicsRequest {
            topics: topics.to_vec(),
            timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        run.step_once(rights, 6, &request);
    });
}

fn configured(run: &mut Run, site: &Site) {
    let topics = NAMES.map(|name| (TOPIC, name, "segment.bytes"));
    let all: Vec<_> = topics
        .into_iter()
        .chain([(BROKER, "1", "log.segment.bytes")])
        .collect();
    let describe = |(kind, name, key): &(i8, &str, &str)| {
        configs::describe(*kind, name, Some(&[*key])).resources
    };
    tried(run, site, &[(DescribeConfigs, Topic)], |_| {
        DescribeConfigsRequest {
            resources: all.iter().flat_map(describe).collect(),
            ..Default::default()
        }
    });
    let change = |(kind, name, key): &(i8, &str, &str)| {
        alter::resource(*kind, name, &[(*key, 0, Some("3000000"))])
    };
    let changes = IncrementalAlterConfigsRequest {
        resources: all.iter().map(change).collect(),
        validate_only: true,
    };
    tried(run, site, &[(AlterConfigs, Topic)], |_| changes.clone());
    let whole = |(kind, name, key): &(i8, &str, &str)| alter_configs::AlterConfigsResource {
        resource_type: *kind,
        resource_name: (*name).into(),
        configs: vec![alter_configs::AlterableConfig {
            name: (*key).into(),
            value: Some("3000000".into()),
        }],
    };
    let wholes = AlterConfigsRequest {
        resources: all.iter().map(whole).collect(),
        validate_only: true,
    };
    tried(run, site, &[(AlterConfigs, Topic)], |_| wholes.clone());
    stages(run, site, &[(AlterConfigs, Cluster)], |run, rights| {
        run.case("configs of a broker");
        let request = DescribeConfigsRequest {
            resources: describe(&all[4]),
            ..Default::default()
        };
        run.step_once(rights, 4, &request);
        run.step_once(
            rights,
            1,
            &IncrementalAlterConfigsRequest {
                resources: vec![change(&all[4])],
                ..changes
            },
        );
        run.step_once(
            rights,
            2,
            &AlterConfigsRequest {
                resources: vec![whole(&all[4])],
                ..wholes
            },
        );
    });
}
