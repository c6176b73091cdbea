//! Deprecated names of renamed methods.

use ottla_protocol::batch::BatchHeader;
use ottla_state::partition::PartitionState;

use crate::Replica;
use crate::leader::Leader;

impl Leader {
    /// Deprecated name of [`Self::expect_retry`].
    #[deprecated(note = "renamed to `expect_retry`")]
    pub fn send_back(&mut self, header: &BatchHeader) {
        self.expect_retry(header)
    }

    /// Deprecated name of [`Self::must_wait_for_retry`].
    #[deprecated(note = "renamed to `must_wait_for_retry`")]
    pub fn comes_too_soon(&mut self, committed: &PartitionState, header: &BatchHeader) -> bool {
        self.must_wait_for_retry(committed, header)
    }

    /// Deprecated name of [`Self::starts_mid_sequence`].
    #[deprecated(note = "renamed to `starts_mid_sequence`")]
    pub fn begins_in_the_middle(&self, committed: &PartitionState, header: &BatchHeader) -> bool {
        self.starts_mid_sequence(committed, header)
    }
}

impl Replica {
    /// Deprecated name of [`Self::expect_retry`].
    #[deprecated(note = "renamed to `expect_retry`")]
    pub fn send_back(&self, header: &BatchHeader) {
        self.expect_retry(header)
    }
}
