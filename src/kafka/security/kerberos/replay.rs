//! Remembers the authenticators that are still within the clock skew (RFC 4120, section 3.2.3).

use std::collections::BTreeMap;

use ottla_base::ids::Timestamp;

use super::refusal::Refusal;
use super::ticket::Client;

/// The number of entries from which only principals with few entries are accepted.
const ENTRIES_MAX: usize = 250_000;
const ENTRIES_PER_PRINCIPAL: usize = 100;

pub(super) struct ReplayCache {
    /// The principal of each authenticator, by its time and its checksum.
    seen: BTreeMap<(i64, [u8; 12]), String>,
    counts: BTreeMap<String, usize>,
    /// Authenticators up to this time may have been accepted and forgotten.
    forgotten_until: i64,
}

impl ReplayCache {
    pub(super) const fn new(now: Timestamp) -> Self {
        Self {
            seen: BTreeMap::new(),
            counts: BTreeMap::new(),
            forgotten_until: now.0,
        }
    }

    /// Records a verified authenticator, and forgets those from before `oldest`.
    pub(super) fn insert(&mut self, client: &Client, oldest: i64) -> Result<(), Refusal> {
        while let Some(entry) = self.seen.first_entry().filter(|it| it.key().0 < oldest) {
            let ((time, _), principal) = entry.remove_entry();
            self.forgotten_until = self.forgotten_until.max(time);
            match self.counts.get_mut(&principal) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(self.counts.remove(&principal)),
            }
        }

        let (key, principal) = ((client.time_ms, client.checksum), client.principal());
        if self.seen.contains_key(&key) {
            return Err("the request is a replay of an earlier one".into());
        }
        // With mutual authentication, a replay cannot use the key that the broker draws.
        if client.time_ms <= self.forgotten_until && !client.is_mutual {
            return Err(Refusal::Temporary(
                "the request may be a replay from before the broker's start: the client's clock is behind",
            ));
        }
        if self.seen.len() >= ENTRIES_MAX
            && self.counts.get(&principal) >= Some(&ENTRIES_PER_PRINCIPAL)
        {
            return Err(Refusal::Temporary(
                "the replay cache is full: the user opens too many connections",
            ));
        }
        *self.counts.entry(principal.clone()).or_default() += 1;
        self.seen.insert(key, principal);
        Ok(())
    }
}
