//! The state of a [`MemDisk`](crate::disk::mem_disk::MemDisk): its files and directory entries, and
//! which of them survive a power failure.
//!
//! # Invariants
//! - The durable entries of a directory change only when a `sync_dir` completes a [`NameChange`].
//! - A rename is atomic: after a power failure, the file has either its old or its new name, never
//!   both or neither.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

use ottla_base::ids::Timestamp;

use crate::disk::args::split;
use crate::disk::mem_disk::file::FileNode;
use crate::disk::mem_disk::random::{Rng, Survival, Trace};

/// The ID of a file or directory, like an inode number.
pub(super) type NodeId = u64;
/// The location of a directory entry: the parent directory and the name.
type Slot = (NodeId, String);

const ROOT: NodeId = 0;

/// A directory, with the entries visible to the process and the entries stored on the device.
#[derive(Clone, Debug, Default)]
pub(super) struct DirNode {
    pub(super) now: BTreeMap<String, NodeId>,
    durable: BTreeMap<String, NodeId>,
}

#[derive(Clone, Debug)]
pub(super) enum Node {
    File(FileNode),
    Dir(DirNode),
}

/// A directory entry change that is not durable yet: a creation (no `from`), a removal (no `to`) or
/// a rename.
#[derive(Clone, Debug)]
struct NameChange {
    node: NodeId,
    from: Option<Slot>,
    to: Option<Slot>,
    from_synced: bool,
    to_synced: bool,
    /// Whether a failed sync has marked the change as clean, so that no later sync will write it.
    forgotten: bool,
}

impl NameChange {
    fn is_complete(&self) -> bool {
        !self.forgotten
            && (self.from.is_none() || self.from_synced)
            && (self.to.is_none() || self.to_synced)
    }

    fn touches(&self, dir: NodeId) -> bool {
        [&self.from, &self.to]
            .into_iter()
            .flatten()
            .any(|slot| slot.0 == dir)
    }
}

type OnCut = Box<dyn FnOnce() + Send>;

/// The I/O counters of a disk since it was created or restarted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The number of mutating operations so far, which is also the index of the next one.
    pub ops: u64,
    /// The number of file and directory syncs so far, which is also the index of the next one.
    pub syncs: u64,
    /// The number of directory syncs.
    pub dir_syncs: u64,
    /// The number of bytes written by successful writes.
    pub bytes_written: u64,
    /// The number of bytes read with `DiskFile::read_at` and `DiskFile::read_direct`.
    pub bytes_read: u64,
    /// The number of failed syncs.
    pub failed_syncs: u64,
}

/// Whether the disk is operational, and if not, why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Power {
    On,
    /// The power was cut. [`State::after_power_cut`] chooses what survives.
    Cut,
    /// The process was killed. The next process sees the complete state.
    Killed,
    /// The state has moved to the next process's disk.
    Gone,
}

pub(super) struct State {
    nodes: BTreeMap<NodeId, Node>,
    next_node: NodeId,
    unsynced: Vec<NameChange>,
    pub(super) rng: Rng,
    pub(super) trace: Trace,
    pub(super) counters: Counters,
    pub(super) power: Power,
    pub(super) cut_at: Option<u64>,
    pub(super) kill_at: Option<u64>,
    /// A path suffix. The power is cut during the next write to a file that matches it.
    pub(super) cut_in_write: Option<String>,
    /// Whether the power is cut during the current operation.
    pub(super) cuts_now: bool,
    pub(super) on_cut: Option<OnCut>,
    pub(super) fail_sync_at: Option<u64>,
    /// Whether a sync has failed. All later syncs by this process are rejected.
    pub(super) sync_failed: bool,
    /// Whether the device fails permanently when the scheduled sync fails.
    pub(super) dies: bool,
    pub(super) sync_is_noop: bool,
    pub(super) dir_sync_is_noop: bool,
    /// Whether a power failure loses all unsynced data.
    pub(super) merciless: bool,
    pub(super) capacity_bytes: Option<u64>,
    /// The number of upcoming directory removals that will fail.
    pub(super) refused_removals: u64,
    /// The modification time reported for all files.
    pub(super) modified: Option<Timestamp>,
    pub(super) locks: BTreeSet<NodeId>,
}

