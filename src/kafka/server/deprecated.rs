//! Deprecated names of renamed methods.

use crate::memory::{MemoryPermit, RequestMemory, Stopping};

impl RequestMemory {
    /// Deprecated name of [`Self::grow_for_responses`].
    #[deprecated(note = "renamed to `grow_for_responses`")]
    pub async fn grow_for_answers(
        &self,
        held: &mut MemoryPermit,
        partitions: usize,
    ) -> Result<(), Stopping> {
        self.grow_for_responses(held, partitions).await
    }
}
