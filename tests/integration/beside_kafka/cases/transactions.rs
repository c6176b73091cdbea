//! The APIs of transaction coordinators, in every version.

use ottla_protocol::messages::*;

use super::kit::{create, versions};
use super::transaction_kit::{OTHER_ID, add, await_coordinators, await_markers, end, init, start};
use crate::beside_kafka::run::Run;
use crate::support::transactional::{ABORT, ADD, COMMIT, Identity, Partitions, V1};

const TOPIC: &str = "enlisted";

pub fn cases(run: &mut Run) {
    create(run, TOPIC, 3, &[]);
    await_coordinators(run);
    init_producer_id(run);
    add_partitions(run);
    as_brokers(run);
    end_transaction(run);
    strangers(run);
    describe(run);
    list(run);
}

fn init_producer_id(run: &mut Run) {
    run.case("InitProducerId");
    for version in versions::<InitProducerIdRequest>() {
        let new = Identity::new(&format!("init-v{version}"));
        let first = init(run, &new);
        add(run, &first, TOPIC);
        run.step_once("while a transaction is ongoing", version, &new.init());
        await_markers(run, &first);
        run.step_once("when that is aborted", version, &new.init());
        for timeout_ms in [-1, 900_001] {
            run.step_once(
                &format!("a timeout of {timeout_ms}"),
                version,
                &Identity {
                    timeout_ms,
                    ..new.clone()
                }
                .init(),
            );
        }
    }
    run.case("InitProducerId of a running producer");
    for version in 3..=5 {
        let producer = start(run, &format!("running-v{version}"));
        run.step_once("asks for an epoch", version, &producer.init());
        run.step_once("asks again", version, &producer.init());
        run.step_once("two epochs behind", version, &producer.off_by(0, -1).init());
        run.step_once(
            "without an epoch",
            version,
            &Identity {
                epoch: -1,
                ..producer.clone()
            }
            .init(),
        );
        let producer = producer.off_by(0, 1);
        add(run, &producer, TOPIC);
        run.step_once("in its own transaction", version, &producer.init());
        await_markers(run, &producer);
        run.step_once("when that is aborted", version, &producer.init());
        let forgotten = Identity {
            name: format!("forgotten-v{version}").into(),
            ..producer
        };
        run.step_once(
            "of a transactional id that is not known",
            version,
            &forgotten.init(),
        );
    }
}

