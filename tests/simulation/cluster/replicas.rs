//! Compares the replicas of all partitions, entry by entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_base::ids::{LogId, PartitionId, RaftIndex, ReplicaId, Term, TopicId};
use ottla_log::disk::Disk;
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::{Log, TOPICS};
use ottla_raft::Group;
use ottla_raft::group::Members;

use super::schedule::BROKERS;
use super::sim_cluster::SimCluster;
use crate::sim_broker::SimBroker;

/// The maximum number of bytes per log read.
const READ_BYTES: u64 = 1 << 20;

struct Copy {
    id: PartitionId,
    broker: usize,
    me: ReplicaId,
    members: Members,
    log: Arc<Log>,
}

impl Copy {
    fn of(group: &Group, broker: usize) -> Self {
        let (id, me, members, log) = (
            group.id(),
            group.me(),
            group.members(),
            Arc::clone(group.log()),
        );
        Self {
            id,
            broker,
            me,
            members,
            log,
        }
    }
}

/// Returns an error unless every partition is open on every broker, with the same entries and
/// members.
pub fn compare(room: &SimCluster) -> Result<(), String> {
    let copies = copies(room)?;
    for group in copies.chunk_by(|one, other| one.id == other.id) {
        let id = group[0].id;
        if group.len() != BROKERS {
            return Err(format!("partition {id} is open on {} brokers", group.len()));
        }
        same_members(group)?;
        same_logs(group)?;
    }
    Ok(())
}

/// Returns an error unless every partition is open on exactly the brokers to which it is assigned,
/// with the same entries and members, and every broker has the same controller log.
pub fn compare_assigned(room: &SimCluster) -> Result<(), String> {
    let copies = copies(room)?;
    let first = room.brokers[0].running().expect("its replicas were listed");
    let mut open: BTreeSet<(PartitionId, ReplicaId)> = BTreeSet::new();
    let mut groups = copies.chunk_by(|one, other| one.id == other.id);
    // Reading the logs is expensive, so it comes last.
    for group in groups.clone() {
        let id = group[0].id;
        let last = |copy: &Copy| copy.log.state().last;
        if let Some(copy) = group.iter().find(|copy| last(copy) != last(&group[0])) {
            let (broker, theirs, mine) = (copy.broker + 1, last(copy), last(&group[0]));
            return Err(format!(
                "partition {id}, broker {broker}: its log ends at {theirs:?}, the first broker's at {mine:?}"
            ));
        }
        if id.topic != TopicId::CONTROLLER {
            same_members(group)?;
            open.extend(group.iter().map(|copy| (id, copy.me)));
        }
    }

    let assigned: BTreeSet<(PartitionId, ReplicaId)> = first.controller.read(|state| {
        state
            .brokers()
            .flat_map(|(broker, _)| state.replicas_on(broker))
            .filter(|(id, _)| id.topic != TopicId::CONTROLLER)
            .collect()
    });
    if let Some(replica) = open.symmetric_difference(&assigned).next() {
        return Err(format!("{replica:?} is not both assigned and open"));
    }
    groups.try_for_each(same_logs)
}

/// Returns the open replicas of all groups, sorted by group.
fn copies(room: &SimCluster) -> Result<Vec<Copy>, String> {
    let mut copies: Vec<Copy> = Vec::new();
    for (broker, world) in room.brokers[..room.size()].iter().enumerate() {
        let running = world
            .running()
            .ok_or_else(|| format!("broker {} does not run", broker + 1))?;
        copies.push(Copy::of(running.controller.group(), broker));
        copies.extend(
            running
                .replicas
                .open()
                .iter()
                .map(|replica| Copy::of(replica.group(), broker)),
        );
    }
    copies.sort_by_key(|copy| (copy.id, copy.broker));
    Ok(copies)
}

