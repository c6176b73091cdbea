//! The evidence by which brokers notice that a data directory went back in time (decision 44).
//!
//! A directory counts its writes, and each broker remembers the last count of its peers. A count is
//! shown to others only once it is durable, so a peer never knows a higher one than an intact
//! directory has.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use ottla_base::ids::BrokerId;

use crate::codec::{Malformed, Reader, put_count};

/// The number of runs that a directory remembers.
const RUNS_MAX: usize = 8;
const RUN_BYTES: usize = 16;
const VERSION_BYTES: usize = 40;

/// A point in a directory's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DirectoryVersion {
    /// The directory id, which a copy of the directory shares.
    pub directory: [u8; 16],
    /// Rises each time the directory is registered again.
    pub epoch: u64,
    /// Identifies the process that has written it. Later runs have higher numbers.
    pub run: u64,
    /// The write count.
    pub count: u64,
}

/// How a directory relates to what a peer has seen of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It has everything that the peer has seen.
    Intact,
    /// It lacks something, or another copy has been registered since.
    Reverted,
    /// It lacks something, and has been written to since.
    Forked,
}

/// A directory's current version, and how it got there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The current version.
    pub version: DirectoryVersion,
    /// The last runs of this epoch, oldest first, each with the count at which it began.
    runs: Vec<(u64, u64)>,
}

/// What one broker knows about its own directory and those of its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Witness {
    /// This broker's directory.
    pub own: Lineage,
    /// The epoch that the directory has asked the controller for.
    next_epoch: Option<u64>,
    /// The latest version of this directory that it does not descend from.
    evidence: Option<DirectoryVersion>,
    /// Whether there has been such evidence within its own epoch.
    has_lost_writes: bool,
    seen: BTreeMap<BrokerId, DirectoryVersion>,
}

impl DirectoryVersion {
    /// Returns the stored form.
    #[must_use]
    pub fn to_bytes(self) -> Bytes {
        encoded(|out| self.encode(out))
    }

    /// Decodes the stored form.
    #[must_use]
    pub fn from_bytes(bytes: Bytes) -> Option<Self> {
        Self::decode(&mut Reader::new(bytes)).ok()
    }

    fn encode(self, out: &mut Vec<u8>) {
        out.put_slice(&self.directory);
        for number in [self.epoch, self.run, self.count] {
            out.put_u64(number);
        }
    }

    fn decode(from: &mut Reader) -> Result<Self, Malformed> {
        Ok(Self {
            directory: from.array()?,
            epoch: from.u64()?,
            run: from.u64()?,
            count: from.u64()?,
        })
    }
}

impl Lineage {
    /// Compares the directory with a version that a peer has `seen`.
    #[must_use]
    pub fn judge(&self, seen: DirectoryVersion) -> Verdict {
        let own = self.version;
        let skips_writes = |&(run, first): &(u64, u64)| run > seen.run && first < seen.count;
        if seen.directory != own.directory || seen.epoch < own.epoch {
            Verdict::Intact
        } else if seen.epoch == own.epoch && self.runs.iter().any(skips_writes) {
            Verdict::Forked
        } else if (seen.epoch, seen.count) > (own.epoch, own.count) {
            Verdict::Reverted
        } else {
            Verdict::Intact
        }
    }

    /// Returns the stored form.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        encoded(|out| self.encode(out))
    }

    /// Decodes the stored form.
    #[must_use]
    pub fn from_bytes(bytes: Bytes) -> Option<Self> {
        Self::decode(&mut Reader::new(bytes)).ok()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.version.encode(out);
        put_count(out, self.runs.len());
        for (run, first) in &self.runs {
            out.put_u64(*run);
            out.put_u64(*first);
        }
    }

    fn decode(from: &mut Reader) -> Result<Self, Malformed> {
        let version = DirectoryVersion::decode(from)?;
        let runs = (0..from.count(RUN_BYTES)?).map(|_| Ok((from.u64()?, from.u64()?)));
        Ok(Self {
            version,
            runs: runs.collect::<Result<_, _>>()?,
        })
    }
}

