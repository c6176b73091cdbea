//! An idempotent producer for one partition. One batch is in flight, and collects the messages that
//! arrive meanwhile on all of the caller's links.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ottla_client::{ClientError, Retry};
use ottla_protocol::batch::advance_sequence;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use ottla_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse};
use ottla_protocol::record::{BatchBuilder, Producer};
use ottla_protocol::value::Text;
use tokio::time::Instant;

use super::leaders::Failed;
use super::topic::{Entry, Writer, WriterState};
use super::{Caller, Lane, Topic};
use crate::fault::Fault;
use crate::fault::WriteError;
use crate::message::record_bytes;

/// The size of a batch, which is below the default of `max.message.bytes`.
pub(super) const BATCH_BYTES: usize = 900 << 10;
/// How long a batch is retried.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

impl From<Failed> for WriteError {
    fn from(failed: Failed) -> Self {
        match failed.is_uncertain {
            true => Self::Unknown(failed.error.into()),
            false => Self::Refused(failed.error.into()),
        }
    }
}

impl Caller {
    /// Queues records for a partition. `done` is called once they are synced and replicated.
    pub(crate) fn write(self: &Arc<Self>, topic: &Arc<Topic>, partition: i32, entry: Entry) {
        let writer = Arc::clone(topic.writers.lock().entry(partition).or_default());
        let mut state = writer.0.lock();
        state.waiting.push_back(entry);
        if !std::mem::replace(&mut state.is_running, true) {
            let producer = state.producer.take();
            drop(state);
            self.service.spawn(Arc::clone(self).run_writer(
                Arc::clone(topic),
                partition,
                writer,
                producer,
            ));
        }
    }

    async fn run_writer(
        self: Arc<Self>,
        topic: Arc<Topic>,
        partition: i32,
        writer: Arc<Writer>,
        mut producer: Option<Producer>,
    ) {
        let (mut entries, mut count_max) = (VecDeque::new(), usize::MAX);
        loop {
            {
                let mut state = writer.0.lock();
                entries.append(&mut state.waiting);
                if entries.is_empty() {
                    *state = WriterState {
                        producer,
                        ..WriterState::default()
                    };
                    return;
                }
            }
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while let Some(entry) = entries.pop_front() {
                bytes += entry.records.iter().map(record_bytes).sum::<usize>();
                if entry.is_broken.load(Relaxed) {
                    (entry.done)(Err(WriteError::Unknown(Fault::illegal(
                        "An earlier message has failed.",
                    ))));
                } else if batch.is_empty() || (bytes <= BATCH_BYTES && batch.len() < count_max) {
                    batch.push(entry);
                } else {
                    entries.push_front(entry);
                    break;
                }
            }
            if batch.is_empty() {
                continue;
            }
            let outcome = self
                .write_batch(&topic, partition, &batch, &mut producer)
                .await;
            let concerns_one = |it: &Failed| {
                !it.is_uncertain
                    && matches!(
                        it.error.code(),
                        Some(
                            ErrorCode::INVALID_RECORD
                                | ErrorCode::MESSAGE_TOO_LARGE
                                | ErrorCode::RECORD_LIST_TOO_LARGE
                        )
                    )
            };
            if batch.len() > 1 && outcome.as_ref().is_err_and(concerns_one) {
                count_max = batch.len() / 2;
                batch
                    .into_iter()
                    .rev()
                    .for_each(|it| entries.push_front(it));
                continue;
            }
            count_max = count_max.saturating_mul(2);
            let outcome = outcome.map_err(WriteError::from);
            for entry in batch {
                entry
                    .is_broken
                    .fetch_or(matches!(outcome, Err(WriteError::Unknown(_))), Relaxed);
                (entry.done)(outcome.clone());
            }
            self.keep_fresh(&topic);
        }
    }

    async fn write_batch(
        &self,
        topic: &Topic,
        partition: i32,
        entries: &[Entry],
        kept: &mut Option<Producer>,
    ) -> Result<(), Failed> {
        loop {
            let is_new = kept.is_none();
            let producer = match kept.take() {
                Some(producer) => producer,
                None => self.new_producer().await.map_err(|error| Failed {
                    error,
                    is_uncertain: false,
                })?,
            };
            let mut builder = BatchBuilder::new(Compression::None).producer(producer);
            entries
                .iter()
                .flat_map(|it| &it.records)
                .for_each(|it| builder.push_record(it));
            let base_sequence = advance_sequence(producer.base_sequence, builder.count());
            let failed = match self.append(topic, partition, builder, None).await {
                Ok(()) => {
                    *kept = Some(Producer {
                        base_sequence,
                        ..producer
                    });
                    return Ok(());
                }
                Err(failed) => failed,
            };
            let is_forgotten = matches!(
                failed.error.code(),
                Some(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::UNKNOWN_PRODUCER_ID)
            );
            if failed.is_uncertain || !is_forgotten || is_new {
                *kept = (!failed.is_uncertain && !is_forgotten).then_some(producer);
                return Err(failed);
            }
        }
    }

    async fn new_producer(&self) -> Result<Producer, ClientError> {
        let request = InitProducerIdRequest {
            producer_id: -1,
            producer_epoch: -1,
            transaction_timeout_ms: i32::MAX,
            transactional_id: None,
        };
        let mut retry = Retry::new(WRITE_TIMEOUT, ClientError::is_transient);
        loop {
            let response = self.call(self.own_broker(), &request).await;
            match response.and_then(|it| {
                ClientError::check("InitProducerId", it.error_code, None).map(|()| it)
            }) {
                Ok(it) => {
                    return Ok(Producer {
                        id: it.producer_id,
                        epoch: it.producer_epoch,
                        base_sequence: 0,
                    });
                }
                Err(error) => retry.pause(error).await?,
            }
        }
    }

    /// Writes one batch with `acks=all`.
    pub(super) async fn append(
        &self,
        topic: &Topic,
        partition: i32,
        batch: BatchBuilder,
        transactional_id: Option<Text>,
    ) -> Result<(), Failed> {
        let request = ProduceRequest {
            transactional_id,
            acks: -1,
            timeout_ms: 10_000,
            topic_data: vec![TopicProduceData {
                name: topic.name.as_str().into(),
                partition_data: vec![PartitionProduceData {
                    index: partition,
                    records: Some(batch.build().into()),
                }],
                ..Default::default()
            }],
        };
        let check = |response: &ProduceResponse| {
            let found = response
                .responses
                .first()
                .and_then(|it| it.partition_responses.first());
            match found.map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |it| it.error_code) {
                ErrorCode::NONE | ErrorCode::DUPLICATE_SEQUENCE_NUMBER => Ok(()),
                code => ClientError::check(
                    &format!("writing to topic {}", topic.name),
                    code,
                    found.and_then(|it| it.error_message.as_deref()),
                ),
            }
        };
        let written = self
            .on_leader(
                (topic, partition),
                Lane::Produce,
                &request,
                Instant::now() + WRITE_TIMEOUT,
                check,
            )
            .await;
        written.map(drop).map_err(|it| Failed {
            is_uncertain: it.is_uncertain
                || it.error.code() == Some(ErrorCode::UNKNOWN_SERVER_ERROR),
            ..it
        })
    }
}
