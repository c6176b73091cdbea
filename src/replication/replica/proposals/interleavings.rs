//! Tests the leader task and the proposal callbacks under thread interleavings. A producer's
//! batches must be appended in order and without gaps, no matter which proposal Raft rejects.

#![allow(clippy::unwrap_used)]

use ottla_base::ids::{LogId, Offset};
use ottla_base::sync::explore;
use ottla_protocol::compression::Compression;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};
use ottla_state::{CommittedEntry, Payload, StateMachine};
use shuttle::sync::mpsc;
use shuttle::thread;

use super::*;

const TERM: Term = Term(1);
const BATCHES: i32 = 3;

fn header(base_sequence: i32) -> BatchHeader {
    let mut builder = BatchBuilder::new(Compression::None).producer(Producer {
        id: 7,
        epoch: 0,
        base_sequence,
    });
    builder.push(&NewRecord {
        timestamp: 1,
        key: None,
        value: Some(b"v"),
        headers: &[],
    });
    BatchHeader::parse(&builder.build()).unwrap()
}

/// A fake Raft core. It rejects the first proposal, as a leader without a lease would, and appends
/// and applies the rest.
struct Core {
    log: Mutex<ReplicaProgress, order::Log>,
    machine: Mutex<PartitionState, order::Partition>,
}

impl Core {
    fn run(
        &self,
        proposals: &mpsc::Receiver<(PredictedPosition, BatchHeader)>,
        shared: &ProposalTracker,
    ) {
        let mut stored = 0;
        for (number, (place, header)) in proposals.iter().enumerate() {
            if number == 0 {
                shared.ended(place.index, false, Some(&header));
                continue;
            }
            let at = {
                let mut log = self.log.lock();
                let index = log.last.map_or(RaftIndex(0), |last| last.index.next());
                let at = PredictedPosition {
                    index,
                    base_offset: log.next_offset,
                };
                log.last = Some(LogId { term: TERM, index });
                log.next_offset = if at == place {
                    at.base_offset.plus(1)
                } else {
                    at.base_offset
                };
                at
            };
            if at == place {
                assert_eq!(
                    header.base_sequence, stored,
                    "nonmonotonic-send: a batch was stored before the retry of its rejected \
                     predecessor"
                );
                stored += 1;
                let stamped = BatchHeader {
                    base_offset: place.base_offset.0,
                    ..header
                };
                let id = LogId {
                    term: TERM,
                    index: at.index,
                };
                self.machine
                    .lock()
                    .apply(CommittedEntry {
                        id,
                        payload: Payload::Records {
                            header: &stamped,
                            batch: None,
                        },
                    })
                    .unwrap();
            }
            {
                let mut log = self.log.lock();
                log.applied = log.last;
            }
            shared.ended(place.index, at == place, Some(&header));
        }
        assert_eq!(stored, BATCHES, "every batch should eventually be stored");
    }
}

#[test]
fn interleaved_rejections_leave_no_gap_in_a_producers_sequence() {
    explore(|| {
        let start = PredictedPosition {
            index: RaftIndex(0),
            base_offset: Offset(0),
        };
        let shared =
            ProposalTracker::new(Arc::new(Mutex::new(Leader::new(TERM, start))), Flaws::NONE);
        let progress = ReplicaProgress {
            term: Some(TERM),
            last: None,
            next_offset: Offset(0),
            applied: None,
        };
        let core = Arc::new(Core {
            log: Mutex::new(progress),
            machine: Mutex::default(),
        });
        let (propose, proposals) = mpsc::channel();
        let runs = {
            let (core, shared) = (Arc::clone(&core), shared.clone());
            thread::spawn(move || core.run(&proposals, &shared))
        };
        // The producer sends all of its batches in order, and retries until they are all stored.
        while core.log.lock().next_offset < Offset(i64::from(BATCHES)) {
            for header in (0..BATCHES).map(header) {
                let mut has_room = false;
                let step = loop {
                    let step = shared.admit_batch(
                        &header,
                        Admission::Unverified,
                        has_room,
                        Default::default(),
                        &core.machine,
                        || *core.log.lock(),
                    );
                    if !matches!(step, Err(MissingPrecondition::Room(_))) {
                        break step;
                    }
                    has_room = true;
                };
                match step {
                    Ok(BatchAction::Propose(_, place)) => propose.send((place, header)).unwrap(),
                    Ok(
                        BatchAction::Answer(BatchResponse::Duplicate(_))
                        | BatchAction::After(_, BatchResponse::Duplicate(_)),
                    ) => {}
                    Ok(other) => panic!("{other:?}"),
                    Err(_) => shared.leader.lock().expect_retry(&header),
                }
            }
            thread::yield_now();
        }
        drop(propose);
        runs.join().unwrap();
    });
}
