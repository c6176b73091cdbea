//! The requests that producers and partition leaders send to the transaction coordinator, and their
//! responses.

use ottla_base::ids::{PartitionId, ProducerIdentity, TransactionNumber};
use ottla_protocol::error_code::ErrorCode;

use super::transaction::Partitions;

/// A request that concerns one transactional ID.
#[derive(Clone, Debug)]
pub enum Request {
    /// An InitProducerId request.
    Init {
        /// The timeout of the producer's transactions.
        timeout_ms: i32,
        /// The current ID and epoch of a running producer that requests an epoch bump (KIP-360).
        expected: Option<ProducerIdentity>,
    },
    /// A request to add partitions to the transaction, or to verify that it includes them.
    Join(AddPartitions),
    /// An EndTxn request.
    End {
        /// The producer ID and epoch.
        producer: ProducerIdentity,
        /// `true` to commit, `false` to abort.
        commits: bool,
        /// Whether ending the transaction bumps the producer's epoch (transaction protocol V2).
        bumps_epoch: bool,
        /// The sequence number of the client connection that the request arrived on.
        connection: u64,
    },
}

/// A request to add or verify the partitions that a producer is about to write to.
#[derive(Clone, Debug)]
pub struct AddPartitions {
    /// The producer ID and epoch.
    pub producer: ProducerIdentity,
    /// The partitions to add or verify.
    pub partitions: Partitions,
    /// Whether to add the partitions. If `false`, they are only verified and the response lists
    /// those that are not in the transaction.
    pub adds: bool,
    /// The sequence number of the client connection, if the request came directly from the client.
    pub connection: Option<u64>,
}

/// The transaction coordinator's response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnResponse {
    /// The result of InitProducerId or EndTxn: the ID and epoch that the producer must use from now
    /// on.
    Producer(ProducerIdentity),
    /// The result of adding or verifying partitions: the transaction number, and the requested
    /// partitions that are not in the transaction.
    Joined(TransactionNumber, Vec<PartitionId>),
    /// The request was not applied. The caller must retry it with an unused producer ID.
    NeedsProducerId,
    /// The EndTxn request was not applied, because it arrived on an old connection and may belong
    /// to an earlier transaction.
    OldConnection,
    /// A response that consists only of an error code.
    Code(ErrorCode),
}

impl From<ErrorCode> for TxnResponse {
    fn from(code: ErrorCode) -> Self {
        Self::Code(code)
    }
}
