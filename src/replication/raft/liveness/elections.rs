//! Schedules elections for leaderless groups. Groups that clients wait for go first, and idle groups
//! follow at a limited rate.

use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId};

use super::detector::Liveness;
use super::election_queue::{Campaign, Priority};
use super::group::IN_USE_FOR;

/// The wait after each of the first two attempts, and between the turns of a group's voters. The
/// wait doubles after each later attempt, and up to half of it is added at random.
pub(super) const RETRY: Duration = Duration::from_millis(100);
const RETRY_DOUBLINGS_MAX: u32 = 4;
/// A degraded or stopping broker leaves this many more turns to the others.
const UNFIT_TURNS: u32 = 5;
/// A candidate waits this much longer than its own promise, so that the other voters' promises
/// have ended too.
const PROMISE_MARGIN: Duration = Duration::from_millis(10);
/// How long the other voters leave a new group to its preferred leader, for each group that was
/// created with it.
const FIRST_LEADER_PATIENCE: Duration = Duration::from_millis(10);

/// The maximum number of elections that start in one tick.
const ELECTIONS_PER_TICK: usize = 16;
/// The maximum number of elections in progress. With more, vote requests would queue until they
/// time out. Groups that are not urgent may use half of them.
pub(super) const ELECTIONS_OPEN_MAX: usize = 256;
/// An election counts as in progress until the group has a leader, but at most for this long,
/// because a refused pre-vote has no visible outcome.
pub(super) const OPEN_FOR: Duration = Duration::from_millis(500);
/// Idle groups wait for this many attempts of an urgent group, which may be unable to elect a leader.
const BLOCKING_ATTEMPTS: u32 = 4;

/// With more leaderless groups than this, idle groups are elected at a limited rate.
pub(super) const BACKLOG_MIN: usize = 64;
/// The limits on elections of idle groups during a backlog.
pub(super) const IDLE_OPEN_MAX: usize = 16;
const IDLE_INTERVAL: Duration = Duration::from_millis(5);
const IDLE_BURST: u32 = 4;
/// A backlog waits this long, so that clients can find the new leaders of their groups first.
pub(super) const BACKLOG_DELAY: Duration = Duration::from_secs(1);

impl Liveness {
    /// Records a client's request for a group. Its election becomes urgent, and its leader keeps
    /// its lease short. Returns whether the group has a local replica and no working leader.
    pub(crate) fn note_use(&mut self, group: PartitionId, now: Duration) -> bool {
        let Some(state) = self.groups.get_mut(&group) else {
            return false;
        };
        state.in_use_until = now + IN_USE_FOR;
        self.hasten_heartbeats(group);
        let is_leaderless = !self.has_leader(group);
        if is_leaderless {
            self.leader_checks.push(group, true);
        }
        is_leaderless
            || (self.health.is_degraded() && self.claims(group) && !self.has_lease(group, now))
    }

    /// Lets this replica campaign before the other voters, because writes wait for it.
    pub(crate) fn campaign_first(&mut self, group: PartitionId, now: Duration) {
        if let Some(state) = self
            .groups
            .get_mut(&group)
            .filter(|it| it.awaited_until <= now)
        {
            state.awaited_until = now + self.timing.extend(OPEN_FOR);
            if self
                .elections
                .get(group)
                .is_some_and(|it| it.attempts == 0 && it.at == it.retry_at)
            {
                self.elections.remove(group);
            }
        }
        self.note_use(group, now);
    }

    /// Returns the time between the turns of a group's voters, which must cover a round trip.
    fn turn(&self) -> Duration {
        RETRY + self.timing.extra() / 2
    }

    /// Marks a group as a coordinator's, whose election is always urgent.
    pub(crate) fn set_coordinator(&mut self, group: PartitionId) {
        if let Some(state) = self.groups.get_mut(&group) {
            state.is_coordinator = true;
            self.check_leader(group);
        }
    }

    /// Lets a replica campaign whose removal may be uncommitted. Otherwise its longer log could block
    /// every other candidate. The Raft core ignores a mere learner's campaign.
    pub(crate) fn allow_campaign(&mut self, group: PartitionId) {
        if let Some(state) = self.groups.get_mut(&group) {
            state.may_be_voter = true;
            self.check_leader(group);
        }
    }

    /// Marks a group as one of `count` newly created groups, so that its preferred leader has time
    /// to be elected.
    pub fn set_new(&mut self, group: PartitionId, count: usize) {
        if let Some(state) = self.groups.get_mut(&group) {
            state.created_with = u32::try_from(count).unwrap_or(u32::MAX);
            self.elections.remove(group);
            self.check_leader(group);
        }
    }

