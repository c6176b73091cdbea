//! Verifies that the transactional batches of a Produce request belong to an ongoing transaction
//! (KIP-890, decision 17).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{PartitionId, ProducerIdentity};
use ottla_coordinator::TRANSACTIONAL_IDLE_MIN;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::produce::PartitionProduceResponse;
use ottla_protocol::value::Text;
use ottla_state::transaction_state::{Admission, TransactionalProducer};
use ottla_state::transactions::{AddPartitions, Partitions};
use tokio::time::Instant;

use super::produce_check::failed;
use crate::call::Call;
use crate::error;
use ottla_state::broker_config::VERIFY_PARTITIONS;

/// The first version that supports `TRANSACTION_ABORTABLE`.
const ABORTABLE_FROM: i16 = 11;
/// The first version in which Produce adds partitions to the transaction implicitly, without
/// AddPartitionsToTxn.
const V2_FROM: i16 = 12;
/// How long a verification is valid. The partition must still remember any marker that has ended
/// the transaction since then, or the batch would open a transaction that nobody ends.
const VALID_FOR: Duration = Duration::from_secs(TRANSACTIONAL_IDLE_MIN.as_secs() / 3);

/// The transaction verification results for a Produce request. Each partition has either the
/// condition under which its leader accepts the batch, or an error.
#[derive(Default)]
pub(super) struct TransactionVerification {
    has_id: bool,
    /// The producer of the request's first transactional batch. All transactional batches must have
    /// the same producer.
    producer: Option<ProducerIdentity>,
    began: Option<Instant>,
    partitions: BTreeMap<PartitionId, Result<Admission, ErrorCode>>,
}

impl TransactionVerification {
    /// Verifies the batches with the transaction coordinator. One call covers all partitions in
    /// which the transaction is not open yet.
    pub(super) async fn verify(
        call: &Call,
        id: &Text,
        batches: Vec<(PartitionId, BatchHeader)>,
    ) -> Self {
        let Some(producer) = batches.first().map(|(_, header)| producer_of(header)) else {
            return Self {
                has_id: true,
                ..Self::default()
            };
        };
        let mut this = Self {
            has_id: true,
            producer: Some(producer),
            began: Some(Instant::now()),
            partitions: BTreeMap::new(),
        };

        let (context, is_v2) = (&call.context, call.version() >= V2_FROM);
        let verifies = is_v2
            || (context
                .dynamic(|it| it.flag(VERIFY_PARTITIONS))
                .unwrap_or(context.transaction_rules.verifies)
                && !context.node.flaws().has(Flaw::NotVerified));
        let (mut partitions, mut asked) = (Partitions::default(), Vec::new());
        for (id, _) in batches {
            let Some(replica) = context
                .replicas
                .get(id)
                .filter(|replica| replica.term().is_some())
            else {
                continue;
            };
            let known = replica
                .transactional_producer(producer.id)
                .unwrap_or_default();
            if !verifies {
                this.partitions.insert(id, Ok(Admission::Unverified));
            } else if known.open.is_some() && known.epoch == producer.epoch {
                this.partitions.insert(id, Ok(verified(&known, is_v2)));
            } else if let Some(name) = context.controller.topic_name(id.topic) {
                partitions.insert(id, &name);
                asked.push(replica);
            }
        }
        if asked.is_empty() {
            return this;
        }

        let joined = context
            .transactions
            .join_anywhere(
                id,
                AddPartitions {
                    producer,
                    partitions,
                    adds: is_v2,
                    connection: None,
                },
            )
            .await;
        let joined = joined.map(|(number, lacking)| (number, BTreeSet::from_iter(lacking)));
        for replica in asked {
            // Read the producer state again after the coordinator responds: the marker of the
            // previous transaction, or of this one, may have arrived in the meantime.
            let known = replica
                .transactional_producer(producer.id)
                .unwrap_or_default();
            let admission = match &joined {
                _ if known.epoch > producer.epoch => Err(ErrorCode::INVALID_PRODUCER_EPOCH),
                Ok((number, lacking))
                    if lacking.contains(&replica.id())
                        || known.has_ended(producer.epoch, *number) =>
                {
                    Err(error::not_in_transaction(call.version() >= ABORTABLE_FROM))
                }
                Ok(_) => Ok(verified(&known, is_v2)),
                Err(ErrorCode::CONCURRENT_TRANSACTIONS) if is_v2 => {
                    Err(ErrorCode::CONCURRENT_TRANSACTIONS)
                }
                // Older producers do not expect coordinator error codes in a Produce response, but
                // they all retry on `NOT_ENOUGH_REPLICAS`.
                Err(code) if code.is_retriable() => Err(ErrorCode::NOT_ENOUGH_REPLICAS),
                Err(code) => Err(error::fenced(*code, false)),
            };
            this.partitions.insert(replica.id(), admission);
        }
        this
    }

    /// Returns the condition under which the partition leader accepts the batch, or the error code
    /// if verification failed.
    pub(super) fn of(&self, id: PartitionId, header: &BatchHeader) -> Result<Admission, ErrorCode> {
        match self.producer {
            _ if !header.is_transactional() => Ok(Admission::Unverified),
            // Kafka returns this error for a transactional batch in a request without a
            // transactional id.
            _ if !self.has_id => Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
            Some(producer) if producer != producer_of(header) || !header.has_producer() => {
                Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
            }
            _ if self.began.is_some_and(|it| it.elapsed() > VALID_FOR) => {
                Err(ErrorCode::NOT_ENOUGH_REPLICAS)
            }
            _ => self
                .partitions
                .get(&id)
                .copied()
                .unwrap_or(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)),
        }
    }
}

/// Returns the response for a batch that [`TransactionVerification::of`] rejects. Adds a message
/// where the error code alone would be misleading.
pub(super) fn not_admitted(index: i32, code: ErrorCode) -> PartitionProduceResponse {
    let message = match code {
        ErrorCode::INVALID_TXN_STATE | ErrorCode::TRANSACTION_ABORTABLE => {
            Some("The producer has no ongoing transaction with this partition.")
        }
        ErrorCode::NOT_ENOUGH_REPLICAS => {
            Some("The transaction coordinator is currently unable to verify this partition.")
        }
        _ => None,
    };
    PartitionProduceResponse {
        error_message: message.map(Text::from_static),
        ..failed(index, code)
    }
}

const fn producer_of(header: &BatchHeader) -> ProducerIdentity {
    ProducerIdentity::new(header.producer_id, header.producer_epoch)
}

fn verified(known: &TransactionalProducer, is_v2: bool) -> Admission {
    Admission::Verified {
        last_marker: known.last_marker_offset(),
        starts_at_zero: is_v2,
    }
}
