//! Finds violations in the observations of group clients. Violations carry the ids from
//! `docs/internals/invariants.md`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::error_code::ErrorCode;

use super::anew::EpochRestarts;
use super::events::{Commit, Events, Joined, LogicalTime, NEVER, Over, Seen, who};
use super::group_set::GroupSet;

pub fn violations(events: &Events) -> Vec<String> {
    let mut found = events.found.clone();
    let (visible, anew) = (visible(events), EpochRestarts::of(events));
    offsets(events, &visible, &mut found);
    zombies(events, &visible, &anew, &mut found);
    shares(events, &mut found);
    generations(events, &anew, &mut found);
    epochs(events, &anew, &mut found);
    events.holds.violations(&mut found);
    found
}

/// Returns whether a commit may have been applied despite this error. Clients retry such errors.
pub fn is_maybe(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::COORDINATOR_NOT_AVAILABLE | ErrorCode::NOT_COORDINATOR
    )
}

/// Returns the time by which each commit was known to be applied, because it was acknowledged or a
/// client read its offset.
fn visible(events: &Events) -> Vec<LogicalTime> {
    let acked = |commit: &Commit| {
        commit
            .told
            .filter(|(_, code)| !code.is_error())
            .map_or(NEVER, |(at, _)| at)
    };
    let mut visible: Vec<LogicalTime> = events.commits.iter().map(acked).collect();
    for seen in &events.seen {
        if let Some(number) = number(events, seen) {
            visible[number] = visible[number].min(seen.told);
        }
    }
    visible
}

/// Returns the number of the commit that a client read.
fn number(events: &Events, seen: &Seen) -> Option<usize> {
    let (offset, stored) = seen.found.as_ref()?;
    let number = stored
        .parse::<usize>()
        .ok()
        .filter(|number| *number < events.commits.len())?;
    let commit = &events.commits[number];
    let is_it = commit.group == seen.group
        && commit.partition == seen.partition
        && commit.offset == *offset;
    is_it.then_some(number)
}

/// The commits of one group and partition, ordered by when they were known to be applied. Each
/// entry holds that time, the latest send time so far, and the number of the commit sent at that
/// send time.
type Latest = Vec<(LogicalTime, LogicalTime, usize)>;

