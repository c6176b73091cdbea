use ottla_base::ids::{PartitionId, PartitionIndex, ProducerEpoch, TopicId, TransactionNumber};

use super::*;

const TIMEOUT_MS: u32 = 60_000;
const FENCED: TxnResponse = TxnResponse::Code(ErrorCode::PRODUCER_FENCED);
const CONCURRENT: TxnResponse = TxnResponse::Code(ErrorCode::CONCURRENT_TRANSACTIONS);

/// A test coordinator. After every round it asserts that the persisted state matches the in-memory
/// state.
#[derive(Default)]
struct Harness {
    shard: TransactionShard,
    values: LastValues,
    ms: u32,
    requests: u32,
}

impl Harness {
    fn now(&self) -> Now {
        Now {
            moment: Moment(self.ms.into()),
            wall: Timestamp(self.ms.into()),
        }
    }

    fn load(&self) -> TransactionShard {
        let mut loading = TransactionLoader::new(self.now());
        while loading.go_on(&self.values, 2) {}
        TransactionShard::new(loading, self.shard.setup.clone()).0
    }

    fn turn(
        &mut self,
        work: impl FnOnce(&mut TransactionShard, Now, &mut Effects),
    ) -> Option<TxnResponse> {
        let (now, mut out) = (self.now(), Effects::default());
        work(&mut self.shard, now, &mut out);
        self.shard.expire(now, now.moment, &mut out);
        self.shard.end_turn(&mut out);
        out.records
            .iter()
            .for_each(|record| self.values.put(&record.key, record.value.as_deref()));
        assert_eq!(
            Vec::from_iter(self.load().all()),
            Vec::from_iter(self.shard.all())
        );
        out.answers.pop().map(|(_, answer)| answer)
    }

    fn pass(&mut self, ms: u32) -> Option<TxnResponse> {
        self.ms += ms;
        self.turn(|_, _, _| {})
    }

    fn send(&mut self, id: &str, request: Request) -> Option<TxnResponse> {
        self.requests += 1;
        let (spare, ticket) = (
            Some(ProducerId(self.requests.into())),
            Ticket(self.requests.into()),
        );
        self.turn(|shard, now, out| shard.handle(now, &id.into(), request, spare, ticket, out))
    }

    fn init(&mut self, id: &str, expected: Option<ProducerIdentity>) -> Option<TxnResponse> {
        self.send(
            id,
            Request::Init {
                timeout_ms: TIMEOUT_MS.cast_signed(),
                expected,
            },
        )
    }

    fn add(&mut self, producer: ProducerIdentity, partition: i32) -> Option<TxnResponse> {
        let mut partitions = Partitions::default();
        partitions.insert(
            PartitionId {
                topic: TopicId([3; 16]),
                partition: PartitionIndex(partition),
            },
            "orders",
        );
        self.send(
            "a",
            Request::Join(AddPartitions {
                producer,
                partitions,
                adds: true,
                connection: None,
            }),
        )
    }

    fn end(&mut self, producer: ProducerIdentity, commits: bool) -> Option<TxnResponse> {
        self.send(
            "a",
            Request::End {
                producer,
                commits,
                bumps_epoch: true,
                connection: 0,
            },
        )
    }

    fn deliver(&mut self) -> (Marker, Option<TxnResponse>) {
        let [pending] = self.shard.take_pending_markers(Term(1)).try_into().unwrap();
        (
            pending.marker,
            self.turn(|shard, now, out| shard.delivered(now, &pending.id, pending.marker, out)),
        )
    }

    fn state(&self) -> &str {
        self.shard
            .get("a")
            .map_or("forgotten", |it| it.state.name())
    }
}

fn producer(answer: Option<TxnResponse>) -> ProducerIdentity {
    match answer {
        Some(TxnResponse::Producer(producer)) => producer,
        other => panic!("{other:?}"),
    }
}

fn joined(number: i32) -> Option<TxnResponse> {
    Some(TxnResponse::Joined(TransactionNumber(number), Vec::new()))
}

