//! The released paths under `ottla::ids`.

pub use ottla_base::ids::{
    BASE64_URL, BrokerId, Incarnation, LogId, Offset, PartitionId, PartitionIndex, ProducerEpoch,
    ProducerId, ProducerIdentity, RaftIndex, ReplicaId, Term, Timestamp, TopicId,
    TransactionNumber,
};
