//! Checks that a follower has each entry that its leader acknowledges (`acked-unreplicated`).
//!
//! openraft decides what is committed, but Ottla answers some of its requests locally. This check
//! counts only the responses that have come from the network.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use ottla_base::ids::{LogId, RaftIndex, Term};

/// What one replica has learned from its followers and written to its log.
#[derive(Debug, Default)]
pub(crate) struct AckCheck {
    /// The highest index that any follower has acknowledged.
    acknowledged: AtomicU64,
    /// The index of the last membership entry that was appended.
    membership: AtomicU64,
    /// The term of the last vote that was saved.
    term: AtomicU64,
}

impl AckCheck {
    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged.load(SeqCst)
    }

    pub(crate) fn record_response(&self, matched: u64) {
        self.acknowledged.fetch_max(matched, SeqCst);
    }

    pub(crate) fn record_membership(&self, index: RaftIndex) {
        self.membership.store(index.0, SeqCst);
    }

    pub(crate) fn record_vote(&self, term: Term) {
        self.term.store(term.0, SeqCst);
    }

    /// Must be called before acknowledging the entry `id`, if the membership at its proposal had
    /// other voters. `membership` is the index of that membership.
    pub(crate) fn assert_replicated(&self, id: LogId, membership: RaftIndex) {
        // A later membership may need no follower, and a later leader counts the responses itself.
        let is_exempt =
            || self.membership.load(SeqCst) > membership.0 || self.term.load(SeqCst) > id.term.0;
        assert!(
            self.acknowledged() >= id.index.0 || is_exempt(),
            "acked-unreplicated: no follower has entry {id}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks entry 5 of term 2, which was proposed under the membership at index 3.
    fn check(acknowledged: u64, membership: u64, term: u64) {
        let check = AckCheck::default();
        check.record_response(acknowledged);
        check.record_membership(RaftIndex(membership));
        check.record_vote(Term(term));
        let id = LogId {
            term: Term(2),
            index: RaftIndex(5),
        };
        check.assert_replicated(id, RaftIndex(3));
    }

    #[test]
    #[should_panic(expected = "acked-unreplicated")]
    fn an_entry_that_no_follower_has_is_caught() {
        check(4, 3, 2);
    }

    #[test]
    fn a_follower_a_later_membership_or_a_later_term_explains_a_commit() {
        for (acknowledged, membership, term) in [(5, 3, 2), (4, 6, 2), (4, 3, 3)] {
            let outcome = std::panic::catch_unwind(|| check(acknowledged, membership, term));
            assert!(outcome.is_ok(), "{acknowledged}, {membership}, {term}");
        }
    }
}