/// Creates a coordinator in which the transactional ID "a" has an ongoing transaction at `epoch`.
fn ongoing(epoch: i16) -> (Harness, ProducerIdentity) {
    let mut kit = Harness::default();
    let first = ProducerIdentity {
        epoch: ProducerEpoch(epoch),
        ..producer(kit.init("a", None))
    };
    kit.shard.entries.get_mut("a").unwrap().transaction.producer = first;
    assert_eq!(kit.add(first, 0), joined(1));
    (kit, first)
}

#[test]
fn the_next_transaction_waits_a_bounded_time_for_pending_markers() {
    let (mut kit, first) = ongoing(0);
    let next = producer(kit.end(first, true));
    assert_eq!(
        (kit.add(next, 0), kit.pass(499), kit.pass(1)),
        (None, None, Some(CONCURRENT))
    );
    assert_eq!(kit.add(next, 0), None);
    let (marker, answer) = kit.deliver();
    assert_eq!((marker.producer, answer), (next, joined(2)));
    assert_eq!(
        kit.end(first, true),
        Some(FENCED),
        "a retry does not end the next transaction"
    );
    kit.end(next, true);
    kit.turn(|shard, now, out| shard.delivered(now, &"a".into(), marker, out));
    assert_eq!(
        kit.state(),
        "PrepareCommit",
        "a stale delivery report does not complete the next transaction"
    );
}

#[test]
fn epoch_exhaustion_assigns_a_new_producer_id_that_survives_a_failover() {
    let (mut kit, last) = ongoing(i16::MAX - 1);
    let next = producer(kit.end(last, true));
    assert!(next.id != last.id && next.epoch.0 == 0);
    kit.shard = kit.load();
    assert_eq!(producer(kit.end(last, true)), next);
    assert_eq!(
        kit.deliver().0.producer,
        ProducerIdentity::new(last.id.0, i16::MAX)
    );
    assert_eq!(producer(kit.end(last, true)), next);
    assert_eq!(kit.add(next, 0), joined(2));
}

#[test]
fn a_timeout_at_the_maximum_epoch_still_fences_the_producer() {
    for aborts in [true, false] {
        let (mut kit, last) = ongoing(i16::MAX - 1);
        kit.pass(TIMEOUT_MS);
        let marked = kit.deliver().0.producer;
        assert_eq!(
            (kit.add(last, 0), kit.add(marked, 0)),
            (Some(FENCED), Some(FENCED))
        );
        let next = producer(if aborts {
            kit.end(last, false)
        } else {
            kit.init("a", Some(last))
        });
        assert_ne!(next.id, last.id);
        assert_eq!(kit.add(next, 0), joined(2));
    }
}

#[test]
fn a_fenced_producer_cannot_get_a_new_epoch_or_abort_a_transaction() {
    let (mut kit, zombie) = ongoing(0);
    assert_eq!(
        (kit.init("a", None), kit.init("a", None)),
        (Some(CONCURRENT), None)
    );
    assert_eq!(kit.end(zombie, false), Some(FENCED));
    let successor = producer(kit.deliver().1);
    kit.add(successor, 0);
    assert_eq!(
        (kit.init("a", Some(zombie)), kit.state()),
        (Some(FENCED), "Ongoing")
    );
}

#[test]
fn adding_partitions_or_failing_over_does_not_reset_the_transaction_timeout() {
    for fails_over in [true, false] {
        let (mut kit, first) = ongoing(0);
        kit.pass(TIMEOUT_MS / 2);
        kit.add(first, 1);
        if fails_over {
            kit.shard = kit.load();
        }
        kit.pass(TIMEOUT_MS / 2 - 1);
        assert_eq!(kit.state(), "Ongoing");
        kit.pass(1);
        assert_eq!(kit.state(), "PrepareAbort");
    }
}

#[test]
fn repeated_failovers_do_not_keep_a_transaction_open() {
    let (mut kit, _) = ongoing(0);
    kit.pass(TIMEOUT_MS - 1_000);
    for _ in 0..6 {
        assert_eq!(kit.state(), "Ongoing");
        kit.shard = kit.load();
        kit.pass(1_000);
    }
    assert_eq!(kit.state(), "PrepareAbort");
}

