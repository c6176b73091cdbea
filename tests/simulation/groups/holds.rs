//! Tracks partition ownership over time, as the members observed it.
//!
//! A member owns a partition from the response that assigns it until the member *sends* the
//! revocation acknowledgment, learns that it was removed, or its session expires. Assigning the
//! partition to another member before then is a `dual-owner` violation. The exception is a member
//! removed by an administrator or by its static successor, which may not know of the removal yet.
//!
//! In a streams group, the claims of [`super::streams`] take the place of partitions.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::events::{Events, LogicalTime, NEVER};
use super::group_set::GroupSet;
use super::{SESSION, streams};

/// A period during which a member owns a partition.
#[derive(Clone, Debug)]
pub struct Ownership {
    pub group: &'static str,
    pub partition: i32,
    pub member: String,
    /// The owner's instance id if it is static, otherwise its member id.
    pub whose: String,
    /// The member's epoch when it got the partition.
    pub epoch: i32,
    /// When the member sent the request whose reply assigned the partition.
    asked: LogicalTime,
    pub from: LogicalTime,
    pub until: LogicalTime,
    /// Whether the member gave the partition up without reporting it, as one that was fenced does.
    is_abandoned: bool,
    began: Instant,
    /// When the member's session runs out, unless it is renewed.
    runs_out: Instant,
}

/// A request that removes a static member.
#[derive(Clone, Debug)]
struct Forced {
    group: &'static str,
    /// The instance id of the member to remove.
    whom: String,
    /// The id of the replacing member, if known.
    by: String,
    sent: LogicalTime,
    told: LogicalTime,
}

/// When a request was sent.
#[derive(Clone, Copy, Debug)]
pub struct Asked {
    pub at: LogicalTime,
    pub time: Instant,
}

/// All current and past partition ownerships.
#[derive(Debug, Default)]
pub struct Holds {
    pub all: Vec<Ownership>,
    open: BTreeMap<(&'static str, String), BTreeMap<i32, usize>>,
    forced: Vec<Forced>,
}

impl Events {
    /// Returns the time of a request that is sent now.
    pub fn ask(&mut self) -> Asked {
        Asked {
            at: self.now(),
            time: Instant::now(),
        }
    }

    /// Records that a member may use these partitions, including those that it already has.
    pub fn holds(
        &mut self,
        group: &'static str,
        member: &str,
        epoch: i32,
        partitions: &BTreeSet<i32>,
        asked: Asked,
    ) {
        let (from, whose) = (self.now(), self.whose(member).to_owned());
        let open = self
            .holds
            .open
            .entry((group, member.to_owned()))
            .or_default();
        for partition in partitions {
            open.entry(*partition).or_insert_with(|| {
                self.holds.all.push(Ownership {
                    group,
                    partition: *partition,
                    member: member.to_owned(),
                    whose: whose.clone(),
                    epoch,
                    asked: asked.at,
                    from,
                    until: NEVER,
                    is_abandoned: false,
                    began: Instant::now(),
                    runs_out: asked.time + SESSION,
                });
                self.holds.all.len() - 1
            });
        }
    }

    /// Renews the session of a member.
    pub fn is_alive(&mut self, group: &'static str, member: &str, asked: Asked) {
        for at in self
            .holds
            .open
            .get(&(group, member.to_owned()))
            .into_iter()
            .flat_map(BTreeMap::values)
        {
            self.holds.all[*at].runs_out = asked.time + SESSION;
        }
    }

    /// Records that a member has only these partitions from now on.
    pub fn keeps(&mut self, group: &'static str, member: &str, partitions: &BTreeSet<i32>) {
        let until = self.now();
        let Some(open) = self.holds.open.get_mut(&(group, member.to_owned())) else {
            return;
        };
        for (_, at) in open.extract_if(.., |partition, _| !partitions.contains(partition)) {
            self.holds.all[at].until = until;
        }
    }

    /// Records that a member has given up everything, without reporting it.
    pub fn abandons(&mut self, group: &'static str, member: &str) {
        for at in self
            .holds
            .open
            .get(&(group, member.to_owned()))
            .into_iter()
            .flat_map(BTreeMap::values)
        {
            self.holds.all[*at].is_abandoned = true;
        }
        self.keeps(group, member, &BTreeSet::new());
    }

    /// Records a request to remove a member, and returns its number.
    pub fn forces(&mut self, group: &'static str, whom: &str, by: &str) -> usize {
        let sent = self.now();
        let (whom, by) = (whom.to_owned(), by.to_owned());
        self.holds.forced.push(Forced {
            group,
            whom,
            by,
            sent,
            told: NEVER,
        });
        self.holds.forced.len() - 1
    }

    /// Records whether removal request `number` succeeded.
    pub fn has_forced(&mut self, number: usize, is_done: bool) {
        let told = self.now();
        let forced = &mut self.holds.forced[number];
        if is_done {
            forced.told = told;
        } else {
            forced.sent = NEVER;
        }
    }
}

impl Holds {
    /// Returns whether a member owns a partition at time `at`, and has owned it since `epoch` or
    /// earlier. Like the coordinator, treats an abandoned partition as owned until another member
    /// gets it.
    pub fn has_had(
        &self,
        group: &str,
        member: &str,
        partition: i32,
        epoch: i32,
        at: LogicalTime,
    ) -> bool {
        let of_partition = || {
            self.all
                .iter()
                .filter(|hold| hold.group == group && hold.partition == partition)
        };
        let is_free = |from: LogicalTime| {
            !of_partition().any(|hold| hold.member != member && (from..at).contains(&hold.from))
        };
        of_partition()
            .filter(|hold| hold.member == member && hold.epoch <= epoch && hold.from < at)
            .any(|hold| at < hold.until || (hold.is_abandoned && is_free(hold.from)))
    }

    /// Finds partitions that two members owned at the same time.
    pub fn violations(&self, found: &mut Vec<String>) {
        let mut of_partition: BTreeMap<(&str, i32), Vec<&Ownership>> = BTreeMap::new();
        for hold in &self.all {
            of_partition
                .entry((hold.group, hold.partition))
                .or_default()
                .push(hold);
        }
        for holds in of_partition.values() {
            for (n, later) in holds.iter().enumerate() {
                // A static member of a streams group cannot be replaced while it runs.
                let is_streams = GroupSet::is_streams(later.group);
                let both = |hold: &&&Ownership| {
                    let is_held = later.from < hold.until && later.began < hold.runs_out;
                    let is_other = is_streams || hold.whose != later.whose;
                    is_other && is_held && !self.is_forced(hold, later.from)
                };
                if let Some(hold) = holds[..n].iter().find(both) {
                    let what = match is_streams {
                        true => streams::conflict(later.partition),
                        false => "dual-owner".to_owned(),
                    };
                    found.push(format!("{what}: given to {later:?}, held by {hold:?}"));
                }
            }
        }
    }

    fn is_forced(&self, hold: &Ownership, by: LogicalTime) -> bool {
        let concerns = |forced: &&Forced| {
            forced.group == hold.group && forced.whom == hold.whose && forced.by != hold.member
        };
        self.forced
            .iter()
            .filter(concerns)
            .any(|forced| hold.asked < forced.told && forced.sent < by)
    }

    /// Returns how often a partition passed from one member to another.
    pub fn passed_on(&self) -> usize {
        let mut last: BTreeMap<(&str, i32), &str> = BTreeMap::new();
        let mut count = 0;
        for hold in &self.all {
            let before = last.insert((hold.group, hold.partition), hold.whose.as_str());
            count += usize::from(before.is_some_and(|before| before != hold.whose));
        }
        count
    }
}