fn add_partitions(run: &mut Run) {
    run.case("AddPartitionsToTxn");
    let steps: &[(&str, Partitions<'_>)] = &[
        ("one", &[(TOPIC, &[0])]),
        ("the same again", &[(TOPIC, &[0])]),
        ("one twice", &[(TOPIC, &[1, 1])]),
        ("no topic", &[]),
        ("no partition", &[(TOPIC, &[])]),
        (
            "one beside a partition that is not there",
            &[(TOPIC, &[2, 9])],
        ),
        (
            "one beside a topic that is not there",
            &[(TOPIC, &[2]), ("none", &[0])],
        ),
        ("a negative partition", &[(TOPIC, &[-1])]),
        ("an empty name", &[("", &[0])]),
    ];
    for version in versions::<AddPartitionsToTxnRequest>() {
        let producer = start(run, &format!("add-v{version}"));
        for (step, partitions) in steps {
            run.step_once(step, version, &producer.add(version, partitions));
        }
        run.step_once(
            &format!("what version {version} has added"),
            0,
            &producer.describe(),
        );
        run.step_once(
            "the coordinators' topic",
            version,
            &producer.add(version, &[("__transaction_state", &[0])]),
        );
    }
}

/// The versions that Kafka's brokers send each other.
fn as_brokers(run: &mut Run) {
    run.case("AddPartitionsToTxn between brokers");
    let (one, other) = (start(run, "batched-a"), start(run, "batched-b"));
    add(run, &one, TOPIC);
    run.step_from(
        "verifies one that was added and one that was not",
        ADD + 1,
        |_| one.verify(&[(TOPIC, &[0, 1])]),
    );
    run.step_from("two transactions", ADD + 1, |version| {
        let mut request = one.verify(&[(TOPIC, &[0])]);
        request
            .transactions
            .extend(other.add(version, &[(TOPIC, &[1])]).transactions);
        request
    });
}

fn end_transaction(run: &mut Run) {
    for (outcome, commits) in [("commit", COMMIT), ("abort", ABORT)] {
        run.case(&format!("EndTxn, {outcome}"));
        for version in versions::<EndTxnRequest>() {
            let producer = start(run, &format!("{outcome}-v{version}"));
            add(run, &producer, TOPIC);
            run.step_once("ends", version, &producer.end(commits));
            await_markers(run, &producer);
            run.step_once("again", version, &producer.end(commits));
            run.step_once("the opposite", version, &producer.end(!commits));
        }
    }
}

/// Older versions return a different error code for a fenced producer.
fn strangers(run: &mut Run) {
    let producer = start(run, "known");
    add(run, &producer, TOPIC);
    for (case, stranger) in [
        ("a fenced producer", producer.off_by(0, -1)),
        ("a negative epoch", producer.off_by(0, -2)),
        ("another producer id", producer.off_by(OTHER_ID, 0)),
        ("no producer id", Identity::new("known")),
        (
            "an unknown transactional id",
            Identity {
                name: "unknown".into(),
                ..producer.clone()
            },
        ),
        (
            "an empty transactional id",
            Identity {
                name: "".into(),
                ..producer.clone()
            },
        ),
    ] {
        run.case(case);
        run.step("adds a partition", |version| {
            stranger.add(version, &[(TOPIC, &[1])])
        });
        run.step("adds a group", |_| stranger.add_offsets("g"));
        run.step("commits", |_| stranger.end(COMMIT));
        run.step("has changed nothing", |_| producer.describe());
    }
}

fn describe(run: &mut Run) {
    run.case("DescribeTransactions");
    start(run, "described");
    for (step, ids) in [
        ("none", &[][..]),
        ("a known and an unknown one", &["described", "unknown"]),
        ("an empty id", &[""]),
        ("one twice", &["described", "described"]),
    ] {
        run.step(step, |_| DescribeTransactionsRequest {
            transactional_ids: ids.iter().map(|id| (*id).into()).collect(),
        });
    }
}

fn list(run: &mut Run) {
    run.case("ListTransactions");
    let producers =
        ["listed-empty", "listed-ongoing", "listed-committed"].map(|name| start(run, name));
    add(run, &producers[1], TOPIC);
    add(run, &producers[2], TOPIC);
    end(run, &producers[2], V1, COMMIT);
    // One at a time first, so that the producers' numbers do not depend on the order of a list.
    for producer in &producers {
        let request = ListTransactionsRequest {
            producer_id_filters: vec![producer.id],
            ..Default::default()
        };
        run.step(&format!("the producer of {}", producer.name), |_| {
            request.clone()
        });
    }
    let ours = || ListTransactionsRequest {
        producer_id_filters: producers.iter().map(|it| it.id).collect(),
        ..Default::default()
    };
    for states in [
        &[][..],
        &["Ongoing"],
        &["Empty", "Sleeping"],
        &["ongoing"],
        &["Dead", "PrepareEpochFence"],
        &["x", "x"],
    ] {
        let state_filters: Vec<_> = states.iter().map(|state| (*state).into()).collect();
        run.step(&format!("in the states {states:?}"), |_| {
            ListTransactionsRequest {
                state_filters: state_filters.clone(),
                ..ours()
            }
        });
    }
    for duration_filter in [-2, 3_600_000, i64::MAX] {
        run.step_from(&format!("older than {duration_filter} ms"), 1, |_| {
            ListTransactionsRequest {
                duration_filter,
                ..ours()
            }
        });
    }
    for pattern in ["", "listed-o.*", "listed", "("] {
        let request = ListTransactionsRequest {
            transactional_id_pattern: Some(pattern.into()),
            ..ours()
        };
        run.step_once(&format!("the pattern {pattern:?}"), 2, &request);
    }
}