fn latest(events: &Events, visible: &[LogicalTime]) -> BTreeMap<(&'static str, i32), Latest> {
    let mut latest: BTreeMap<(&'static str, i32), Latest> = BTreeMap::new();
    let known = events
        .commits
        .iter()
        .zip(visible)
        .enumerate()
        .filter(|(_, (_, by))| **by != NEVER);
    for (number, (commit, by)) in known {
        latest
            .entry((commit.group, commit.partition))
            .or_default()
            .push((*by, commit.sent, number));
    }
    for commits in latest.values_mut() {
        commits.sort_unstable();
        for n in 1..commits.len() {
            if commits[n - 1].1 > commits[n].1 {
                (commits[n].1, commits[n].2) = (commits[n - 1].1, commits[n - 1].2);
            }
        }
    }
    latest
}

/// Checks that no read returns a commit that was already known to be overwritten. Each partition's
/// offset must behave as a single register.
fn offsets(events: &Events, visible: &[LogicalTime], found: &mut Vec<String>) {
    let latest = latest(events, visible);
    for seen in &events.seen {
        let place = format!(
            "group {} partition {} at {}..{}",
            seen.group, seen.partition, seen.sent, seen.told
        );
        // The time by which the returned commit had completed. A commit without a response may be
        // applied at any time.
        let over = match (number(events, seen), &seen.found) {
            (None, Some(shown)) => {
                found.push(format!(
                    "group-offset-regress: {place} shows {shown:?}, which no client committed"
                ));
                continue;
            }
            (None, None) => 0,
            (Some(number), _) => match events.commits[number].told {
                Some((_, code)) if code.is_error() && !is_maybe(code) => {
                    found.push(format!(
                        "group-offset-regress: {place} shows commit {number}, refused with \
                         {code:?}"
                    ));
                    continue;
                }
                Some((at, code)) if !code.is_error() => at,
                _ => NEVER,
            },
        };
        let before = latest
            .get(&(seen.group, seen.partition))
            .map(Vec::as_slice)
            .unwrap_or_default();
        let known = before.partition_point(|(by, _, _)| *by < seen.sent);
        if let Some((_, sent, number)) = known.checked_sub(1).map(|last| before[last])
            && over < sent
        {
            let later = &events.commits[number];
            found.push(format!(
                "group-offset-regress: {place} shows {:?}, but {later:?} was done before",
                seen.found
            ));
        }
    }
}

/// Checks that no commit was accepted if it was sent after its generation ended or its member was
/// removed.
fn zombies(
    events: &Events,
    visible: &[LogicalTime],
    anew: &EpochRestarts,
    found: &mut Vec<String>,
) {
    let mut out: BTreeMap<(&str, &str, u32), LogicalTime> = BTreeMap::new();
    for removed in &events.removed {
        let at = out
            .entry((removed.group, removed.member.as_str(), removed.life))
            .or_insert(NEVER);
        *at = removed.told.min(*at);
    }
    for (number, commit) in events.commits.iter().enumerate() {
        if visible[number] == NEVER || commit.generation < 0 {
            continue;
        }
        let is_later = |joined: &&Joined| {
            let concerns = joined.group == commit.group
                && (joined.leader.is_some() || joined.member == commit.member);
            concerns && joined.generation > commit.generation && joined.told < commit.sent
        };
        // At an old epoch, a member may commit partitions that it has owned since that epoch
        // (KIP-1251).
        let Commit {
            group,
            member,
            partition,
            generation,
            sent,
            ..
        } = commit;
        let is_later = |joined: &&Joined| {
            let may = || {
                events
                    .holds
                    .has_had(group, member, *partition, *generation, *sent)
            };
            let is_over = joined.leader.is_some() && !anew.is_between(group, joined.told, *sent);
            is_later(joined) && (is_over || (joined.leader.is_none() && !may()))
        };
        if let Some(joined) = events.joined.iter().find(is_later) {
            found.push(format!(
                "zombie-commit: {number} {commit:?} was taken after {joined:?}"
            ));
        }
        if anew.is_of_before(events, commit) {
            found.push(format!(
                "zombie-commit: {number} {commit:?} was taken after the group began anew"
            ));
        }
        let is_over = |over: &&Over| {
            over.group == commit.group
                && over.generation == commit.generation
                && over.told < commit.sent
        };
        if let Some(over) = events.over.iter().find(is_over) {
            found.push(format!(
                "zombie-commit: {number} {commit:?} was taken after {over:?}"
            ));
        }
        // A member that replaced its successor and rejoined at the same epoch is indistinguishable
        // from its earlier membership.
        let is_back = |joined: &&Joined| {
            let concerns = joined.group == commit.group && joined.member == commit.member;
            concerns && joined.life > commit.life && joined.generation == commit.generation
        };
        let out = out
            .get(&(commit.group, commit.member.as_str(), commit.life))
            .filter(|at| **at < commit.sent);
        if let Some(at) = out.filter(|_| !events.joined.iter().any(|joined| is_back(&joined))) {
            found.push(format!(
                "zombie-commit: {number} {commit:?} was taken of a member that was out at {at}"
            ));
        }
    }
}

/// Checks that a partition has one owner in a generation, and that no generation gets the
/// assignments of another.
fn shares(events: &Events, found: &mut Vec<String>) {
    let mut owners: BTreeMap<(&str, i32, i32), &str> = BTreeMap::new();
    for share in &events.shares {
        if let Some(made_for) = share
            .made_for
            .filter(|made_for| *made_for != share.generation)
        {
            found.push(format!(
                "dual-owner: a share of generation {made_for} is given out again: {share:?}"
            ));
        }
        // In the consumer protocol, members reach an epoch one by one. Another check covers them.
        if !GroupSet::is_classic(share.group) {
            continue;
        }
        for partition in &share.partitions {
            let owner = owners
                .entry((share.group, share.generation, *partition))
                .or_insert(who(&share.member));
            if *owner != who(&share.member) {
                found.push(format!(
                    "dual-owner: partition {partition} is {owner}'s already: {share:?}"
                ));
            }
        }
    }
}

/// Checks that each generation has one leader and is never reused after it ends.
fn generations(events: &Events, anew: &EpochRestarts, found: &mut Vec<String>) {
    let mut leaders: BTreeMap<(&str, usize, i32), &str> = BTreeMap::new();
    // The lowest valid generation of each group, and the time from which that bound applies.
    let mut least: Vec<(&str, i32, LogicalTime)> = Vec::new();
    least.extend(
        events
            .joined
            .iter()
            .map(|joined| (joined.group, joined.generation, joined.told)),
    );
    least.extend(
        events
            .over
            .iter()
            .map(|over| (over.group, over.generation + 1, over.told)),
    );
    for joined in &events.joined {
        // A classic member in a consumer group has an id from the coordinator, which does not
        // contain the instance id.
        let Some(led_by) = joined.leader.as_deref().map(|leader| events.whose(leader)) else {
            continue;
        };
        let times = anew.times(joined.group, joined.told);
        let leader = leaders
            .entry((joined.group, times, joined.generation))
            .or_insert(led_by);
        if *leader != led_by {
            found.push(format!(
                "dual-owner: generation {} is {leader}'s already: {joined:?}",
                joined.generation
            ));
        }
        let is_before = |group: &str, told: LogicalTime| {
            group == joined.group
                && told < joined.sent
                && !anew.is_between(group, told, joined.sent)
        };
        let before = least
            .iter()
            .filter(|(group, _, told)| is_before(group, *told));
        if let Some(before) = before
            .map(|(_, least, _)| *least)
            .max()
            .filter(|least| *least > joined.generation)
        {
            found.push(format!(
                "dual-owner: there was a generation {before} before {joined:?}"
            ));
        }
    }
}

/// A group, a member (`None` for the group itself), and the group's number of epoch restarts.
type Whose<'a> = (&'a str, Option<&'a str>, usize);

/// Checks that a consumer group's epoch never decreases, nor a member's epoch while it is in the
/// group.
fn epochs(events: &Events, anew: &EpochRestarts, found: &mut Vec<String>) {
    let mut last: BTreeMap<(&str, &str, u32), i32> = BTreeMap::new();
    for joined in events
        .joined
        .iter()
        .filter(|joined| joined.leader.is_none())
    {
        let last = last
            .entry((joined.group, &joined.member, joined.life))
            .or_insert(joined.generation);
        if joined.generation < *last {
            found.push(format!("epoch-regress: it was {last} before {joined:?}"));
        }
        *last = joined.generation;
    }
    // When each epoch was known, and the highest epoch known by then.
    let mut known: BTreeMap<Whose<'_>, Vec<(LogicalTime, i32)>> = BTreeMap::new();
    for joined in events
        .joined
        .iter()
        .filter(|joined| joined.leader.is_none())
    {
        let whose = (
            joined.group,
            Some(joined.member.as_str()),
            anew.times(joined.group, joined.told),
        );
        known
            .entry(whose)
            .or_default()
            .push((joined.told, joined.generation));
    }
    for shown in &events.shown {
        let whose = (
            shown.group,
            shown.member.as_deref(),
            anew.times(shown.group, shown.told),
        );
        known
            .entry(whose)
            .or_default()
            .push((shown.told, shown.epoch));
    }
    for of_one in known.values_mut() {
        of_one.sort_unstable();
        for n in 1..of_one.len() {
            of_one[n].1 = of_one[n].1.max(of_one[n - 1].1);
        }
    }
    // A static member that has left temporarily has no epoch.
    for shown in events.shown.iter().filter(|shown| shown.epoch >= 0) {
        let of_one = &known[&(
            shown.group,
            shown.member.as_deref(),
            anew.times(shown.group, shown.told),
        )];
        let before = of_one.partition_point(|(told, _)| *told < shown.sent);
        if let Some((_, before)) = before
            .checked_sub(1)
            .map(|last| of_one[last])
            .filter(|(_, it)| *it > shown.epoch)
        {
            found.push(format!("epoch-regress: it was {before} before {shown:?}"));
        }
    }
}

/// Counts of the situations that a run exercised.
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage {
    /// Commits that were acknowledged.
    pub acked: usize,
    /// Rejected commits from old generations or removed members.
    pub zombies_refused: usize,
    /// Commits with an unknown outcome.
    pub maybe: usize,
    /// Offsets that were read.
    pub seen: usize,
    /// Generations that members learned of.
    pub generations: usize,
    /// Generations in which several members had assignments.
    pub shared: usize,
    /// How often a static member received a generation's assignment under a new member id.
    pub replaced: usize,
    /// How often a member left or was removed from its group.
    pub removed: usize,
    /// Requests without a response.
    pub lost: usize,
    /// Consumer protocol epochs that members learned of.
    pub epochs: usize,
    /// Partitions that passed from one member to another, in the consumer protocol.
    pub passed_on: usize,
    /// Accepted commits at an old epoch, of partitions that the member had kept.
    pub kept: usize,
    /// How often a member of the consumer protocol was fenced.
    pub fenced: usize,
    /// How often a standby task, and a warm-up task, became active on its member.
    pub promoted: usize,
    pub warmed_up: usize,
}

impl Coverage {
    /// Returns whether every counter is at least its value in `least`.
    pub fn has(&self, least: Self) -> bool {
        let all = |of: &Self| {
            let Self {
                acked,
                zombies_refused,
                maybe,
                seen,
                generations,
                shared,
                replaced,
                removed,
                lost,
                ..
            } = *of;
            let Self {
                epochs,
                passed_on,
                kept,
                fenced,
                promoted,
                warmed_up,
                ..
            } = *of;
            [
                acked,
                zombies_refused,
                maybe,
                seen,
                generations,
                shared,
                replaced,
                removed,
                lost,
                epochs,
                passed_on,
                kept,
                fenced,
                promoted,
                warmed_up,
            ]
        };
        all(self)
            .iter()
            .zip(all(&least))
            .all(|(seen, least)| *seen >= least)
    }
}

pub fn coverage(events: &Events) -> Coverage {
    let count = |wanted: &dyn Fn(&Commit) -> bool| {
        events
            .commits
            .iter()
            .filter(|commit| wanted(commit))
            .count()
    };
    let zombie = [
        ErrorCode::ILLEGAL_GENERATION,
        ErrorCode::STALE_MEMBER_EPOCH,
        ErrorCode::UNKNOWN_MEMBER_ID,
        ErrorCode::FENCED_INSTANCE_ID,
    ];
    let has_later = |commit: &&Commit| {
        let is_later = |joined: &&Joined| {
            joined.leader.is_none()
                && joined.member == commit.member
                && joined.generation > commit.generation
        };
        events
            .joined
            .iter()
            .filter(is_later)
            .any(|joined| joined.told < commit.sent)
    };
    let mut members: BTreeMap<(&str, i32), BTreeSet<&str>> = BTreeMap::new();
    let mut ids: BTreeMap<(&str, i32, &str), BTreeSet<&str>> = BTreeMap::new();
    for share in &events.shares {
        members
            .entry((share.group, share.generation))
            .or_default()
            .insert(who(&share.member));
        ids.entry((share.group, share.generation, who(&share.member)))
            .or_default()
            .insert(&share.member);
    }
    Coverage {
        acked: count(&|commit| commit.told.is_some_and(|(_, code)| !code.is_error())),
        zombies_refused: count(&|commit| {
            commit.told.is_some_and(|(_, code)| zombie.contains(&code))
        }),
        maybe: count(&|commit| commit.told.is_none_or(|(_, code)| is_maybe(code))),
        seen: events.seen.len(),
        generations: members.len(),
        shared: members.values().filter(|members| members.len() > 1).count(),
        replaced: ids.values().map(|ids| ids.len() - 1).sum(),
        removed: events.removed.len(),
        lost: events.lost,
        epochs: events
            .joined
            .iter()
            .filter(|joined| joined.leader.is_none())
            .count(),
        passed_on: events.holds.passed_on(),
        kept: count(&|commit| {
            commit.told.is_some_and(|(_, code)| !code.is_error()) && has_later(&commit)
        }),
        fenced: events.fenced,
        promoted: events.promoted,
        warmed_up: events.warmed_up,
    }
}
