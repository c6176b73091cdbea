//! ShareFetch and ShareAcknowledge: sessions, acquiring records, and acknowledgements.

use ottla_base::ids::TopicId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use ottla_protocol::messages::share_fetch::ForgottenTopic;
use ottla_protocol::messages::*;

use super::alter::{SET, change};
use super::kit::{TIMEOUT_MS, append, batch, create, versions};
use super::share_groups::{await_assignment, await_share_coordinators};
use super::transaction_kit;
use crate::beside_kafka::run::Run;
use crate::support::share::{
    ACCEPT, Acknowledgement, GAP, GROUP, REJECT, RELEASE, RENEW, acknowledge, acquired,
    alter_offsets, describe_offsets, fetch, join,
};
use crate::support::transactional::{ABORT, COMMIT, V1};

/// The first partition has the batches 0-2, 3-5 and 6-9. The second is empty.
const TOPIC: &str = "queue";
/// An id that no other group of cases uses, so that the recording does not depend on them.
const UNKNOWN_ID: TopicId = TopicId([0x6b; 16]);
/// The wait of a fetch that should find no records.
const SHORT_WAIT_MS: i32 = 300;
const NEWEST: i16 = 2;
/// The acquire mode in which `max_records` is exact.
const RECORD_LIMIT: i8 = 1;

pub fn cases(run: &mut Run) {
    let topic = create(run, TOPIC, 2, &[]);
    for values in [
        &["a", "b", "c"][..],
        &["d", "e", "f"],
        &["g", "h", "i", "j"],
    ] {
        append(run, TOPIC, 0, batch(1000, values));
    }
    await_share_coordinators(run, TOPIC);
    invalid_requests(run, topic);
    for version in versions::<ShareFetchRequest>() {
        sessions(run, topic, version);
        acknowledgements(run, topic, version);
        invalid_acknowledgements(run, topic, version);
        limits(run, topic, version);
    }
    record_limit(run, topic);
    renewal(run, topic);
    poison(run);
    disconnect(run, topic);
    offset_reset(run, topic);
    window(run);
    deleted_records(run);
    transactions(run);
}

/// A member's share session on the first partition of a topic.
struct Session {
    group: String,
    member: &'static str,
    topic: TopicId,
    version: i16,
    epoch: i32,
}

impl Session {
    fn new(group: &str, topic: TopicId, version: i16) -> Self {
        Self {
            group: format!("{group}-v{version}"),
            member: "m",
            topic,
            version,
            epoch: 0,
        }
    }

    fn configure(self, run: &mut Run, name: &str, value: &str) -> Self {
        let response = run.ask(&change(GROUP, &self.group, &[(name, SET, Some(value))]));
        assert_eq!(response.responses[0].error_code, ErrorCode::NONE);
        self
    }

    /// Creates the group with start offset 0.
    fn start(self, run: &mut Run, topic: &str) -> Self {
        let response = run.ask(&alter_offsets(&self.group, &[(topic, &[(0, 0)])]));
        assert_eq!(response.error_code, ErrorCode::NONE, "{response:?}");
        self
    }

    fn other_member(&self) -> Self {
        Self {
            group: self.group.clone(),
            member: "other",
            epoch: 0,
            ..*self
        }
    }