impl Witness {
    /// Returns the state of a directory that has counted nothing yet.
    #[must_use]
    pub fn new(directory: [u8; 16]) -> Self {
        let mut witness = Self::default();
        witness.own.version.directory = directory;
        witness
    }

    /// Records that a new process may write from now on. `time_ms` orders it after the runs that a
    /// revert has erased.
    pub fn begin_run(&mut self, time_ms: u64) {
        let Lineage { version, runs } = &mut self.own;
        version.run = time_ms.max(version.run + 1);
        runs.drain(..runs.len().saturating_sub(RUNS_MAX - 1));
        runs.push((version.run, version.count));
        version.count += 1;
    }

    /// Records that logs have been written.
    pub fn count_writes(&mut self) {
        // A higher count could pass for the directory that has the lost writes.
        self.own.version.count += u64::from(!self.is_reverted());
    }

    /// Returns the last version that was seen of a peer's directory.
    #[must_use]
    pub fn seen(&self, peer: BrokerId) -> Option<DirectoryVersion> {
        self.seen.get(&peer).copied()
    }

    /// Returns the last versions that were seen of all peers.
    pub fn all_seen(&self) -> impl Iterator<Item = (BrokerId, DirectoryVersion)> {
        self.seen.iter().map(|(peer, seen)| (*peer, *seen))
    }

    /// Records a peer's version, and returns whether it is new.
    ///
    /// # Errors
    /// Returns the version seen earlier, and keeps it, if `lineage` does not descend from it.
    pub fn observe(&mut self, peer: BrokerId, lineage: &Lineage) -> Result<bool, DirectoryVersion> {
        match self.seen(peer) {
            Some(seen) if lineage.judge(seen) != Verdict::Intact => Err(seen),
            _ => Ok(self.seen.insert(peer, lineage.version) != Some(lineage.version)),
        }
    }

    /// Forgets what was seen of all peers.
    pub fn forget_peers(&mut self) {
        self.seen.clear();
    }

    /// Takes what a peer has `seen` of this directory as evidence, if it is any.
    pub fn hear(&mut self, seen: DirectoryVersion) {
        if self.own.judge(seen) != Verdict::Intact {
            self.add_evidence(seen);
        }
    }

    /// Records that a log lacks an entry that this directory has acknowledged.
    pub fn note_lost_entry(&mut self) {
        let count = self.own.version.count + 1;
        self.add_evidence(DirectoryVersion {
            count,
            ..self.own.version
        });
    }

    fn add_evidence(&mut self, seen: DirectoryVersion) {
        self.has_lost_writes |= seen.epoch == self.own.version.epoch;
        let both = self.evidence.into_iter().chain([seen]);
        self.evidence = both.max_by_key(|it| (it.epoch, it.count));
    }

    /// Returns whether no replica in this directory may be opened before a new epoch has begun.
    #[must_use]
    pub const fn is_reverted(&self) -> bool {
        self.evidence.is_some()
    }

    /// Returns whether a new epoch is due, or has begun without a run so far.
    pub(crate) const fn is_between_epochs(&self) -> bool {
        self.is_reverted()
            || self.next_epoch.is_some()
            || (self.own.version.epoch > 0 && self.own.runs.is_empty())
    }

    /// Returns the latest version of this directory that it does not descend from.
    #[must_use]
    pub const fn evidence(&self) -> Option<DirectoryVersion> {
        self.evidence
    }

    /// Returns whether the directory lacks writes of its own epoch.
    #[must_use]
    pub const fn has_lost_writes(&self) -> bool {
        self.has_lost_writes
    }

    /// Chooses an epoch above the `registered` one, unless that is the planned one. It must be durable before the controller gets
    /// it, so that the directory recognizes it after a crash.
    pub fn plan_epoch(&mut self, registered: u64) -> u64 {
        let seen = self.evidence.map_or(0, |it| it.epoch);
        let highest = registered.max(seen).max(self.own.version.epoch);
        let planned = self.next_epoch.filter(|it| *it >= registered);
        *self.next_epoch.insert(planned.unwrap_or(highest + 1))
    }

