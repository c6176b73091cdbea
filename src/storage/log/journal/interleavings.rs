//! Explores thread interleavings of the journal, checking that votes reported as durable survive a
//! power failure.

#![allow(clippy::unwrap_used)]

use ottla_base::ids::{PartitionIndex, RaftIndex, Term, TopicId};
use ottla_base::sync::explore;
use shuttle::thread;

use super::*;
use crate::disk::mem_disk::MemDisk;

const VOTES: u8 = 3;

#[test]
fn interleaved_votes_complete_in_order_and_survive_a_power_cut() {
    votes_are_kept(None);
}

#[test]
fn interleaved_votes_survive_a_power_cut_with_concurrent_journal_compaction() {
    votes_are_kept(Some(0));
}

fn votes_are_kept(compact_above: Option<u64>) {
    explore(move || {
        let disk = MemDisk::with_defer(Arc::new(|_, job| drop(thread::spawn(job))));
        let journal = Journal::create(Arc::new(disk.clone())).unwrap();
        if let Some(dead_bytes) = compact_above {
            journal.compact_above(dead_bytes);
        }
        let group = |index| PartitionId {
            topic: TopicId([7; 16]),
            partition: PartitionIndex(index),
        };
        let voters = [0, 1].map(|index| {
            let (journal, id) = (Arc::clone(&journal), group(index));
            thread::spawn(move || {
                let newest = Arc::new(Mutex::<u8>::new(0));
                for vote in 1..=VOTES {
                    let (told, again) = (Arc::clone(&newest), Arc::clone(&journal));
                    let done = move |outcome: io::Result<()>| {
                        outcome.unwrap();
                        let known = again.group(id).vote.unwrap()[0];
                        assert!(
                            known >= vote,
                            "durable-before-named: vote {vote} was reported as durable, but the \
                             journal has vote {known}"
                        );
                        let mut told = told.lock();
                        assert_eq!(*told + 1, vote, "votes complete in call order");
                        *told = vote;
                    };
                    journal.put_committed(
                        id,
                        LogId {
                            term: Term(1),
                            index: RaftIndex(vote.into()),
                        },
                    );
                    journal.put_vote(id, Bytes::copy_from_slice(&[vote]), Box::new(done));
                }
                while *newest.lock() < VOTES {
                    thread::yield_now();
                }
            })
        });
        voters.into_iter().for_each(|voter| voter.join().unwrap());
        let after = Journal::open(Arc::new(disk.after_power_cut())).unwrap();
        for index in [0, 1] {
            let kept = after.group(group(index));
            assert_eq!(kept.vote.as_deref(), Some(&[VOTES][..]));
        }
    });
}
