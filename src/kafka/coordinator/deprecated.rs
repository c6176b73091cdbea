//! Deprecated names of renamed methods.

use ottla_base::ids::PartitionId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_state::shard::Shard;
use ottla_state::transactions::{Request, TxnResponse};

use crate::{CoordinatorError, Coordinators, Transactions, Work};

impl<S: Shard> Coordinators<S> {
    /// Deprecated name of [`Self::call`].
    #[deprecated(note = "renamed to `call`")]
    pub async fn ask(
        &self,
        id: PartitionId,
        alone: bool,
        work: Work<S>,
    ) -> Result<S::Answer, CoordinatorError> {
        self.call(id, alone, work).await
    }
}

impl Transactions {
    /// Deprecated name of [`Self::call`].
    #[deprecated(note = "renamed to `call`")]
    pub async fn ask(&self, id: &Text, request: Request) -> Result<TxnResponse, ErrorCode> {
        self.call(id, request).await
    }
}