    /// Queues, reprioritizes or cancels the election of a group whose leader may have changed.
    pub(super) fn schedule_election(
        &mut self,
        group: PartitionId,
        now: Duration,
        draw: &mut impl FnMut(u64) -> u64,
    ) {
        let is_voter = self
            .groups
            .get(&group)
            .is_some_and(|it| self.leases.voters(group).contains(self.me) || it.may_be_voter);
        if !is_voter || self.has_leader(group) {
            return self.elections.remove(group);
        }
        let (priority, before) = (self.priority(group), self.elections.get(group));
        if before.is_some_and(|before| before.priority <= priority) {
            return;
        }

        let campaign = match before {
            Some(before) if self.elections.open.contains_key(&group) => {
                Campaign { priority, ..before }
            }
            _ => {
                let at = self.first_attempt(group, priority, now, draw);
                Campaign {
                    priority,
                    at,
                    retry_at: at,
                    attempts: 0,
                }
            }
        };
        self.elections.set(group, campaign);
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.elections.len() > BACKLOG_MIN
    }

    /// Gives the preceding voters more time in the groups that were queued just before a backlog.
    /// Metadata is about to report those voters as leaders.
    pub(super) fn delay_later_turns(&mut self) {
        let first = self
            .elections
            .due(Priority::Idle, Duration::MAX)
            .take(BACKLOG_MIN + 1);
        for group in first.collect::<Vec<_>>() {
            let mut campaign = self.elections.get(group).expect("the group is queued");
            campaign.at += BACKLOG_DELAY * self.rank(group);
            campaign.retry_at = campaign.at;
            self.elections.set(group, campaign);
        }
    }

    /// Returns whether writes wait for this replica's election, and it should be left to try first.
    pub(crate) fn is_awaited(&self, group: PartitionId) -> bool {
        self.groups
            .get(&group)
            .is_some_and(|it| self.last_tick < it.awaited_until)
    }

    fn priority(&self, group: PartitionId) -> Priority {
        let state = &self.groups[&group];
        let is_ignored = self.flaws.has(Flaw::ElectionRequestsIgnored);
        if group == PartitionId::CONTROLLER {
            Priority::Controller
        } else if (self.is_urgent(group) && !is_ignored) || self.is_only_voter(group) {
            Priority::Urgent
        } else if state.created_with > 0 && !self.was_led(group) {
            Priority::New
        } else {
            Priority::Idle
        }
    }

    /// Returns when to campaign first: after the promises to the last leader have ended, and after
    /// the voters that precede this one have had their turn.
    fn first_attempt(
        &self,
        group: PartitionId,
        priority: Priority,
        now: Duration,
        draw: &mut impl FnMut(u64) -> u64,
    ) -> Duration {
        let state = &self.groups[&group];
        if self.is_only_voter(group) {
            return now;
        }
        let promises = self.leases.promises().for_group(group).map(|(_, end)| end);
        let promised = promises.max().unwrap_or_default() + PROMISE_MARGIN;

        let rank = self.rank(group);
        let preferred = state.order.first().filter(|first| **first != self.me);
        let awaits_preferred =
            !self.was_led(group) && preferred.is_some_and(|it| self.can_lead(*it));
        let backlog = u32::try_from(self.elections.len().saturating_sub(BACKLOG_MIN));
        let delay = match (priority, backlog.unwrap_or(u32::MAX)) {
            _ if awaits_preferred && state.created_with > 0 => {
                FIRST_LEADER_PATIENCE * state.created_with
            }
            // The preceding voters have a similar backlog to work through.
            (Priority::Idle, backlog @ 1..) => {
                BACKLOG_DELAY + (OPEN_FOR + IDLE_INTERVAL * 2 * backlog) * rank
            }
            // A stopping leader has withdrawn its claim for a transfer, which a campaign would disturb.
            _ if self
                .leases
                .voters(group)
                .iter()
                .any(|it| self.health(it).is_stopping) =>
            {
                self.timing.extend(OPEN_FOR)
            }
            _ => Duration::ZERO,
        };
        promised.max(self.inherited_promises_end()).max(now + delay)
            + self.turn() * rank
            + jitter(PROMISE_MARGIN / 2, draw)
    }

    fn rank(&self, group: PartitionId) -> u32 {
        let (state, voters) = (&self.groups[&group], self.leases.voters(group));
        if !self.can_lead(self.me) {
            return UNFIT_TURNS
                + state.rank(group, voters, self.me, |broker| self.is_alive(broker));
        }
        let is_awaited = self.is_awaited(group);
        state.rank(group, voters, self.me, |broker| {
            !is_awaited && self.can_lead(broker)
        })
    }