    /// Returns the epoch for the next request, and advances it.
    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }

    fn fetch(&mut self, acknowledgements: &[Acknowledgement<'_>]) -> ShareFetchRequest {
        let epoch = self.next_epoch();
        let partitions = [(self.topic, 0, acknowledgements)];
        fetch(&self.group, self.member, epoch, &partitions)
    }

    fn fetch_briefly(&mut self, acknowledgements: &[Acknowledgement<'_>]) -> ShareFetchRequest {
        ShareFetchRequest {
            max_wait_ms: SHORT_WAIT_MS,
            ..self.fetch(acknowledgements)
        }
    }

    fn acknowledge(&mut self, acknowledgements: &[Acknowledgement<'_>]) -> ShareAcknowledgeRequest {
        let epoch = self.next_epoch();
        let partitions = [(self.topic, 0, acknowledgements)];
        acknowledge(&self.group, self.member, epoch, &partitions)
    }

    /// Fetches until records are acquired, and records only that response. Kafka responds without
    /// records when it has just moved the start offset.
    fn await_records(&mut self, run: &mut Run, step: &str) {
        let response = (0..100)
            .map(|_| run.ask_in(self.version, &self.fetch_briefly(&[])))
            .find(|response| !acquired(response).is_empty())
            .unwrap_or_else(|| panic!("{step}: no records were acquired"));
        run.record(step, self.version, &response);
    }
}

fn invalid_requests(run: &mut Run, topic: TopicId) {
    const NAME: &str = "no-session";
    run.case("invalid requests");
    let partitions = [(topic, 0, &[][..])];
    for (what, epoch) in [
        ("no session", 1),
        ("closing no session", -1),
        ("an epoch below -1", -2),
    ] {
        run.step(what, |_| fetch(NAME, "m", epoch, &partitions));
        run.step(what, |_| acknowledge(NAME, "m", epoch, &partitions));
    }
    run.step("opening a session by acknowledging", |_| {
        acknowledge(NAME, "m", 0, &partitions)
    });
    run.step("opening a session with acknowledgements", |_| {
        fetch(NAME, "m", 0, &[(topic, 0, &[(0, 0, &[ACCEPT])])])
    });

    let long = "m".repeat(37);
    for (what, group, member) in [
        ("a null group id", None, Some("m")),
        ("a null member id", Some(NAME), None),
        ("an empty member id", Some(NAME), Some("")),
        ("a long member id", Some(NAME), Some(&*long)),
    ] {
        run.step(what, |_| ShareFetchRequest {
            group_id: group.map(Into::into),
            member_id: member.map(Into::into),
            ..fetch(NAME, "m", 0, &partitions)
        });
        run.step(what, |_| ShareAcknowledgeRequest {
            group_id: group.map(Into::into),
            member_id: member.map(Into::into),
            ..acknowledge(NAME, "m", 1, &partitions)
        });
    }
    run.step("a group that never subscribed", |_| {
        fetch("unsubscribed", "m", 0, &partitions)
    });

    run.case("missing partitions");
    for version in versions::<ShareFetchRequest>() {
        let group = &Session::new("missing", topic, version)
            .start(run, TOPIC)
            .group;
        for (what, id, index) in [("topic", UNKNOWN_ID, 0), ("partition", topic, 9)] {
            let request = fetch(group, what, 0, &[(id, index, &[])]);
            run.step_once(&format!("a missing {what}"), version, &request);
            let request = fetch(group, what, 1, &[]);
            run.step_once(
                &format!("the {what} stays in the session"),
                version,
                &request,
            );
            let request = acknowledge(group, what, 2, &[(id, index, &[(0, 0, &[ACCEPT])])]);
            run.step_once(&format!("a missing {what}"), version, &request);
        }
    }
}

fn sessions(run: &mut Run, topic: TopicId, version: i16) {
    run.case("a session");
    let mut session = Session::new("session", topic, version).start(run, TOPIC);
    let group = &session.group.clone();
    let empty = ShareFetchRequest {
        max_wait_ms: SHORT_WAIT_MS,
        ..fetch(group, "idle", 0, &[])
    };
    run.step_once("without partitions", version, &empty);

    let request = ShareFetchRequest {
        max_records: 3,
        ..session.fetch(&[])
    };
    run.step_once("is opened", version, &request);
    run.step_once("a wrong epoch", version, &fetch(group, "m", 5, &[]));
    run.step_once("a wrong epoch", version, &acknowledge(group, "m", 5, &[]));
    let request = fetch(group, "m", session.next_epoch(), &[]);
    run.step_once("remembers its partitions", version, &request);
    run.step_once("an epoch twice", version, &request);
    run.step_once("nothing is left", version, &session.fetch_briefly(&[]));
    let request = acknowledge(group, "m", session.next_epoch(), &[]);
    run.step_once("no topics", version, &request);
    run.step_once("no batches", version, &session.acknowledge(&[]));

    session.epoch = 0;
    run.step_once(
        "is opened again, without records",
        version,
        &session.fetch_briefly(&[]),
    );
    let request = session.acknowledge(&[(0, 2, &[ACCEPT])]);
    run.step_once("the locks were kept", version, &request);

    let request = ShareFetchRequest {
        max_wait_ms: SHORT_WAIT_MS,
        forgotten_topics_data: vec![ForgottenTopic {
            topic_id: topic,
            partitions: vec![0],
        }],
        ..fetch(group, "m", session.next_epoch(), &[])
    };
    run.step_once("forgets the partition", version, &request);
    let request = session.acknowledge(&[(3, 3, &[RELEASE])]);
    run.step_once("a forgotten partition", version, &request);
    let request = ShareFetchRequest {
        max_wait_ms: SHORT_WAIT_MS,
        ..fetch(group, "m", session.next_epoch(), &[])
    };
    run.step_once("a forgotten partition", version, &request);
    run.step_once("adds the partition again", version, &session.fetch(&[]));

    session.epoch = -1;
    let request = session.fetch(&[(3, 5, &[ACCEPT])]);
    run.step_once("is closed by a fetch", version, &request);
    run.step_once("after closing", version, &fetch(group, "m", 1, &[]));
    let mut other = session.other_member();
    run.step_once("closing released the rest", version, &other.fetch(&[]));
    other.epoch = -1;
    let request = other.acknowledge(&[(6, 9, &[ACCEPT])]);
    run.step_once("is closed by an acknowledgement", version, &request);
}

fn acknowledgements(run: &mut Run, topic: TopicId, version: i16) {
    run.case("acknowledgements");
    let mut session = Session::new("acknowledged", topic, version).start(run, TOPIC);
    run.step_once("all are acquired", version, &session.fetch(&[]));
    let steps: &[(&str, &[Acknowledgement<'_>])] = &[
        ("accept", &[(0, 0, &[ACCEPT])]),
        ("below the start offset", &[(0, 0, &[ACCEPT])]),
        ("a type for each", &[(1, 3, &[RELEASE, REJECT, ACCEPT])]),
        ("a released record", &[(1, 1, &[ACCEPT])]),
        ("a rejected record", &[(2, 2, &[ACCEPT])]),
        ("an accepted record", &[(3, 3, &[RELEASE])]),
        ("one of two fails", &[(3, 3, &[ACCEPT]), (4, 4, &[ACCEPT])]),
        ("two ranges", &[(4, 4, &[ACCEPT]), (6, 6, &[GAP])]),
    ];
    for (what, acknowledgements) in steps {
        run.step_once(what, version, &session.acknowledge(acknowledgements));
    }

    let mut other = session.other_member();
    run.step_once("the released record", version, &other.fetch(&[]));
    let request = other.acknowledge(&[(5, 5, &[ACCEPT])]);
    run.step_once("another member's record", version, &request);

    let request = session.fetch_briefly(&[(5, 5, &[ACCEPT])]);
    run.step_once("accept in a fetch", version, &request);
    let request = session.fetch_briefly(&[(5, 5, &[ACCEPT])]);
    run.step_once("an error in a fetch", version, &request);
    let request = session.fetch(&[(8, 8, &[RELEASE])]);
    run.step_once("release in a fetch", version, &request);

    // Kafka's stored start offset and lag trail the acknowledgements.
    let request = describe_offsets(&session.group, Some(&[(TOPIC, &[0])]));
    let response = run.await_answer(&request, |response| {
        response.groups[0].topics[0].partitions[0].lag == 4
    });
    let step = format!("the lag after fetches of version {version}");
    run.record(&step, 1, &response);
}

fn invalid_acknowledgements(run: &mut Run, topic: TopicId, version: i16) {
    run.case("invalid acknowledgements");
    let mut session = Session::new("invalid", topic, version).start(run, TOPIC);
    let request = ShareFetchRequest {
        max_records: 6,
        ..session.fetch(&[])
    };
    run.step_once("six are acquired", version, &request);
    let steps: &[(&str, &[Acknowledgement<'_>])] = &[
        ("past the acquired records", &[(7, 7, &[ACCEPT])]),
        ("partly past the acquired records", &[(5, 7, &[ACCEPT])]),
        ("past the end", &[(50, i64::MAX, &[ACCEPT])]),
        ("negative offsets", &[(-3, -2, &[ACCEPT])]),
        ("a reversed range", &[(2, 1, &[ACCEPT])]),
        ("descending", &[(3, 3, &[ACCEPT]), (1, 1, &[ACCEPT])]),
        ("overlapping", &[(0, 2, &[ACCEPT]), (1, 3, &[ACCEPT])]),
        ("one shared offset", &[(0, 1, &[ACCEPT]), (1, 3, &[ACCEPT])]),
        ("no type", &[(0, 0, &[])]),
        ("too few types", &[(0, 2, &[ACCEPT, ACCEPT])]),
        ("too many types", &[(0, 0, &[ACCEPT, ACCEPT])]),
        ("an unknown type", &[(0, 0, &[9])]),
        ("a negative type", &[(0, 0, &[-1])]),
        ("a renewal without the flag", &[(0, 0, &[RENEW])]),
        ("none had an effect", &[(0, 5, &[RELEASE])]),
    ];
    for (what, acknowledgements) in steps {
        run.step_once(what, version, &session.acknowledge(acknowledgements));
    }
    let request = ShareFetchRequest {
        max_records: 6,
        ..session.fetch(&[(0, 0, &[9])])
    };
    run.step_once("an unknown type", version, &request);
}

fn limits(run: &mut Run, topic: TopicId, version: i16) {
    type Limit = fn(&mut ShareFetchRequest);
    run.case("limits");
    let limits: [(&str, Limit); 7] = [
        ("records, rounded up", |it| it.max_records = 4),
        ("no records", |it| {
            (it.max_records, it.max_wait_ms) = (0, SHORT_WAIT_MS);
        }),
        ("one byte", |it| it.max_bytes = 1),
        ("no bytes", |it| {
            (it.max_bytes, it.max_wait_ms) = (0, SHORT_WAIT_MS);
        }),
        ("more bytes than there are", |it| {
            (it.min_bytes, it.max_wait_ms) = (100_000, 1000);
        }),
        ("a batch size of 1", |it| it.batch_size = 1),
        ("a batch size of 4", |it| it.batch_size = 4),
    ];
    for (number, (what, limit)) in limits.into_iter().enumerate() {
        let mut request = Session::new(&format!("limit-{number}"), topic, version)
            .start(run, TOPIC)
            .fetch(&[]);
        limit(&mut request);
        run.step_once(what, version, &request);
    }
}

fn record_limit(run: &mut Run, topic: TopicId) {
    run.case("the record limit mode");
    let mut session = Session::new("exact", topic, NEWEST).start(run, TOPIC);
    for (what, max_records) in [("one", 1), ("across batches", 3), ("the rest", 500)] {
        let request = ShareFetchRequest {
            share_acquire_mode: RECORD_LIMIT,
            max_records,
            ..session.fetch(&[])
        };
        run.step_once(what, NEWEST, &request);
    }
    let request = ShareFetchRequest {
        share_acquire_mode: 9,
        ..session.other_member().fetch_briefly(&[])
    };
    run.step_once("an unknown mode", NEWEST, &request);
}

fn renewal(run: &mut Run, topic: TopicId) {
    run.case("renewal");
    let flagged = |request| ShareAcknowledgeRequest {
        is_renew_ack: true,
        ..request
    };
    let mut session = Session::new("renewing", topic, NEWEST)
        .configure(run, "share.record.lock.duration.ms", "50000")
        .start(run, TOPIC);
    run.step_once("the group's lock duration", NEWEST, &session.fetch(&[]));
    let steps: &[(&str, Acknowledgement<'_>)] = &[
        ("renew", (0, 9, &[RENEW])),
        ("with other types", (0, 2, &[RENEW, ACCEPT, RELEASE])),
        ("the flag without a renewal", (3, 3, &[ACCEPT])),
        ("a released record", (2, 2, &[RENEW])),
    ];
    for (what, acknowledgement) in steps {
        let request = flagged(session.acknowledge(&[*acknowledgement]));
        run.step_once(what, NEWEST, &request);
    }

    let mut request = session.fetch(&[(4, 4, &[RENEW])]);
    request.is_renew_ack = true;
    run.step_once("in a fetch with limits", NEWEST, &request);
    // The rejected request has not advanced the epoch.
    let request = ShareFetchRequest {
        max_wait_ms: 0,
        min_bytes: 0,
        max_bytes: 0,
        max_records: 0,
        batch_size: 0,
        ..request
    };
    run.step_once("in a fetch without limits", NEWEST, &request);

    let mut session = Session::new("not-renewing", topic, NEWEST)
        .configure(run, "share.renew.acknowledge.enable", "false")
        .start(run, TOPIC);
    run.ask(&session.fetch(&[]));
    let request = flagged(session.acknowledge(&[(0, 0, &[RENEW])]));
    run.step_once("disabled", NEWEST, &request);
}

/// Releases every acquired record, up to the delivery limit.
fn poison(run: &mut Run) {
    const NAME: &str = "queue-poison";
    let topic = create(run, NAME, 1, &[]);
    append(run, NAME, 0, batch(1000, &["v"; 4]));
    // With a limit of 5, the fetches acquire 4, 4, 4, 2, 1, 1, 2, 1 and 1 records.
    for (limit, fetches) in [(2, 2), (5, 9)] {
        run.case(&format!("a delivery limit of {limit}"));
        let mut session = Session::new(&format!("poison-{limit}"), topic, NEWEST)
            .configure(run, "share.delivery.count.limit", &limit.to_string())
            .start(run, NAME);
        for number in 1..=fetches {
            let response = run.step_once(&format!("fetch {number}"), NEWEST, &session.fetch(&[]));
            let releases: Vec<Acknowledgement<'_>> = acquired(&response.unwrap())
                .into_iter()
                .map(|(first, last)| (first, last, &[RELEASE][..]))
                .collect();
            run.ask(&session.acknowledge(&releases));
        }
        if limit == 5 {
            run.step_once("all are archived", NEWEST, &session.fetch_briefly(&[]));
        }
    }
}

fn disconnect(run: &mut Run, topic: TopicId) {
    run.case("a closed connection");
    let mut session = Session::new("disconnected", topic, NEWEST).start(run, TOPIC);
    run.reconnect();
    run.step_once("had acquired all records", NEWEST, &session.fetch(&[]));
    run.reconnect();
    session
        .other_member()
        .await_records(run, "releases its records");
    run.step_once("closes its session", NEWEST, &session.fetch(&[]));
}

fn offset_reset(run: &mut Run, topic: TopicId) {
    run.case("share.auto.offset.reset");
    // The records are dated 1970.
    for (value, has_records) in [
        ("earliest", true),
        ("latest", false),
        ("by_duration:P36500D", true),
        ("by_duration:PT1H", false),
    ] {
        let mut session =
            Session::new(value, topic, NEWEST).configure(run, "share.auto.offset.reset", value);
        await_assignment(run, &join(&session.group, session.member, &[TOPIC]));
        if has_records {
            session.await_records(run, value);
        } else {
            let step = format!("{value}, without records");
            run.step_once(&step, NEWEST, &session.fetch_briefly(&[]));
        }
    }
}

fn window(run: &mut Run) {
    const NAME: &str = "queue-window";
    run.case("100 locks");
    let topic = create(run, NAME, 1, &[]);
    for _ in 0..15 {
        append(run, NAME, 0, batch(1000, &["v"; 10]));
    }
    let mut session = Session::new("window", topic, NEWEST)
        .configure(run, "share.partition.max.record.locks", "100")
        .start(run, NAME);
    run.step_once("are acquired", NEWEST, &session.fetch(&[]));
    run.step_once("are all in use", NEWEST, &session.fetch_briefly(&[]));
    run.ask(&session.acknowledge(&[(1, 99, &[ACCEPT])]));
    let request = ShareFetchRequest {
        max_wait_ms: 3000,
        ..session.fetch(&[])
    };
    run.step_once("only the first record is locked", NEWEST, &request);
}

fn deleted_records(run: &mut Run) {
    const NAME: &str = "queue-trimmed";
    run.case("DeleteRecords");
    let topic = create(run, NAME, 1, &[]);
    append(run, NAME, 0, batch(1000, &["a", "b"]));
    append(run, NAME, 0, batch(1000, &["c", "d"]));
    let mut session = Session::new("trimmed", topic, NEWEST).start(run, NAME);
    run.ask(&DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: NAME.into(),
            partitions: vec![DeleteRecordsPartition {
                partition_index: 0,
                offset: 2,
            }],
        }],
        timeout_ms: TIMEOUT_MS,
    });
    session.await_records(run, "the start offset follows");
}

fn transactions(run: &mut Run) {
    const NAME: &str = "queue-transactions";
    // Otherwise Kafka rolls a segment at each marker, because the records are dated 1970.
    let topic = create(run, NAME, 1, &[("segment.ms", &i64::MAX.to_string())]);
    transaction_kit::await_coordinators(run);
    let mut producer = transaction_kit::start(run, NAME);
    // Offsets: 0 is committed, 2 is aborted, 1 and 3 are markers, and 4 is in an open transaction.
    for (sequence, outcome) in (0..).zip([Some(COMMIT), Some(ABORT), None]) {
        transaction_kit::add(run, &producer, NAME);
        let response = run.ask_in(V1.produce, &producer.produce(NAME, sequence, "t"));
        let partition = &response.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, ErrorCode::NONE);
        if let Some(commits) = outcome {
            producer = transaction_kit::end(run, &producer, V1, commits);
        }
    }

    run.case("transactions");
    for level in ["read_uncommitted", "read_committed"] {
        Session::new(level, topic, NEWEST)
            .configure(run, "share.isolation.level", level)
            .start(run, NAME)
            .await_records(run, level);
    }
}