impl State {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            nodes: BTreeMap::from([(ROOT, Node::Dir(DirNode::default()))]),
            next_node: ROOT + 1,
            unsynced: Vec::new(),
            rng: Rng::new(seed),
            trace: Trace::new(),
            counters: Counters::default(),
            power: Power::On,
            cut_at: None,
            kill_at: None,
            cut_in_write: None,
            cuts_now: false,
            on_cut: None,
            fail_sync_at: None,
            sync_failed: false,
            dies: false,
            sync_is_noop: false,
            dir_sync_is_noop: false,
            merciless: false,
            capacity_bytes: None,
            refused_removals: 0,
            modified: None,
            locks: BTreeSet::new(),
        }
    }

    // ---- names ----

    pub(super) fn dir(&self, path: &str) -> io::Result<NodeId> {
        let mut at = ROOT;
        for part in path.split('/').filter(|part| !part.is_empty()) {
            at = *self
                .dir_node(at)?
                .now
                .get(part)
                .ok_or(ErrorKind::NotFound)?;
        }
        self.dir_node(at).map(|_| at)
    }

    pub(super) fn dir_node(&self, id: NodeId) -> io::Result<&DirNode> {
        match self.nodes.get(&id) {
            Some(Node::Dir(dir)) => Ok(dir),
            _ => Err(ErrorKind::NotADirectory.into()),
        }
    }

    fn dir_mut(&mut self, id: NodeId) -> &mut DirNode {
        match self.nodes.get_mut(&id) {
            Some(Node::Dir(dir)) => dir,
            _ => panic!("the parent directory of an entry must exist"),
        }
    }

    fn slot(&self, path: &str) -> io::Result<Slot> {
        let (dir, name) = split(path);
        Ok((self.dir(dir)?, name.to_owned()))
    }

    fn at(&self, slot: &Slot) -> Option<NodeId> {
        self.dir_node(slot.0).ok()?.now.get(&slot.1).copied()
    }

    /// Returns the ID of the file or directory at `path`.
    pub(super) fn find(&self, path: &str) -> io::Result<NodeId> {
        self.at(&self.slot(path)?)
            .ok_or_else(|| ErrorKind::NotFound.into())
    }

    pub(super) fn is_dir(&self, id: NodeId) -> bool {
        matches!(self.nodes.get(&id), Some(Node::Dir(_)))
    }

    pub(crate) fn file(&self, id: NodeId) -> io::Result<&FileNode> {
        match self.nodes.get(&id) {
            Some(Node::File(file)) => Ok(file),
            Some(Node::Dir(_)) => Err(ErrorKind::IsADirectory.into()),
            None => Err(ErrorKind::NotFound.into()),
        }
    }

    /// Returns a file together with the random number generator that its mutations need.
    pub(super) fn file_mut(&mut self, id: NodeId) -> io::Result<(&mut FileNode, &mut Rng)> {
        match self.nodes.get_mut(&id) {
            Some(Node::File(file)) => Ok((file, &mut self.rng)),
            Some(Node::Dir(_)) => Err(ErrorKind::IsADirectory.into()),
            None => Err(ErrorKind::NotFound.into()),
        }
    }

    pub(super) fn create(&mut self, path: &str, node: Node) -> io::Result<NodeId> {
        let slot = self.slot(path)?;
        if self.at(&slot).is_some() {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let id = self.next_node;
        self.next_node += 1;
        self.nodes.insert(id, node);
        self.change(id, None, Some(slot));
        Ok(id)
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let (from, to) = (self.slot(from)?, self.slot(to)?);
        let id = self.at(&from).ok_or(ErrorKind::NotFound)?;
        match self.at(&to) {
            Some(target) if target == id => return Ok(()),
            Some(target) if self.is_dir(target) => return Err(ErrorKind::IsADirectory.into()),
            Some(_) if self.is_dir(id) => return Err(ErrorKind::NotADirectory.into()),
            _ => {}
        }
        self.change(id, Some(from), Some(to));
        Ok(())
    }

    /// Unlinks a file or an empty directory.
    pub(super) fn remove(&mut self, path: &str, want_dir: bool) -> io::Result<()> {
        let slot = self.slot(path)?;
        let id = self.at(&slot).ok_or(ErrorKind::NotFound)?;
        match self.nodes.get(&id) {
            Some(Node::Dir(dir)) if want_dir && !dir.now.is_empty() => {
                return Err(ErrorKind::DirectoryNotEmpty.into());
            }
            Some(Node::Dir(_)) if !want_dir => return Err(ErrorKind::IsADirectory.into()),
            Some(Node::File(_)) if want_dir => return Err(ErrorKind::NotADirectory.into()),
            _ => {}
        }
        self.change(id, Some(slot), None);
        Ok(())
    }

    fn change(&mut self, node: NodeId, from: Option<Slot>, to: Option<Slot>) {
        if let Some((dir, name)) = &from {
            self.dir_mut(*dir).now.remove(name);
        }
        if let Some((dir, name)) = &to {
            self.dir_mut(*dir).now.insert(name.clone(), node);
        }
        let change = NameChange {
            node,
            from,
            to,
            from_synced: false,
            to_synced: false,
            forgotten: false,
        };
        self.unsynced.push(change);
    }

    // ---- durability ----

    /// Makes the entries of `dir` durable. A rename between two directories becomes durable only
    /// when both are synced. When a change becomes durable, so do all earlier changes to the same
    /// name, because a name refers to only one file.
    pub(super) fn sync_dir(&mut self, dir: NodeId) {
        let mut done = vec![false; self.unsynced.len()];
        let mut taken: BTreeSet<Slot> = BTreeSet::new();
        for (i, change) in self.unsynced.iter_mut().enumerate().rev() {
            change.from_synced |= change.from.as_ref().is_some_and(|slot| slot.0 == dir);
            change.to_synced |= change.to.as_ref().is_some_and(|slot| slot.0 == dir);
            let slots = || [&change.from, &change.to].into_iter().flatten();
            done[i] = change.is_complete() || slots().any(|slot| taken.contains(slot));
            if done[i] {
                taken.extend(slots().cloned());
            }
        }

        let all = std::mem::take(&mut self.unsynced);
        for (change, done) in all.into_iter().zip(done) {
            if done {
                self.make_durable(&change);
            } else {
                self.unsynced.push(change);
            }
        }
        self.drop_unreachable();
    }

    /// Syncs every file and every directory that has unsynced entries.
    pub(super) fn sync_filesystem(&mut self) {
        for node in self.nodes.values_mut() {
            if let Node::File(file) = node
                && !self.sync_is_noop
            {
                file.sync();
            }
        }
        if self.dir_sync_is_noop {
            return;
        }

        let slots = self.unsynced.iter().flat_map(|it| [&it.from, &it.to]);
        let dirs: BTreeSet<NodeId> = slots.flatten().map(|slot| slot.0).collect();
        dirs.into_iter().for_each(|dir| self.sync_dir(dir));
    }

    /// Simulates a failed directory sync: the pending changes are marked clean without becoming
    /// durable.
    pub(super) fn fail_sync_dir(&mut self, dir: NodeId) {
        for change in self
            .unsynced
            .iter_mut()
            .filter(|change| change.touches(dir))
        {
            change.forgotten = true;
        }
    }

    fn make_durable(&mut self, change: &NameChange) {
        if let Some((dir, name)) = &change.from {
            let names = &mut self.dir_mut(*dir).durable;
            if names.get(name) == Some(&change.node) {
                names.remove(name);
            }
        }
        if let Some((dir, name)) = &change.to {
            self.dir_mut(*dir).durable.insert(name.clone(), change.node);
        }
    }

    /// Drops the nodes that are not reachable from any directory entry or open handle.
    fn drop_unreachable(&mut self) {
        let mut seen = BTreeSet::new();
        let mut queue = vec![ROOT];
        for change in &self.unsynced {
            queue.push(change.node);
            queue.extend(
                [&change.from, &change.to]
                    .into_iter()
                    .flatten()
                    .map(|slot| slot.0),
            );
        }
        while let Some(id) = queue.pop() {
            if let (true, Some(Node::Dir(dir))) = (seen.insert(id), self.nodes.get(&id)) {
                queue.extend(dir.now.values().chain(dir.durable.values()));
            }
        }
        self.nodes.retain(|id, node| {
            seen.contains(id) || matches!(node, Node::File(file) if file.opens > 0)
        });
    }

    /// Returns a possible state after a power failure: all synced data and an arbitrary subset of
    /// the unsynced data. This advances the random number generator, so each call may return a
    /// different state.
    pub(super) fn after_power_cut(&mut self) -> Self {
        let drawn = Survival::draw(&mut self.rng);
        let mercy = if self.merciless {
            Survival::Nothing
        } else {
            drawn
        };
        let mut next = self.clone_for_restart();
        let kept = mercy.survivors(&mut next.rng, self.unsynced.len());
        for (change, _) in self.unsynced.iter().zip(kept).filter(|(_, kept)| *kept) {
            next.make_durable(change);
        }
        next.unsynced.clear();

        let State { nodes, rng, .. } = &mut next;
        for node in nodes.values_mut() {
            match node {
                Node::Dir(dir) => dir.now = dir.durable.clone(),
                Node::File(file) => *file = file.after_power_cut(mercy, rng),
            }
        }
        next.drop_unreachable();
        self.rng = next.rng.clone();
        next
    }

    /// Moves the whole state to the next process's disk. Unsynced data remains unsynced.
    pub(super) fn after_kill(&mut self) -> Self {
        let next = self.clone_for_restart();
        *self = Self {
            power: Power::Gone,
            trace: self.trace,
            counters: self.counters,
            ..Self::new(0)
        };
        next
    }

    fn clone_for_restart(&self) -> Self {
        let mut next = Self {
            nodes: self.nodes.clone(),
            next_node: self.next_node,
            unsynced: self.unsynced.clone(),
            rng: self.rng.clone(),
            trace: self.trace,
            sync_is_noop: self.sync_is_noop,
            dir_sync_is_noop: self.dir_sync_is_noop,
            merciless: self.merciless,
            capacity_bytes: self.capacity_bytes,
            modified: self.modified,
            ..Self::new(0)
        };
        for node in next.nodes.values_mut() {
            if let Node::File(file) = node {
                file.opens = 0;
            }
        }
        next
    }

    // ---- space ----

    /// Returns the space used by files that are still linked or open.
    pub(super) fn used_bytes(&self) -> u64 {
        let named: BTreeSet<NodeId> = self
            .nodes
            .values()
            .flat_map(|node| match node {
                Node::Dir(dir) => dir.now.values().copied().collect(),
                Node::File(_) => Vec::new(),
            })
            .collect();
        let files = self.nodes.iter().filter_map(|(id, node)| match node {
            Node::File(file) if file.opens > 0 || named.contains(id) => Some(file.space_bytes()),
            _ => None,
        });
        files.sum()
    }

    /// Returns the number of bytes that can still be allocated.
    pub(super) fn free_bytes(&self) -> u64 {
        self.capacity_bytes.map_or(u64::MAX, |capacity| {
            capacity.saturating_sub(self.used_bytes())
        })
    }
}
