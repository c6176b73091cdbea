//! A size-bounded hash table that maps each record key to its latest offset.
//!
//! Keys are identified by their 128-bit SipHash. Clients do not know the hash secret, so they
//! cannot craft collisions. A random collision occurs in about one of 10^23 passes over 100 million
//! keys. `HashMap` is not used because its memory use cannot be bounded.

use ottla_base::ids::Offset;
use siphasher::sip128::SipHasher13;

use super::superseded::SupersededOffsets;

/// The two halves of the key hash, followed by the offset plus one. An all-zero slot is free, so
/// memory pages are not touched until they are needed.
type Slot = [u64; 3];

/// The memory needed per key, at a load factor of 80%.
pub(super) const KEY_BYTES: usize = size_of::<Slot>() * 5 / 4;

/// The factor by which the table grows. It starts small because an oversized table causes a CPU
/// cache miss for every key. The factor is large so that the old table adds little memory while it
/// is rehashed into the new one.
const GROWTH: usize = 8;

/// The number of offsets that the bitmap covers for each key of capacity, at one bit each. Records
/// beyond the bitmap are looked up by key.
const BITMAP_OFFSETS_PER_KEY: usize = 8;

pub(super) struct KeyMap {
    hasher: SipHasher13,
    slots: Vec<Slot>,
    keys: usize,
    capacity: usize,
    superseded: SupersededOffsets,
}

impl KeyMap {
    pub(super) fn new(capacity: usize, secret: &[u8; 16]) -> Self {
        Self {
            hasher: SipHasher13::new_with_key(secret),
            slots: Vec::new(),
            keys: 0,
            capacity,
            superseded: SupersededOffsets::new(capacity.saturating_mul(BITMAP_OFFSETS_PER_KEY)),
        }
    }

    pub(super) fn keys(&self) -> usize {
        self.keys
    }

    pub(super) fn has_capacity(&self, keys: usize) -> bool {
        self.keys + keys <= self.capacity
    }

    /// Records `offset` as the latest offset of `key`. The caller must add records in offset order,
    /// and first check that the map has capacity for the key.
    pub(super) fn put(&mut self, key: &[u8], offset: Offset) {
        if self.slots.len() < slots_for(self.capacity.min(self.keys + 1)) {
            self.grow();
        }
        let [low, high] = self.hash(key);
        let at = self.find_slot([low, high]);
        let previous = self.slots[at][2].checked_sub(1);
        self.superseded
            .add(offset, previous.map(|at| Offset(at.cast_signed())));
        self.keys += usize::from(previous.is_none());
        assert!(
            self.keys <= self.capacity,
            "the table must keep a free slot so that probing terminates"
        );
        self.slots[at] = [low, high, offset.next().0.cast_unsigned()];
    }

    /// Returns whether the record with `key` at offset `than` has a newer record. The record at
    /// `than` must have been added to the map, or precede all records that were.
    pub(super) fn has_newer(&self, key: &[u8], than: Offset) -> bool {
        self.superseded.get(than).unwrap_or_else(|| {
            self.keys > 0
                && self.slots[self.find_slot(self.hash(key))][2] > than.next().0.cast_unsigned()
        })
    }

    /// Returns the first offset in `from..end` whose record may survive, or the end of that range if
    /// there is none.
    pub(super) fn skip_superseded(&self, from: Offset, end: Offset) -> Offset {
        self.superseded.skip(from, end)
    }

    fn grow(&mut self) {
        let mut keys = self.capacity;
        while keys / GROWTH > self.keys {
            keys /= GROWTH;
        }
        for slot in std::mem::replace(&mut self.slots, vec![[0; 3]; slots_for(keys)])
            .into_iter()
            .filter(|slot| slot[2] != 0)
        {
            let at = self.find_slot([slot[0], slot[1]]);
            self.slots[at] = slot;
        }
    }

    fn hash(&self, key: &[u8]) -> [u64; 2] {
        self.hasher.hash(key).as_u64().into()
    }

    /// Returns the index of the slot that holds `hash`, or of the free slot where it would be
    /// inserted.
    fn find_slot(&self, hash: [u64; 2]) -> usize {
        let mut at =
            usize::try_from(hash[0] % self.slots.len() as u64).expect("a slot index fits in usize");
        while self.slots[at][2] != 0 && self.slots[at][..2] != hash {
            at = (at + 1) % self.slots.len();
        }
        at
    }
}

const fn slots_for(keys: usize) -> usize {
    keys + keys / 4 + 1
}
