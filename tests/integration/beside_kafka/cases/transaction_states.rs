//! Tests the coordinator's state transitions for each combination of request, sender and
//! transactional id history.

use ottla_protocol::error_code::ErrorCode;

use super::kit::create;
use super::transaction_kit::{OTHER_ID, add, await_coordinators, await_markers, end, init};
use crate::beside_kafka::run::Run;
use crate::support::transactional::{ABORT, ADD, COMMIT, Identity, Protocol, V1, V2};

const TOPIC: &str = "states";

#[derive(Clone, Copy, PartialEq)]
enum Event {
    /// The producer asks for its next epoch (KIP-360).
    Bump,
    Begin,
    End(Protocol, bool),
    /// A new producer triggers an abort of the transaction and has not retried yet.
    Fence,
    TimeOut,
}

const HISTORIES: &[(&str, &[Event])] = &[
    ("just started", &[]),
    ("after a new epoch", &[Event::Bump]),
    ("ongoing", &[Event::Begin]),
    ("committed in V1", &[Event::Begin, Event::End(V1, COMMIT)]),
    ("aborted in V1", &[Event::Begin, Event::End(V1, ABORT)]),
    ("committed in V2", &[Event::Begin, Event::End(V2, COMMIT)]),
    ("aborted in V2", &[Event::Begin, Event::End(V2, ABORT)]),
    (
        "the next one of V2 ongoing",
        &[Event::Begin, Event::End(V2, COMMIT), Event::Begin],
    ),
    ("aborted by a successor", &[Event::Begin, Event::Fence]),
    ("timed out", &[Event::Begin, Event::TimeOut]),
];

/// By how much a sender's producer id and epoch differ from the coordinator's.
const SENDERS: &[(&str, i64, i16)] = &[
    ("the present epoch", 0, 0),
    ("the epoch before", 0, -1),
    ("an epoch to come", 0, 1),
    ("another producer id", OTHER_ID, 0),
];

type Ask = fn(&mut Run, &str, &Identity);

const REQUESTS: &[(&str, Ask)] = &[
    ("asks for an epoch", |run, step, sender| {
        run.step_in(step, [5], |_| sender.init())
    }),
    ("adds", |run, step, sender| {
        run.step_in(step, [ADD], |_| sender.add(ADD, &[(TOPIC, &[0])]))
    }),
    ("verifies", |run, step, sender| {
        run.step_in(step, [5], |_| sender.verify(&[(TOPIC, &[0])]))
    }),
    ("commits in V1", |run, step, sender| {
        run.step_in(step, [V1.end], |_| sender.end(COMMIT))
    }),
    ("aborts in V1", |run, step, sender| {
        run.step_in(step, [V1.end], |_| sender.end(ABORT))
    }),
    ("commits in V2", |run, step, sender| {
        run.step_in(step, [V2.end], |_| sender.end(COMMIT))
    }),
    ("aborts in V2", |run, step, sender| {
        run.step_in(step, [V2.end], |_| sender.end(ABORT))
    }),
];

pub fn cases(run: &mut Run) {
    create(run, TOPIC, 1, &[]);
    await_coordinators(run);
    for (history, events) in HISTORIES {
        run.case(history);
        // Each request has its own transactional id. Set them all up first, because Kafka checks
        // for timeouts only every ten seconds.
        let mut steps = Vec::new();
        for (sender, id, epoch) in SENDERS {
            for (request, ask) in REQUESTS {
                let producer = go_through(run, &format!("{history} {}", steps.len()), events);
                steps.push((format!("{sender} {request}"), producer, (*id, *epoch), ask));
            }
        }
        for (at, (step, mut producer, (id, epoch), ask)) in steps.into_iter().enumerate() {
            if matches!(events.last(), Some(Event::Fence | Event::TimeOut)) {
                producer = await_markers(run, &producer);
            }
            run.know_producer(producer.id);
            if at == 0 {
                run.step("is described", |_| producer.describe());
            }
            ask(run, &step, &producer.off_by(id, epoch));
        }
    }
}

/// Returns the second producer of a new transactional id after these events.
fn go_through(run: &mut Run, name: &str, events: &[Event]) -> Identity {
    let mut new = Identity::new(name);
    if events.contains(&Event::TimeOut) {
        new.timeout_ms = 1;
    }
    init(run, &new);
    let mut producer = init(run, &new);
    for event in events {
        match *event {
            Event::Bump => producer = init(run, &producer),
            Event::Begin => add(run, &producer, TOPIC),
            Event::End(protocol, commits) => producer = end(run, &producer, protocol, commits),
            Event::Fence => assert_eq!(
                run.ask(&new.init()).error_code,
                ErrorCode::CONCURRENT_TRANSACTIONS
            ),
            Event::TimeOut => {}
        }
    }
    producer
}
