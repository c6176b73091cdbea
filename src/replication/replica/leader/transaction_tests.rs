use bytes::Bytes;
use ottla_base::ids::{ProducerIdentity, Timestamp, TransactionNumber};
use ottla_protocol::batch::Attributes;
use ottla_protocol::marker::Marker;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};
use ottla_state::partition::Command;
use ottla_state::producer_state::ExpiredProducer;
use ottla_state::{CommittedEntry, Payload, StateMachine};

use super::*;

const PRODUCER: ProducerId = ProducerId(7);
const ENDED: BatchResponse =
    BatchResponse::Refused(ProducerError::TransactionEnded { producer: PRODUCER });

/// A test partition with one record per entry, so that indexes equal offsets.
struct Partition {
    leader: Leader,
    machine: PartitionState,
    proposed: Vec<(PredictedPosition, Bytes)>,
    epoch: i16,
}

impl Partition {
    fn new() -> Self {
        let leader = Leader::new(
            Term(1),
            PredictedPosition {
                index: RaftIndex(0),
                base_offset: Offset(0),
            },
        );
        Self {
            leader,
            machine: PartitionState::default(),
            proposed: Vec::new(),
            epoch: 0,
        }
    }

    /// Offers a batch to the leader. Returns `None` if the batch was proposed, and the decision
    /// otherwise.
    fn offer(&mut self, batch: Bytes, admission: Admission) -> Option<Decision> {
        let header = BatchHeader::parse(&batch).unwrap();
        let decision = self.leader.decide_as(&self.machine, &header, admission);
        let Decision::Propose(_) = decision else {
            return Some(decision);
        };
        self.leader
            .proposes_in_transaction(&self.machine, &header, admission);
        self.proposed
            .push((self.leader.proposed_batch(&header, 1), batch));
        None
    }

    fn records(&mut self, base_sequence: i32, last_marker: Option<i64>) -> Option<Decision> {
        let attributes = Attributes {
            transactional: true,
            ..Attributes::default()
        };
        let mut batch = BatchBuilder::with_attributes(attributes).producer(Producer {
            id: PRODUCER.0,
            epoch: self.epoch,
            base_sequence,
        });
        batch.push(&NewRecord {
            timestamp: 1,
            key: None,
            value: None,
            headers: &[],
        });
        self.offer(
            batch.build(),
            Admission::Verified {
                last_marker: last_marker.map(Offset),
                starts_at_zero: false,
            },
        )
    }

    fn abort(&mut self, number: i32) -> Option<Decision> {
        let marker = Marker {
            producer: ProducerIdentity::new(PRODUCER.0, self.epoch),
            commits: false,
            number: Some(TransactionNumber(number)),
            coordinator_epoch: 3,
        };
        self.offer(marker.encode(Timestamp(1)), Admission::Marker(marker))
    }

    fn commit(&mut self) {
        for (place, batch) in self.proposed.drain(..) {
            let header = BatchHeader {
                base_offset: place.base_offset.0,
                ..BatchHeader::parse(&batch).unwrap()
            };
            let payload = Payload::Records {
                header: &header,
                batch: Some(&batch),
            };
            self.machine
                .apply(CommittedEntry {
                    id: LogId {
                        term: Term(1),
                        index: place.index,
                    },
                    payload,
                })
                .unwrap();
            self.leader.applied(place.index);
        }
        assert!(self.leader.transactional.is_empty());
        assert_eq!(
            PartitionState::restore(&self.machine.snapshot()).unwrap(),
            self.machine
        );
    }

    fn expire(&mut self, last: i64) {
        let command = Command::ExpireProducers(vec![ExpiredProducer {
            producer: PRODUCER,
            last: Offset(last),
        }])
        .encode();
        self.machine
            .apply(CommittedEntry {
                id: LogId::default(),
                payload: Payload::Command(&command),
            })
            .unwrap();
    }
}

#[test]
fn writes_after_a_proposed_marker_are_rejected_once_the_marker_commits() {
    let mut partition = Partition::new();
    assert_eq!(
        (partition.records(0, None), partition.abort(1)),
        (None, None)
    );
    assert_eq!(
        partition.records(1, None),
        Some(Decision::After(RaftIndex(1), ENDED)),
        "the batch was verified before the marker"
    );
    assert_eq!(
        partition.abort(1),
        Some(Decision::After(RaftIndex(1), ENDED)),
        "the first marker may still fail to commit"
    );
    partition.commit();
    assert_eq!(partition.records(1, None), Some(Decision::Now(ENDED)));
}

#[test]
fn a_duplicate_marker_does_not_end_the_next_transaction() {
    for number in [1, i32::MAX] {
        let mut partition = Partition::new();
        assert_eq!(
            (partition.abort(number), partition.records(0, Some(0))),
            (None, None)
        );
        partition.commit();
        assert_eq!(partition.abort(number), Some(Decision::Now(ENDED)));
        assert_eq!(
            partition.machine.transaction_marks().first_open,
            Some(Offset(1))
        );
        assert_eq!(partition.abort(TransactionNumber(number).next().0), None);
        partition.commit();
        assert_eq!(partition.abort(number), Some(Decision::Now(ENDED)));
    }
}

#[test]
fn a_producer_does_not_expire_while_it_has_an_open_transaction() {
    let mut partition = Partition::new();
    partition.records(0, None);
    partition.commit();
    partition.expire(0);
    assert_eq!(
        (
            partition.machine.expirable(),
            partition.machine.producers().len()
        ),
        (vec![], 1)
    );
    partition.abort(1);
    partition.commit();
    partition.expire(0);
    assert_eq!(partition.machine.expirable(), [(PRODUCER, Offset(1))]);
    partition.expire(1);
    partition.commit();
    assert_eq!(
        (
            partition.machine.expirable(),
            partition.machine.transaction_marks().last_abort
        ),
        (vec![], Some(Offset(1)))
    );
}

#[test]
fn a_new_epoch_does_not_adopt_a_hanging_transaction() {
    let mut partition = Partition::new();
    partition.records(0, None);
    partition.commit();
    partition.epoch = 1;
    assert_eq!(
        partition.records(0, None),
        Some(Decision::Now(BatchResponse::Refused(
            ProducerError::InTransaction { producer: PRODUCER }
        )))
    );
    assert_eq!(
        (partition.abort(1), partition.records(0, Some(1))),
        (None, None)
    );
}

#[test]
fn a_checkpoint_does_not_grow_with_aborts() {
    let (mut partition, mut sizes) = (Partition::new(), Vec::new());
    for number in 0..100 {
        assert_eq!(
            (
                partition.records(number, Some(i64::MAX)),
                partition.abort(number)
            ),
            (None, None)
        );
        partition.commit();
        sizes.push(partition.machine.snapshot().len());
    }
    assert_eq!(sizes[20], sizes[99]);
    let known = |from| {
        partition
            .machine
            .transactions()
            .aborted(&(Offset(from)..Offset(200)))
            .map(|it| it.len())
    };
    assert_eq!(
        (known(167), known(168), known(199)),
        (None, Some(16), Some(1))
    );
}
