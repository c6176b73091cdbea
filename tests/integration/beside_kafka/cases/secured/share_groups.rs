//! Tests permissions on share groups, their records and their configs.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::*;
use ottla_security::ADMIN;

use super::rights::*;
use crate::beside_kafka::cases::alter::{self, SET};
use crate::beside_kafka::cases::configs::{self, BROKER};
use crate::beside_kafka::cases::kit::{append, batch, create, versions};
use crate::beside_kafka::cases::share_groups::{await_assignment, await_share_coordinators};
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;
use crate::support::share::{
    ACCEPT, Acknowledgement, GROUP, acknowledge, alter_offsets, delete_offsets, describe,
    describe_offsets, fetch, join,
};

const OUR_QUEUE: &str = "ours-queue";
const THEIR_QUEUE: &str = "theirs-queue";
const TOPICS: [&str; 4] = [THEIR_QUEUE, OUR_QUEUE, NAMES[2], NAMES[3]];

pub fn cases(run: &mut Run, site: &Site) {
    records(run, site);
    members(run, site);
    offsets(run, site);
    group_configs(run, site);
}

/// Creates a group that starts at offset 0 of both topics. The client must be the super user.
fn create_group(run: &mut Run, group: &str) {
    let start = &[(0, 0)][..];
    let request = alter_offsets(group, &[(OUR_QUEUE, start), (THEIR_QUEUE, start)]);
    assert_eq!(run.ask(&request).error_code, ErrorCode::NONE);
}

fn records(run: &mut Run, site: &Site) {
    let [theirs, ours] = [THEIR_QUEUE, OUR_QUEUE].map(|topic| {
        let id = create(run, topic, 1, &[]);
        append(run, topic, 0, batch(1000, &["a", "b"]));
        id
    });
    await_share_coordinators(run, OUR_QUEUE);
    let group = |version| format!("ours-workers-v{version}");
    versions::<ShareFetchRequest>().for_each(|version| create_group(run, &group(version)));

    stages(run, site, &[(Read, Group), (Read, Topic)], |run, rights| {
        // Each client has its own member id, because a session ends with its connection.
        let member = rights;
        run.case("ShareFetch");
        let partitions = [theirs, ours].map(|id| (id, 0, &[][..]));
        run.step(rights, |version| {
            fetch(&group(version), member, 0, &partitions)
        });

        run.case("ShareAcknowledge");
        let first: &[Acknowledgement<'_>] = &[(0, 0, &[ACCEPT])];
        let partitions = [theirs, ours].map(|id| (id, 0, first));
        run.step(rights, |version| {
            acknowledge(&group(version), member, 1, &partitions)
        });

        run.case("acknowledgements in a ShareFetch");
        let second: &[Acknowledgement<'_>] = &[(1, 1, &[ACCEPT])];
        let partitions = [theirs, ours].map(|id| (id, 0, second));
        run.step(rights, |version| ShareFetchRequest {
            max_wait_ms: 0,
            ..fetch(&group(version), member, 2, &partitions)
        });
    });
}

fn members(run: &mut Run, site: &Site) {
    run.enter(site.user(ADMIN));
    let groups = [
        ("theirs-share", OUR_QUEUE),
        ("ours-share", OUR_QUEUE),
        ("ours-shares-theirs", THEIR_QUEUE),
    ];
    for (group, topic) in groups {
        await_assignment(run, &join(group, "m", &[topic]));
    }
    tried(run, site, &[(Describe, Group), (Describe, Topic)], |_| {
        describe(&[groups[0].0, groups[1].0, groups[2].0, NAMES[2], NAMES[3]])
    });

    tried(run, site, &[(Read, Group), (Describe, Topic)], |_| {
        join("ours-share", "m", &[OUR_QUEUE])
    });
    run.step("their topic besides", |_| {
        join("ours-greedy-share", "m", &[OUR_QUEUE, THEIR_QUEUE])
    });
    run.step("their missing topic", |_| {
        join("ours-greedy-share", "m", &[NAMES[3]])
    });
}

fn offsets(run: &mut Run, site: &Site) {
    const NAME: &str = "ours-share-offsets";
    const OTHER: &str = "theirs-share-offsets";
    run.enter(site.user(ADMIN));
    create_group(run, NAME);
    create_group(run, OTHER);

    tried(run, site, &[(Read, Group), (Read, Topic)], |_| {
        alter_offsets(NAME, &TOPICS.map(|topic| (topic, &[(0, 1)][..])))
    });
    let needs = [(Describe, Group), (Describe, Topic)];
    stages(run, site, &needs, |run, rights| {
        run.case("DescribeShareGroupOffsets");
        run.step(rights, |_| {
            describe_offsets(NAME, Some(&TOPICS.map(|topic| (topic, &[0][..]))))
        });
        run.case("DescribeShareGroupOffsets of all topics");
        run.step(rights, |_| {
            let mut request = describe_offsets(NAME, None);
            request.groups.extend(describe_offsets(OTHER, None).groups);
            request
        });
    });
    tried(run, site, &[(Delete, Group), (Read, Topic)], |_| {
        delete_offsets(NAME, &TOPICS)
    });
    run.enter(site.user(ADMIN));
    run.step_once("what is left", 1, &describe_offsets(NAME, None));
}

fn group_configs(run: &mut Run, site: &Site) {
    const KEY: &str = "share.auto.offset.reset";
    let groups = [THEIRS, OURS];
    stages(run, site, &[(AlterConfigs, Group)], |run, rights| {
        run.case("group configs");
        run.step(rights, |_| IncrementalAlterConfigsRequest {
            resources: groups
                .map(|group| alter::resource(GROUP, group, &[(KEY, SET, Some("earliest"))]))
                .to_vec(),
            validate_only: false,
        });
        let emptied = |group: &str| alter_configs::AlterConfigsResource {
            resource_type: GROUP,
            resource_name: group.into(),
            configs: Vec::new(),
        };
        run.step(rights, |_| AlterConfigsRequest {
            resources: groups.map(emptied).to_vec(),
            validate_only: true,
        });
    });
    stages(run, site, &[(DescribeConfigs, Group)], |run, rights| {
        run.case("group configs are described");
        let resources = groups
            .iter()
            .flat_map(|group| configs::describe(GROUP, group, Some(&[KEY])).resources);
        let request = DescribeConfigsRequest {
            resources: resources.collect(),
            ..Default::default()
        };
        run.step_once(rights, 4, &request);
    });
    tried(run, site, &[(DescribeConfigs, Cluster)], |version| {
        ListConfigResourcesRequest {
            resource_types: if version == 0 {
                Vec::new()
            } else {
                vec![GROUP, BROKER]
            },
        }
    });
}
