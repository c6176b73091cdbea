//! Tests of the assignments that a share group's members receive.

use std::sync::Arc;

use super::*;
use crate::group_config::GroupConfig;
use crate::groups::test_topics::TestTopics;

const NOW: Now = Now {
    moment: Moment(0),
    wall: Timestamp(0),
};

#[derive(Default)]
struct Worker {
    epoch: i32,
    partitions: Vec<i32>,
    connection: Arc<()>,
}

struct Fixture {
    group: Group,
    topics: Arc<TestTopics>,
    workers: [Worker; 3],
}

impl Fixture {
    fn new() -> Self {
        let mut fixture = Self {
            group: Group::new("g".into(), NOW),
            topics: TestTopics::new(&[("jobs", 6)]),
            workers: Default::default(),
        };
        for index in [0, 1, 2, 0, 1] {
            fixture.heartbeat(index);
        }
        fixture
    }

    /// Returns the latest assignment that the worker has received.
    fn heartbeat(&mut self, index: usize) -> &[i32] {
        let (worker, id) = (&mut self.workers[index], Text::from(index.to_string()));
        let heartbeat = ShareHeartbeat {
            member: ShareMember {
                member_id: id.clone(),
                topics: vec!["jobs".into()],
                ..Default::default()
            },
            epoch: worker.epoch,
            has_topics: worker.epoch == JOIN_EPOCH,
        };
        let out = &mut Effects::default();
        let (response, _) = self
            .group
            .heartbeat(NOW, heartbeat, 3, &*self.topics, out)
            .unwrap();
        let connection = Arc::downgrade(&worker.connection);
        self.group.set_connection(&id, Some(connection));

        worker.epoch = response.member_epoch;
        if let Some(mut assignment) = response.assignment {
            worker.partitions = assignment.topic_partitions.remove(0).partitions;
        }
        &worker.partitions
    }

    fn close_connection(&mut self, index: usize) {
        self.workers[index].connection = Arc::default();
    }
}

#[test]
fn a_change_of_the_assignment_mode_reaches_the_members() {
    let mut fixture = Fixture::new();
    let balanced = GroupConfig::clone(&GroupConfig::shared_default());
    fixture.topics.configure_groups(GroupConfig {
        assigns_all_partitions: true,
        ..balanced.clone()
    });
    for index in 0..3 {
        assert_eq!(fixture.heartbeat(index), [0, 1, 2, 3, 4, 5]);
    }

    fixture.topics.configure_groups(balanced);
    assert_eq!(fixture.heartbeat(0), [0, 1]);
    assert_eq!(fixture.heartbeat(2), [4, 5]);
}

#[test]
fn others_get_the_partitions_of_a_disconnected_member_until_its_next_heartbeat() {
    let mut fixture = Fixture::new();
    fixture.close_connection(1);
    assert_eq!(fixture.heartbeat(0), [0, 1, 2]);
    assert_eq!(fixture.heartbeat(2), [3, 4, 5]);
    let described = fixture
        .group
        .describe(&*fixture.topics, &mut Effects::default());
    assert_eq!(described.group_epoch, fixture.workers[0].epoch);
    assert_eq!(
        described.members[1].assignment.topic_partitions[0].partitions,
        [2, 3]
    );

    assert_eq!(fixture.heartbeat(1), [2, 3]);
    assert_eq!(fixture.heartbeat(0), [0, 1]);
}

#[test]
fn a_member_that_reconnects_at_once_causes_no_rebalance() {
    let mut fixture = Fixture::new();
    let epoch = fixture.group.epoch;
    fixture.close_connection(1);
    assert_eq!(fixture.heartbeat(1), [2, 3]);
    assert_eq!(fixture.heartbeat(0), [0, 1]);
    assert_eq!(fixture.group.epoch, epoch);
}

#[test]
fn a_new_coordinator_replaces_the_assignments_that_depended_on_connections() {
    let mut fixture = Fixture::new();
    fixture.close_connection(1);
    assert_eq!(fixture.heartbeat(0), [0, 1, 2]);

    let Record { key, value } = fixture.group.store();
    fixture.group = Group::load(&key, &value.unwrap(), NOW).unwrap().1;
    assert_eq!(fixture.heartbeat(0), [0, 1]);
}