/// Returns an error unless each replica of a group has exactly these replicas as its voters.
fn same_members(group: &[Copy]) -> Result<(), String> {
    let replicas: BTreeSet<ReplicaId> = group.iter().map(|copy| copy.me).collect();
    for copy in group {
        if copy.members.voters != [replicas.clone()] || !copy.members.learners.is_empty() {
            let (id, broker) = (copy.id, copy.broker + 1);
            return Err(format!(
                "partition {id}, broker {broker}: its members are {:?}",
                copy.members
            ));
        }
    }
    Ok(())
}

fn same_logs(group: &[Copy]) -> Result<(), String> {
    group[1..].iter().try_for_each(|copy| {
        same(&group[0].log, &copy.log)
            .map_err(|what| format!("partition {}, broker {}: {what}", copy.id, copy.broker + 1))
    })
}

fn same(one: &Log, other: &Log) -> Result<(), String> {
    let (mine, theirs) = (one.state(), other.state());
    if mine.last != theirs.last || mine.log_end_offset != theirs.log_end_offset {
        return Err(format!(
            "its log ends at {:?}, the first broker's at {:?}",
            theirs.last, mine.last
        ));
    }
    let after = |purged: Option<LogId>| purged.map_or(0, |id| id.index.0 + 1);
    let mut next = after(mine.purged).max(after(theirs.purged));
    let end = after(mine.last);
    while next < end {
        let range = RaftIndex(next)..RaftIndex(end);
        let read = |log: &Log| {
            log.read_entries(range.clone(), READ_BYTES)
                .map_err(|error| error.to_string())
        };
        let (mine, theirs) = (read(one)?, read(other)?);
        for (mine, theirs) in mine.iter().zip(&theirs) {
            if mine != theirs {
                return Err(format!(
                    "replica-divergence: entry {} is not the first broker's",
                    mine.id.index.0
                ));
            }
            next = mine.id.index.0 + 1;
        }
    }
    Ok(())
}

/// The leader of each partition, and its term.
pub type Leaders = BTreeMap<PartitionId, (Term, usize)>;

/// Returns the leader of each topic partition according to the Raft cores. If several replicas
/// claim leadership, the one with the highest term wins.
pub fn leaders(room: &SimCluster) -> Leaders {
    let mut leaders = Leaders::new();
    for (broker, world) in room.brokers.iter().enumerate() {
        let open = world
            .running()
            .map(|running| running.replicas.open())
            .unwrap_or_default();
        for replica in open.iter().filter(|replica| !replica.coordinates()) {
            if let Some(term) = replica.group().term() {
                let leader = leaders.entry(replica.id()).or_insert((term, broker));
                *leader = (*leader).max((term, broker));
            }
        }
    }
    leaders
}

/// Returns the broker that leads the first partition of the topic.
pub fn leader_of_first(room: &SimCluster) -> Option<usize> {
    let of_first = leaders(room)
        .into_iter()
        .find(|(id, _)| id.partition.0 == 0);
    of_first.map(|(_, (_, broker))| broker)
}

/// Returns how many entries of a broker's partitions are not synced.
pub fn unsynced(world: &SimBroker) -> u64 {
    let Some(running) = world.running() else {
        return 0;
    };
    let behind = |log: &Log| {
        let state = log.state();
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index.0);
        index(state.last) - index(state.flushed)
    };
    running
        .replicas
        .open()
        .iter()
        .map(|replica| behind(replica.log()))
        .sum()
}

/// Returns the log files of all topics' partitions.
pub fn log_files(disk: &MemDisk) -> Vec<String> {
    let names = |dir: &str| disk.list(dir).unwrap_or_default();
    let mut found = Vec::new();
    for topic in names(TOPICS)
        .iter()
        .filter(|topic| topic.name != TopicId::CONTROLLER.to_string())
    {
        for partition in names(&format!("{TOPICS}/{}", topic.name)) {
            let dir = format!("{TOPICS}/{}/{}", topic.name, partition.name);
            let logs = names(&dir)
                .into_iter()
                .filter(|file| file.name.ends_with(".log"));
            found.extend(logs.map(|file| format!("{dir}/{}", file.name)));
        }
    }
    found
}
