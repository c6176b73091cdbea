//! The newest offset of each key, in a table that grows up to a given size.
//!
//! A key is known by its 128-bit SipHash. Clients do not know the secret, so they cannot make two keys collide; by
//! chance, that happens in one of 10^23 passes over 100 million keys. A `HashMap` cannot keep to a given size.

use siphasher::sip128::SipHasher13;

use crate::ids::Offset;

/// Both halves of a hash, and the offset plus one. Zeros are a free slot, so that pages stay untouched until needed.
type Slot = [u64; 3];

/// Memory for each key: a fifth of the slots stay free.
pub(super) const KEY_BYTES: usize = size_of::<Slot>() * 5 / 4;

/// A table that is much too large misses the processor's caches with each key. It grows in few steps, so that the old
/// one is small beside the new.
const GROWTH: usize = 8;

pub(super) struct KeyMap {
    hasher: SipHasher13,
    slots: Vec<Slot>,
    keys: usize,
    capacity: usize,
}

impl KeyMap {
    pub(super) fn new(capacity: usize, secret: &[u8; 16]) -> Self {
        Self { hasher: SipHasher13::new_with_key(secret), slots: Vec::new(), keys: 0, capacity }
    }

    pub(super) fn keys(&self) -> usize {
        self.keys
    }

    pub(super) fn has_room(&self, keys: usize) -> bool {
        self.keys + keys <= self.capacity
    }

    /// Notes a key's next record. The caller has asked for room.
    pub(super) fn put(&mut self, key: &[u8], offset: Offset) {
        if self.slots.len() < slots_for(self.capacity.min(self.keys + 1)) {
            self.grow();
        }
        let [low, high] = self.hash(key);
        let at = self.find([low, high]);
        self.keys += usize::from(self.slots[at][2] == 0);
        assert!(self.keys <= self.capacity, "a search ends at a free slot");
        self.slots[at] = [low, high, offset.next().0.cast_unsigned()];
    }

    /// Whether the key has a record behind this offset.
    pub(super) fn has_newer(&self, key: &[u8], than: Offset) -> bool {
        self.keys > 0 && self.slots[self.find(self.hash(key))][2] > than.next().0.cast_unsigned()
    }

    fn grow(&mut self) {
        let mut keys = self.capacity;
        while keys / GROWTH > self.keys {
            keys /= GROWTH;
        }
        for slot in
            std::mem::replace(&mut self.slots, vec![[0; 3]; slots_for(keys)]).into_iter().filter(|slot| slot[2] != 0)
        {
            let at = self.find([slot[0], slot[1]]);
            self.slots[at] = slot;
        }
    }

    fn hash(&self, key: &[u8]) -> [u64; 2] {
        self.hasher.hash(key).as_u64().into()
    }

    /// Returns the slot that has a hash, or is free for it.
    fn find(&self, hash: [u64; 2]) -> usize {
        let mut at = usize::try_from(hash[0] % self.slots.len() as u64).expect("below a length");
        while self.slots[at][2] != 0 && self.slots[at][..2] != hash {
            at = (at + 1) % self.slots.len();
        }
        at
    }
}

const fn slots_for(keys: usize) -> usize {
    keys + keys / 4 + 1
}
