//! Tests permissions on transactional ids and on the resources added to a transaction.

use ottla_protocol::messages::*;
use ottla_protocol::value::Text;
use ottla_security::ADMIN;

use super::rights::*;
use crate::beside_kafka::cases::coordinators::{await_coordinator, find};
use crate::beside_kafka::cases::kit::{create, versions};
use crate::beside_kafka::cases::transaction_kit::{add, init};
use crate::beside_kafka::run::Run;
use crate::beside_kafka::site::Site;
use crate::support::transactional::{ABORT, ADD, COMMIT, Identity};

const TRANSACT: Right = (Write, TransactionalId);

pub fn cases(run: &mut Run, site: &Site) {
    (0..=1).for_each(|kind| await_coordinator(run, kind));
    let [_, ours] = [THEIRS, OURS].map(|name| {
        let producer = init(run, &Identity::new(name));
        [OURS, THEIRS]
            .iter()
            .for_each(|topic| add(run, &producer, topic));
        producer
    });
    told(run, site);
    added(run, site, &ours);
    offsets(run, site, &ours);
    ended(run, site);
}

fn told(run: &mut Run, site: &Site) {
    stages(
        run,
        site,
        &[(Describe, TransactionalId), (Describe, Topic)],
        |run, rights| {
            run.case("FindCoordinator of a transaction");
            run.step_from(rights, 1, |version| find(1, &[OURS, THEIRS], version));
            run.case("ListTransactions");
            run.step(rights, |_| ListTransactionsRequest::default());
            run.case("DescribeTransactions");
            run.step(rights, |_| DescribeTransactionsRequest {
                transactional_ids: NAMES.map(Text::from).to_vec(),
            });
        },
    );
    run.case("InitProducerId of a transaction");
    stages(run, site, &[TRANSACT], |run, rights| {
        run.step(rights, |version| {
            Identity::new(&format!("ours-new-v{version}")).init()
        });
    });
}

fn added(run: &mut Run, site: &Site, producer: &Identity) {
    stages(run, site, &[TRANSACT, (Write, Topic)], |run, rights| {
        run.case("AddPartitionsToTxn");
        run.step(rights, |version| producer.add(version, &[(OURS, &[0])]));
        run.case("AddPartitionsToTxn of several topics");
        run.step_in(rights, [0, ADD], |version| {
            producer.add(version, &NAMES.map(|name| (name, &[0][..])))
        });
        run.case("Produce in a transaction");
        run.step(rights, |version| {
            producer.produce(OURS, i32::from(version) - 3, "t")
        });
    });
    run.step_in("without the transactional id", [3, 13], |_| {
        ProduceRequest {
            transactional_id: None,
            ..producer.produce(OURS, 11, "t")
        }
    });
    run.case("AddPartitionsToTxn");
    with(run, site, &[(ClusterAction, Cluster)]);
    run.step("ClusterAction", |version| {
        producer.add(version, &[(OURS, &[0])])
    });
}

fn offsets(run: &mut Run, site: &Site, producer: &Identity) {
    tried(run, site, &[TRANSACT, (Read, Group)], |_| {
        producer.add_offsets("ours-pending")
    });
    tried(
        run,
        site,
        &[TRANSACT, (Read, Group), (Read, Topic)],
        |version| {
            let one = |topic: &str| producer.commit_offset("ours-pending", topic, 1);
            let topics = names(version, 6)
                .iter()
                .flat_map(|topic| one(topic).topics)
                .collect();
            TxnOffsetCommitRequest {
                topics,
                ..one(OURS)
            }
        },
    );
}

fn ended(run: &mut Run, site: &Site) {
    run.enter(site.user(ADMIN));
    create(run, "ours-ended", 1, &[]);
    run.learn_epoch("ours-ended");
    let idle = init(run, &Identity::new("ours-idle"));
    let begin = |version| {
        let producer = init(run, &Identity::new(&format!("ours-ends-v{version}")));
        add(run, &producer, "ours-ended");
        producer
    };
    let producers: Vec<Identity> = versions::<EndTxnRequest>().map(begin).collect();
    tried(run, site, &[TRANSACT], |version| {
        producers[usize::try_from(version).unwrap()].end(COMMIT)
    });
    let epoch = run.epoch();
    tried(run, site, &[(Alter, Cluster)], |_| {
        idle.marker("ours-ended", ABORT, epoch)
    });
}
