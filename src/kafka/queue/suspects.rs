//! The members that seem to have crashed or to hang. Their clients may still be fetching.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_state::shard::Moment;

use crate::span::MemberId;

/// The most members with expired locks that are kept. One stays behind if it never returns.
const EXPIRIES_MAX: usize = 10_000;
/// How much later than this broker another one may notice a member's crash, in milliseconds.
const CRASH_NOTICE_MS: u64 = 2_000;

/// Outlives sessions and leaderships, because a hung member does too.
#[derive(Default)]
pub(crate) struct Suspects {
    /// The members whose sessions have just ended while they held records.
    crashed: BTreeSet<MemberId>,
    crashed_until: VecDeque<(Moment, MemberId)>,
    /// When a lock last expired, for each member that has acknowledged nothing since.
    expiries: BTreeMap<MemberId, Moment>,
    expiries_by_time: BTreeSet<(Moment, MemberId)>,
}

impl Suspects {
    pub(crate) fn add_crash(&mut self, member: MemberId, now: Moment) {
        if !self.has_crashed(member, now) {
            self.crashed.insert(member);
            self.crashed_until
                .push_back((now.after(CRASH_NOTICE_MS), member));
        }
    }

    pub(crate) fn has_crashed(&mut self, member: MemberId, now: Moment) -> bool {
        while let Some(&(_, expired)) = self.crashed_until.front().filter(|it| it.0 <= now) {
            self.crashed_until.pop_front();
            self.crashed.remove(&expired);
        }
        self.crashed.contains(&member)
    }

    pub(crate) fn add_expiry(&mut self, member: MemberId, now: Moment) {
        self.remove_expiry(member);
        self.expiries.insert(member, now);
        self.expiries_by_time.insert((now, member));
        if self.expiries.len() > EXPIRIES_MAX
            && let Some((_, oldest)) = self.expiries_by_time.pop_first()
        {
            self.expiries.remove(&oldest);
        }
    }

    pub(crate) fn remove_expiry(&mut self, member: MemberId) {
        if let Some(at) = self.expiries.remove(&member) {
            self.expiries_by_time.remove(&(at, member));
        }
    }

    pub(crate) fn expiry(&self, member: MemberId) -> Option<Moment> {
        self.expiries.get(&member).copied()
    }
}