#[test]
fn an_idle_transactional_id_expires_only_after_its_markers_are_delivered() {
    let (mut kit, first) = ongoing(0);
    let kept = u32::try_from(KEPT_MS).unwrap();
    kit.end(first, true);
    kit.pass(2 * kept);
    kit.deliver();
    kit.pass(kept - 1);
    assert_eq!(kit.state(), "CompleteCommit");
    kit.pass(1);
    assert_eq!(
        (
            kit.values.bytes(),
            kit.shard.id_bytes,
            kit.shard.partitions,
            kit.shard.next_deadline()
        ),
        (0, 0, 0, None)
    );
}

#[test]
fn a_flood_of_transactional_ids_is_throttled_and_does_not_evict_an_established_id() {
    let (mut kit, first) = ongoing(0);
    kit.shard.setup.limits = Limits {
        id_bytes: 10 * (RECORD_BYTES + 3),
        partitions: 2,
    };
    assert_eq!(
        (kit.add(first, 1), kit.add(first, 2)),
        (joined(1), Some(CONCURRENT))
    );
    let next = producer(kit.end(first, true));
    kit.deliver();
    let refused = Some(TxnResponse::Code(ErrorCode::THROTTLING_QUOTA_EXCEEDED));
    for round in 1..4 {
        assert_eq!(
            (0..20)
                .filter(|at| kit.init(&format!("{round}{at:02}"), None) != refused)
                .count(),
            9
        );
        assert_eq!(kit.shard.all().len(), 10);
        kit.pass(60_000);
    }
    assert_eq!(kit.add(next, 0), joined(2));
}

/// Loads the shard `loads` times in one term, then returns the response to a V1 EndTxn on
/// connection 5.
fn end_after_failover(led_until_connection: u64, loads: usize) -> Option<TxnResponse> {
    let mut kit = Harness::default();
    let producer = producer(kit.init("a", None));
    kit.add(producer, 0);

    kit.shard.setup.next_connection.store(9, Ordering::Relaxed);
    kit.shard
        .setup
        .led_until_connection
        .store(led_until_connection, Ordering::Relaxed);
    for _ in 0..loads {
        kit.shard = kit.load();
    }
    kit.send(
        "a",
        Request::End {
            producer,
            commits: true,
            bumps_epoch: false,
            connection: 5,
        },
    )
}

#[test]
fn after_failover_end_txn_is_rejected_only_on_connections_open_in_an_earlier_term() {
    let refused = Some(TxnResponse::OldConnection);
    assert_ne!(
        end_after_failover(0, 1),
        refused,
        "this broker was never the leader"
    );
    assert_ne!(
        end_after_failover(5, 1),
        refused,
        "the connection was opened after this broker's last term"
    );
    assert_eq!(
        end_after_failover(6, 1),
        refused,
        "the connection was open during this broker's last term"
    );
    assert_eq!(
        end_after_failover(0, 2),
        refused,
        "a reload loses track of the current term's connections"
    );
}

#[test]
fn end_txn_is_rejected_on_a_connection_older_than_one_that_added_partitions() {
    let mut kit = Harness::default();
    let producer = producer(kit.init("a", None));
    for (partition, connection) in [(0, 5), (1, 3)] {
        let mut partitions = Partitions::default();
        partitions.insert(
            PartitionId {
                topic: TopicId([3; 16]),
                partition: PartitionIndex(partition),
            },
            "orders",
        );
        kit.send(
            "a",
            Request::Join(AddPartitions {
                producer,
                partitions,
                adds: true,
                connection: Some(connection),
            }),
        );
    }
    let end = |connection| Request::End {
        producer,
        commits: true,
        bumps_epoch: false,
        connection,
    };
    assert_eq!(kit.send("a", end(4)), Some(TxnResponse::OldConnection));
    kit.send("a", end(5));
    assert_eq!(kit.state(), "PrepareCommit");
}

#[test]
fn init_producer_id_and_end_txn_add_state_unless_a_transaction_is_ongoing() {
    let mut kit = Harness::default();
    let producer = producer(kit.init("a", None));
    let requests = [
        Request::Init {
            timeout_ms: 1,
            expected: None,
        },
        Request::End {
            producer,
            commits: false,
            bumps_epoch: true,
            connection: 0,
        },
    ];
    assert!(
        requests
            .iter()
            .all(|request| kit.shard.adds_state("a", request))
    );
    kit.add(producer, 0);
    assert!(
        !requests
            .iter()
            .any(|request| kit.shard.adds_state("a", request))
    );
}