    /// Campaigns earlier in the groups in which `failed` has voters. One of those may have been
    /// about to win.
    pub(super) fn advance_elections(
        &mut self,
        failed: &[BrokerId],
        now: Duration,
        draw: &mut impl FnMut(u64) -> u64,
    ) {
        if failed.is_empty() {
            return;
        }
        let queued = |priority| self.elections.due(priority, Duration::MAX);
        let groups: Vec<PartitionId> = [Priority::Controller, Priority::Urgent, Priority::New]
            .into_iter()
            .flat_map(queued)
            .chain(queued(Priority::Idle).take(BACKLOG_MIN))
            .filter(|group| {
                failed
                    .iter()
                    .any(|it| self.leases.voters(*group).contains(*it))
            })
            .collect();
        for group in groups {
            let campaign = self.elections.get(group).expect("the group is queued");
            let at = self.first_attempt(group, campaign.priority, now, draw);
            let (at, retry_at) = (campaign.at.min(at), campaign.retry_at.min(at));
            self.elections.set(
                group,
                Campaign {
                    at,
                    retry_at,
                    ..campaign
                },
            );
        }
    }

    /// Postpones the next attempt while a vote is in progress, because a new term would discard it.
    pub(super) fn await_vote(&mut self, group: PartitionId) {
        if let Some(campaign) = self.elections.get(group) {
            let at = campaign
                .at
                .max(self.last_tick + self.timing.extend(OPEN_FOR));
            self.elections.set(group, Campaign { at, ..campaign });
        }
    }

    /// Records that a vote in progress has failed, so that the next attempt need not wait for it.
    pub(crate) fn vote_failed(&mut self, group: PartitionId) {
        if let Some(campaign) = self.elections.get(group) {
            let at = campaign.retry_at;
            self.elections.set(group, Campaign { at, ..campaign });
        }
    }

    /// Returns the groups in which to campaign now.
    pub(super) fn start_elections(
        &mut self,
        now: Duration,
        draw: &mut impl FnMut(u64) -> u64,
    ) -> Vec<PartitionId> {
        self.elections.open.retain(|_, until| now < *until);
        let mut started = Vec::new();
        for priority in [
            Priority::Controller,
            Priority::Urgent,
            Priority::New,
            Priority::Idle,
        ] {
            let has_backlog = self.has_backlog();
            let is_limited = priority == Priority::Idle && has_backlog;
            if is_limited && self.has_blocking_election() {
                break;
            }
            let open_max = match priority {
                Priority::Controller => usize::MAX,
                Priority::Urgent => ELECTIONS_OPEN_MAX,
                Priority::Idle if is_limited => IDLE_OPEN_MAX,
                Priority::New | Priority::Idle => ELECTIONS_OPEN_MAX / 2,
            };

            let due: Vec<_> = self
                .elections
                .due(priority, now)
                .take(ELECTIONS_OPEN_MAX)
                .collect();
            for group in due {
                let has_majority = self
                    .leases
                    .voters(group)
                    .has_majority(|broker| self.is_alive(broker));
                if !has_majority && priority >= Priority::New {
                    self.elections.remove(group);
                    self.elections.parked.insert(group);
                    continue;
                }
                // An election that needs no other broker, or reaches none, causes little work.
                let is_counted = has_majority && !self.is_only_voter(group);
                let is_full = is_counted && self.elections.open.len() >= open_max;
                if started.len() == ELECTIONS_PER_TICK
                    || (is_limited && now < self.elections.next_idle)
                {
                    break;
                }
                // During a backlog, a slow pre-vote is more likely than a refused one.
                let must_wait = match self.elections.open.contains_key(&group) {
                    true => has_backlog && priority >= Priority::New,
                    false => is_full,
                };
                if must_wait {
                    continue;
                }

                if is_limited {
                    let earliest = now.saturating_sub(IDLE_INTERVAL * (IDLE_BURST - 1));
                    self.elections.next_idle =
                        self.elections.next_idle.max(earliest) + IDLE_INTERVAL;
                }
                if is_counted {
                    self.elections
                        .open
                        .insert(group, now + self.timing.extend(OPEN_FOR));
                }
                self.record_attempt(group, now, draw);
                started.push(group);
            }
        }
        started
    }

    fn has_blocking_election(&self) -> bool {
        let mut open = self
            .elections
            .open
            .keys()
            .filter_map(|it| self.elections.get(*it));
        open.any(|it| it.priority <= Priority::Urgent && it.attempts <= BLOCKING_ATTEMPTS)
    }

    fn record_attempt(
        &mut self,
        group: PartitionId,
        now: Duration,
        draw: &mut impl FnMut(u64) -> u64,
    ) {
        let before = self.elections.get(group).expect("the group is queued");
        let wait = self.timing.extra() / 2
            + RETRY * 2u32.pow(before.attempts.saturating_sub(1).min(RETRY_DOUBLINGS_MAX));
        let at = now + wait + self.turn() * self.rank(group) + jitter(RETRY / 2, draw);
        let campaign = Campaign {
            // A group that clients have given up on must not keep its core busy.
            priority: self.priority(group),
            at,
            retry_at: at,
            attempts: before.attempts.saturating_add(1),
        };
        self.elections.set(group, campaign);
    }
}

fn jitter(below: Duration, draw: &mut impl FnMut(u64) -> u64) -> Duration {
    let below = u64::try_from(below.as_millis()).expect("a constant fits");
    Duration::from_millis(draw(below))
}
