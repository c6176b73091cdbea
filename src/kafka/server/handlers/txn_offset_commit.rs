//! TxnOffsetCommit: stores offsets that take effect only if their transaction commits. The request
//! goes to the transaction coordinator first and then to the group coordinator.

use ottla_base::flaws::Flaw;
use ottla_base::ids::ProducerIdentity;
use ottla_base::namespace::local;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::groups::GroupResponse;
use ottla_state::groups::classic::MemberIdentity;
use ottla_state::groups::offsets::OffsetCommit;
use ottla_state::groups::transactional::VerifiedTransaction;
use ottla_state::transactions::AddPartitions;
use tokio::time::Instant;

use super::add_offsets_to_txn::partition_of_group;
use super::group;
use super::offset_commit::{Offsets, check_all, check_group, reject_all};
use crate::call::Call;
use crate::error;

/// The first version whose clients handle `COORDINATOR_LOAD_IN_PROGRESS` in this response
/// (KAFKA-7296).
const LOADING_FROM: i16 = 2;
/// The first version that supports `TRANSACTION_ABORTABLE`.
const ABORTABLE_FROM: i16 = 4;
/// The first version that does not need a preceding AddOffsetsToTxn request (KIP-890).
const V2_FROM: i16 = 5;
/// The first version that identifies topics by id and supports the member epoch error codes
/// (KIP-1319).
const IDS_FROM: i16 = 6;

/// Handles one TxnOffsetCommit request.
pub async fn handle(call: &Call, mut request: TxnOffsetCommitRequest) -> TxnOffsetCommitResponse {
    let asked: Vec<_> = std::mem::take(&mut request.topics)
        .into_iter()
        .map(plain)
        .collect();
    let by_id = call.version() >= IDS_FROM;
    let allowed = match call.check_transaction(Operation::Write, &request.transactional_id) {
        Ok(()) => check_group(call, &request.group_id, by_id).await,
        denied => denied,
    };
    let for_version = |code| match code {
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS if call.version() < LOADING_FROM => {
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        }
        code => code,
    };
    let (offsets, checked) = match allowed {
        Ok(()) => check_all(call, &asked, by_id, -1).await,
        Err(code) => (Vec::new(), reject_all(&asked, for_version(code))),
    };
    let code = if offsets.is_empty() {
        ErrorCode::NONE
    } else {
        for_version(group::code(commit(call, &request, offsets).await))
    };

    let topics = checked.into_iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .map(|checked| TxnOffsetCommitResponsePartition {
                partition_index: checked.partition_index,
                error_code: if checked.error_code.is_error() {
                    checked.error_code
                } else {
                    code
                },
            });
        TxnOffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        }
    });
    TxnOffsetCommitResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn plain(topic: TxnOffsetCommitRequestTopic) -> OffsetCommitRequestTopic {
    let partitions = topic
        .partitions
        .into_iter()
        .map(|it| OffsetCommitRequestPartition {
            partition_index: it.partition_index,
            committed_offset: it.committed_offset,
            committed_leader_epoch: it.committed_leader_epoch,
            committed_metadata: it.committed_metadata,
        });
    OffsetCommitRequestTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    }
}

async fn commit(
    call: &Call,
    request: &TxnOffsetCommitRequest,
    offsets: Offsets,
) -> Result<GroupResponse, ErrorCode> {
    if local(&request.group_id).is_empty() {
        return Err(ErrorCode::INVALID_GROUP_ID);
    }
    let partitions =
        partition_of_group(call, &request.group_id).ok_or(ErrorCode::NOT_COORDINATOR)?;
    let producer = ProducerIdentity::new(request.producer_id, request.producer_epoch);
    let join = AddPartitions {
        producer,
        partitions,
        adds: call.version() >= V2_FROM,
        connection: None,
    };
    let asked_at = Instant::now();
    let number = match call
        .context
        .transactions
        .join_anywhere(&request.transactional_id, join)
        .await
    {
        Ok((number, lacking)) if lacking.is_empty() => number,
        Ok(_) => return Err(error::not_in_transaction(call.version() >= ABORTABLE_FROM)),
        // All clients retry on this code without rediscovering the group coordinator.
        Err(code) if code.is_retriable() => return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
        Err(code) => return Err(error::fenced(code, false)),
    };

    let member = MemberIdentity {
        member_id: request.member_id.detached(),
        instance_id: request.group_instance_id.as_ref().map(Text::detached),
        generation: request.generation_id_or_member_epoch,
    };
    let (id, knows_member_epochs, flaws) = (
        request.group_id.detached(),
        call.version() >= IDS_FROM,
        call.context.node.flaws(),
    );
    let asked = group::call_coordinator(call, &request.group_id, false, move |turn, ticket| {
        let commit = OffsetCommit {
            ticket,
            member,
            offsets,
            knows_member_epochs,
        };
        if flaws.has(Flaw::OffsetsBeforeCommit) {
            return turn.shard.commit_offsets(turn.now, &id, commit, turn.out);
        }
        let age_ms = u64::try_from(asked_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        turn.shard.commit_in_transaction(
            turn.now,
            &id,
            commit,
            VerifiedTransaction {
                producer: producer.id,
                number,
                age_ms,
            },
            turn.out,
        );
    });
    asked.await
}
