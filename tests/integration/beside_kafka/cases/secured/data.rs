//! Tests permissions to write, read and delete records.

use ottla_base::ids::TopicId;
use ottla_protocol::messages::fetch::ReplicaState;
use ottla_protocol::messages::*;
use ottla_security::ADMIN;

use super::rights::*;
use crate::beside_kafka::cases::fetch::{self, Want};
use crate::beside_kafka::cases::kit::{NO_TOPIC, TIMEOUT_MS, batch, produce};
use crate::beside_kafka::cases::metadata::only_asked;
use crate::beside_kafka::cases::offsets::{deleted, ended, listed};
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;
use crate::support::transactional::describe_producers;

pub fn cases(run: &mut Run, site: &Site) {
    fetched(run, site);
    offsets(run, site);
    produced(run, site);
}

fn fetched(run: &mut Run, site: &Site) {
    let known = run.ask(&only_asked(&[THEIRS, OURS], 13)).topics;
    let id = |name: &str| -> TopicId {
        known
            .iter()
            .find(|it| it.name.as_deref() == Some(name))
            .map_or(NO_TOPIC, |it| it.topic_id)
    };
    let request = |names: &[&str], version: i16| {
        fetch::request(
            &names
                .iter()
                .map(|name| Want::new((*name, id(name)), 0, 0))
                .collect::<Vec<_>>(),
            version,
        )
    };
    tried(run, site, &[(Read, Topic)], |version| {
        request(names(version, 13), version)
    });
    run.case("Fetch that claims to be a broker's");
    run.step_in("with Read", [4, 14, 18], |version| {
        match request(names(version, 13), version) {
            plain if version < 15 => FetchRequest {
                replica_id: 2,
                ..plain
            },
            plain => FetchRequest {
                replica_state: ReplicaState {
                    replica_id: 2,
                    replica_epoch: 1,
                },
                ..plain
            },
        }
    });
    run.case("Fetch that would wait");
    run.step_in("nothing but theirs", [4, 18], |version| FetchRequest {
        max_wait_ms: 600_000,
        ..request(&[THEIRS], version)
    });
    run.case("a fetch session");
    for version in [7, 18] {
        with(run, site, &[(Read, Topic)]);
        let opening = FetchRequest {
            session_epoch: 0,
            ..request(&[OURS, THEIRS], version)
        };
        let session_id = run
            .step_once("opened", version, &opening)
            .expect("an answer")
            .session_id;
        let next = |session_epoch| FetchRequest {
            session_id,
            session_epoch,
            ..request(&[], version)
        };
        run.step_once("goes on", version, &next(1));
        with(run, site, &[(Describe, Topic)]);
        run.step_once("when Read is taken away", version, &next(2));
    }
}

fn offsets(run: &mut Run, site: &Site) {
    tried(run, site, &[(Describe, Topic)], |_| ListOffsetsRequest {
        replica_id: -1,
        topics: NAMES
            .iter()
            .flat_map(|name| listed(name, &[(0, -1, -1)]).topics)
            .collect(),
        ..Default::default()
    });
    let epoch = run.epoch();
    tried(run, site, &[(Describe, Topic)], |_| {
        OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: NAMES
                .iter()
                .flat_map(|name| ended(name, &[(0, -1, epoch)]).topics)
                .collect(),
        }
    });
    tried(run, site, &[(Read, Topic)], |_| DescribeProducersRequest {
        topics: NAMES
            .iter()
            .flat_map(|name| describe_producers(name, &[0]).topics)
            .collect(),
    });
    tried(run, site, &[(Delete, Topic)], |_| DeleteRecordsRequest {
        topics: NAMES
            .iter()
            .flat_map(|name| deleted(name, &[(0, 1)]).topics)
            .collect(),
        timeout_ms: TIMEOUT_MS,
    });
}

fn produced(run: &mut Run, site: &Site) {
    let to = |acks: i16, names: &[&str]| {
        produce(
            acks,
            &names
                .iter()
                .map(|name| (*name, 0, Some(batch(1000, &["c"]))))
                .collect::<Vec<_>>(),
        )
    };
    tried(run, site, &[(Write, Topic)], |version| {
        to(-1, names(version, 13))
    });
    run.step_in("theirs, and no batch", [3, 13], |_| {
        produce(-1, &[(THEIRS, 0, Some(batch(1000, &["c"]).slice(..20)))])
    });
    for version in [3, 13] {
        run.one_way("ours, without acks", version, &to(0, &[OURS]));
        run.one_way("theirs, without acks", version, &to(0, &[THEIRS]));
    }
    tried(run, site, &[(Write, Topic)], |_| InitProducerIdRequest {
        transactional_id: None,
        ..Default::default()
    });
    let idempotent = InitProducerIdRequest {
        transactional_id: None,
        ..Default::default()
    };
    with(run, site, &[(IdempotentWrite, Cluster)]);
    run.step_once("IdempotentWrite", 5, &idempotent);
    run.enter(site.user(ADMIN));
    run.case("what was refused");
    run.step_in("is neither written nor deleted", [11], |_| {
        listed(THEIRS, &[(0, -1, -1)])
    });
    run.step_in("leaves the first offset", [11], |_| {
        listed(THEIRS, &[(0, -1, -2)])
    });
}