    /// Begins the planned epoch, once the controller has registered it.
    pub fn begin_epoch(&mut self) {
        let Some(epoch) = self.next_epoch.take() else {
            return;
        };
        self.own.version.epoch = epoch;
        self.own.runs.clear();
        self.has_lost_writes = false;
        // The copy may have been taken while this epoch was being registered.
        if let Some(seen) = self.evidence.take() {
            self.hear(seen);
        }
    }

    /// Returns the stored form.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        encoded(|out| {
            self.own.encode(out);
            out.put_u64(self.next_epoch.unwrap_or(0));
            out.put_u8(u8::from(self.has_lost_writes));
            out.put_u8(u8::from(self.evidence.is_some()));
            self.evidence.unwrap_or_default().encode(out);
            put_count(out, self.seen.len());
            for (peer, seen) in &self.seen {
                out.put_i32(peer.0);
                seen.encode(out);
            }
        })
    }

    pub(crate) fn decode(from: &mut Reader) -> Result<Self, Malformed> {
        let (own, next_epoch) = (Lineage::decode(from)?, from.u64()?);
        let (has_lost_writes, has_evidence) = (from.u8()? != 0, from.u8()? != 0);
        let evidence = DirectoryVersion::decode(from)?;
        let seen = (0..from.count(VERSION_BYTES)?)
            .map(|_| Ok((BrokerId(from.i32()?), DirectoryVersion::decode(from)?)));
        Ok(Self {
            own,
            next_epoch: (next_epoch > 0).then_some(next_epoch),
            evidence: has_evidence.then_some(evidence),
            has_lost_writes,
            seen: seen.collect::<Result<_, _>>()?,
        })
    }
}

fn encoded(encode: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut out = Vec::new();
    encode(&mut out);
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: BrokerId = BrokerId(2);

    fn run(directory: &mut Witness, time_ms: u64, writes: u32) -> DirectoryVersion {
        directory.begin_run(time_ms);
        (0..writes).for_each(|_| directory.count_writes());
        directory.own.version
    }

    #[test]
    fn a_directory_descends_from_all_its_versions_whatever_its_clock_does() {
        let mut directory = Witness::new([1; 16]);
        let times = [500, 900, 100, 100, 7, 2_000, 1, 2, 3, 4, 5];
        let versions = times.map(|time| run(&mut directory, time, 3));
        for seen in versions {
            assert_eq!(directory.own.judge(seen), Verdict::Intact, "{seen:?}");
        }
    }

    #[test]
    fn a_snapshot_is_reverted_until_it_runs_and_forked_even_after_its_count_has_caught_up() {
        let mut directory = Witness::new([1; 16]);
        run(&mut directory, 100, 3);
        let mut snapshot = directory.clone();
        directory.count_writes();
        let seen = directory.own.version;
        assert_eq!(snapshot.own.judge(seen), Verdict::Reverted);

        run(&mut snapshot, 200, 50);
        run(&mut snapshot, 300, 0);
        assert_eq!(snapshot.own.judge(seen), Verdict::Forked);
    }

    #[test]
    fn a_peer_keeps_its_evidence_until_the_directory_begins_a_new_epoch() {
        let (mut directory, mut peer) = (Witness::new([1; 16]), Witness::new([2; 16]));
        let mut snapshot = directory.clone();
        let seen = run(&mut directory, 100, 3);
        assert_eq!(peer.observe(PEER, &directory.own), Ok(true));
        assert_eq!(peer.observe(PEER, &snapshot.own), Err(seen));

        snapshot.hear(seen);
        snapshot.count_writes();
        assert_eq!(snapshot.own.version.count, 0);
        assert!(snapshot.is_reverted() && snapshot.has_lost_writes());
        assert_eq!([snapshot.plan_epoch(0), snapshot.plan_epoch(0)], [1, 1]);
        let stored = Witness::decode(&mut Reader::new(snapshot.to_bytes()));
        assert_eq!(stored.as_ref(), Ok(&snapshot));
        snapshot.begin_epoch();
        assert!(!snapshot.is_reverted());
        assert_eq!(peer.observe(PEER, &snapshot.own), Ok(true));

        // The original must register again, but still has what its own epoch acknowledged.
        directory.hear(snapshot.own.version);
        assert!(directory.is_reverted() && !directory.has_lost_writes());
    }
}
