//! Restarts a group from one replica's log, with that replica as the only voter. This is the only
//! form of unclean recovery, and an operator must request it.
//!
//! The replica gets a new incarnation so that peers do not mistake it for the old one. Its term
//! jumps far above any term that the lost majority could have reached, so that clients and brokers
//! that have seen later terms still accept it as the leader. All entries in its log are then
//! treated as committed, whether or not they were before. Entries that existed only on the lost
//! replicas are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::impls::leader_id_std;
use ottla_base::ids::{LogId, RaftIndex, ReplicaId, Term};
use ottla_log::entry::{EntryBody, NewEntry, RaftEntryKind};
use ottla_log::journal::Journal;
use ottla_log::{Log, LogError};

use crate::applier::decode_stored_membership;
use crate::types::{
    RaftMembership, RaftVote, decode_membership, decode_vote, encode_membership, encode_vote,
};

/// The number of terms to skip, because the lost majority may have held elections without this
/// replica.
const TERMS_SKIPPED: u64 = 1000;

/// Returns the encoded self-vote with which a replica recovers as the only voter, and the vote's
/// term.
pub(super) fn only_voter_vote(
    journal: &Journal,
    log: &Log,
    me: ReplicaId,
) -> io::Result<(Bytes, Term)> {
    let id = log.id();
    let voted = journal
        .group(id)
        .vote
        .map(|vote| decode_vote(&vote))
        .transpose()?;
    let voted = voted.map_or(0, |vote| vote.leader_id.term);
    let last = log.state().last.map_or(0, |last| last.term.0);
    let term = voted.max(last) + TERMS_SKIPPED;
    if Term(term) > Term::MAX {
        return Err(io::Error::other(format!(
            "cannot recover {id}: its term {} is too close to the maximum term",
            voted.max(last)
        )));
    }
    let vote = RaftVote {
        leader_id: leader_id_std::LeaderId {
            term,
            voted_for: me,
        },
        committed: false,
    };
    Ok((encode_vote(&vote), Term(term)))
}

/// Returns the membership entry that makes `me` its group's only voter.
pub(super) fn only_voter_membership(me: ReplicaId) -> io::Result<EntryBody> {
    let membership = RaftMembership::new(vec![BTreeSet::from([me])], BTreeMap::from([(me, ())]));
    let body = encode_membership(&membership.map_err(io::Error::other)?);
    Ok(EntryBody::Raft {
        kind: RaftEntryKind::Membership,
        body,
    })
}

/// Decodes the voters of a membership entry. There are two sets during joint consensus.
///
/// # Errors
/// Fails if `body` is not a valid membership.
pub fn logged_voters(body: &[u8]) -> io::Result<Vec<BTreeSet<ReplicaId>>> {
    Ok(decode_membership(body)?.get_joint_config().clone())
}

/// Decodes the voters of a checkpoint's membership. There are two sets during joint consensus.
///
/// # Errors
/// Fails if `stored` is not a valid membership.
pub fn stored_voters(stored: &[u8]) -> io::Result<Vec<BTreeSet<ReplicaId>>> {
    Ok(decode_stored_membership(stored)?
        .membership()
        .get_joint_config()
        .clone())
}

/// Makes `me` the only voter of the log's group and then appends `commands`. Blocks until all
/// changes are durable. The caller must have exclusive access to the log.
///
/// # Errors
/// Fails on a disk error, or if the new term would exceed the maximum.
pub fn recover_as_only_voter(
    log: &Log,
    journal: &Arc<Journal>,
    me: ReplicaId,
    commands: Vec<Bytes>,
) -> io::Result<LogId> {
    let (vote, term) = only_voter_vote(journal, log, me)?;
    let (tell, done) = std::sync::mpsc::channel();
    // Persist the vote first, because the log must not contain a term later than the replica's
    // vote.
    journal.put_vote(
        log.id(),
        vote,
        Box::new(move |outcome| drop(tell.send(outcome))),
    );
    done.recv().map_err(io::Error::other)??;

    let first = log
        .state()
        .last
        .map_or(RaftIndex(0), |last| last.index.next());
    let commands = commands.into_iter().map(|body| EntryBody::Raft {
        kind: RaftEntryKind::Command,
        body,
    });
    let bodies: Vec<EntryBody> = std::iter::once(only_voter_membership(me)?)
        .chain(commands)
        .collect();
    let entries: Vec<NewEntry> = (first.0..)
        .zip(bodies)
        .map(|(index, body)| NewEntry {
            id: LogId {
                term,
                index: RaftIndex(index),
            },
            body,
        })
        .collect();
    let other = |error: LogError| io::Error::other(error);
    let last = log.append(&entries).map_err(other)?.last;
    log.close_cleanly().map_err(other)?;

    let (tell, done) = std::sync::mpsc::channel();
    journal.sync(Box::new(move |outcome| drop(tell.send(outcome))));
    done.recv().map_err(io::Error::other)??;
    Ok(last)
}
