//! Appends one batch of copies exactly once, also if an earlier run began it.

use std::collections::BTreeSet;

use crate::AdminError;
use bytes::Bytes;
use ottla_base::printable::shown;
use ottla_client::{ClientError, OffsetSpec};
use ottla_notation::units::now_ms;
use ottla_protocol::batch::{BatchHeader, HEADER_BYTES, advance_sequence};
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record::{BatchBuilder, Producer, Record};

use super::Run;
use super::plan::{letter_offset, size_bytes};
use super::progress::{Intent, Progress, WINDOW_OFFSETS};
use super::requests::{Topic, new_producer_id, new_retry};
use crate::group_offsets::Partition;

/// Brokers are assumed to remember an idle producer for this long. Their default is one day.
const PRODUCER_KEPT_MS: i64 = 3_600_000;
/// The errors that some of a batch's records cause, before the broker appends anything.
const CONTENT_ERRORS: [ErrorCode; 3] = [
    ErrorCode::MESSAGE_TOO_LARGE,
    ErrorCode::RECORD_LIST_TOO_LARGE,
    ErrorCode::INVALID_RECORD,
];

/// The result of looking for a batch in its target partition.
enum Search {
    /// The offsets of the letters whose copies compaction has left.
    Found(Vec<i64>),
    Absent,
    /// The client may not read the topic, or the batch may have been deleted.
    Unknown,
}

impl Run<'_> {
    /// Sends one or more of the first copies as a new batch, and marks them in `progress`.
    pub(super) async fn send(
        &mut self,
        progress: &mut Progress,
        target: &Partition,
        copies: Vec<Record>,
    ) -> Result<(), AdminError> {
        let producer_id = match self.producer_id {
            Some(id) => id,
            None => *self.producer_id.insert(new_producer_id(self.client).await?),
        };
        let topic = &mut self.plan.target_mut(&target.0).topic;
        let intent = Intent {
            topic: topic.name.clone(),
            topic_id: topic.id(),
            partition: target.1,
            end_offset: topic.offset(self.client, target.1, OffsetSpec::End).await?,
            producer_id,
            sequence: self.sequences.get(target).copied().unwrap_or(0),
            created_ms: now_ms(),
        };
        self.deliver(progress, &intent, copies, false).await
    }

    /// Finishes the batch that an earlier run left pending, if any.
    pub(super) async fn recover(&mut self, progress: &mut Progress) -> Result<(), AdminError> {
        let Some((intent, letters)) = progress.pending.clone() else {
            return Ok(());
        };
        // If the target was deleted, so were any copies, and the letters are routed again.
        if self.has_target(&intent).await? {
            match self.search(progress, &intent).await? {
                Search::Found(found) => self.mark_sent(progress, found),
                search => {
                    let is_old = now_ms().saturating_sub(intent.created_ms) > PRODUCER_KEPT_MS;
                    if is_old && matches!(search, Search::Unknown) {
                        self.outcome.warnings.push(format!(
                            "up to {} letters may have been sent twice: a redrive was interrupted \
                             over an hour ago, and its last batch cannot be looked up in {} \
                             because of ACLs, retention or compaction",
                            letters.len(),
                            intent.topic
                        ));
                    }
                    self.repeat(progress, &intent, &letters).await?;
                }
            }
        }
        progress.pending = None;
        self.lock.commit(self.client, progress).await
    }

    /// Returns whether a batch's topic still exists. Fails if this run was not asked to write it.
    async fn has_target(&mut self, intent: &Intent) -> Result<bool, AdminError> {
        if let Some(target) = self.plan.targets.get(&intent.topic) {
            return Ok(target.topic.id() == intent.topic_id);
        }
        match Topic::find(self.client, &intent.topic).await {
            Ok(topic) if topic.id() == intent.topic_id => Err(AdminError::Rejected(format!(
                "a redrive to topic {0} was interrupted: finish it with `--to {0}`",
                shown(&intent.topic)
            ))),
            Err(error) if error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                Err(error.into())
            }
            _ => Ok(false),
        }
    }

    async fn repeat(
        &mut self,
        progress: &mut Progress,
        intent: &Intent,
        letters: &BTreeSet<i64>,
    ) -> Result<(), AdminError> {
        let (index, mut offset) = (progress.partition, progress.offset);
        let (end, mut copies) = (letters.last().map_or(0, |it| it + 1), Vec::new());
        while offset < end {
            let topic = &mut self.plan.dead_letters;
            let (mut records, next) = topic
                .read_committed(self.client, index, offset..end)
                .await?;
            records.retain(|it| letters.contains(&it.offset) && self.plan.owns(it));
            records.retain(|it| !self.limits.skip.contains(&(index, it.offset)));
            let copy = |letter| self.plan.copy(index, letter, &intent.topic);
            copies.extend(records.into_iter().filter_map(copy));
            offset = next;
        }
        if copies.is_empty() {
            return Ok(());
        }
        self.deliver(progress, intent, copies, true).await
    }

    /// Produces a batch, and halves it while the topic refuses its contents. All attempts have the
    /// same sequence number, so at most one is appended. `is_in_doubt` means that one may have been.
    async fn deliver(
        &mut self,
        progress: &mut Progress,
        intent: &Intent,
        mut copies: Vec<Record>,
        mut is_in_doubt: bool,
    ) -> Result<(), AdminError> {
        let mut retry = new_retry(self.client);
        loop {
            let batch = build_batch(intent, &mut copies);
            let letters = copies.iter().map(|it| it.offset).collect();
            progress.pending = Some((intent.clone(), letters));
            self.lock.commit(self.client, progress).await?;

            let target = self.plan.target_mut(&intent.topic);
            let topic = &mut target.topic;
            let Err(error) = topic.produce(self.client, intent.partition, batch).await else {
                break;
            };
            match error.code() {
                // An earlier attempt, with these letters and more, has used the sequence number.
                Some(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER) if is_in_doubt => {
                    let found = match self.search(progress, intent).await? {
                        Search::Found(found) => found,
                        Search::Absent | Search::Unknown => Vec::new(),
                    };
                    self.mark_sent(progress, found);
                    self.producer_id = None;
                    self.sequences.clear();
                    return Ok(());
                }
                Some(code) if CONTENT_ERRORS.contains(&code) && copies.len() > 1 => {
                    if code != ErrorCode::INVALID_RECORD {
                        target.batch_bytes = copies.iter().map(size_bytes).sum::<usize>() / 2;
                    }
                    copies.truncate(copies.len() / 2);
                }
                Some(code) if !code.is_retriable() && code != ErrorCode::UNKNOWN_SERVER_ERROR => {
                    if !is_in_doubt {
                        progress.pending = None;
                        self.lock.commit(self.client, progress).await?;
                    }
                    return Err(self.refusal(progress.partition, intent, &copies[0], error));
                }
                _ => {
                    is_in_doubt = true;
                    topic.prepare_retry(self.client, &mut retry, error).await?;
                }
            }
        }

        if self.producer_id == Some(intent.producer_id) {
            let count = i32::try_from(copies.len()).expect("a batch is within one window");
            let target = (intent.topic.clone(), intent.partition);
            self.sequences
                .insert(target, advance_sequence(intent.sequence, count));
        }
        self.mark_sent(progress, Vec::new());
        Ok(())
    }

    /// Marks the pending letters as sent, and the others that were `found` in their batch.
    fn mark_sent(&mut self, progress: &mut Progress, found: Vec<i64>) {
        let window = progress.offset..progress.offset + WINDOW_OFFSETS;
        let pending = progress.pending.take().into_iter().flat_map(|it| it.1);
        for offset in pending.chain(found).filter(|it| window.contains(it)) {
            self.outcome.sent += usize::from(progress.sent.insert(offset));
        }
    }

    /// Looks for a batch in the log, which works after the broker has expired its producer.
    async fn search(&mut self, progress: &Progress, intent: &Intent) -> Result<Search, AdminError> {
        let is_wanted = |it: &BatchHeader| {
            (it.producer_id, it.base_sequence) == (intent.producer_id, intent.sequence)
        };
        let target = self.plan.target_mut(&intent.topic);
        let (topic, index) = (&mut target.topic, intent.partition);
        let start = topic.offset(self.client, index, OffsetSpec::Start).await?;
        let (mut offset, mut end) = (start.max(intent.end_offset), i64::MAX);
        while offset < end {
            let fetched = match topic
                .read(self.client, index, offset, false, is_wanted)
                .await
            {
                Err(error) if error.is_unauthorized() => return Ok(Search::Unknown),
                Err(AdminError::Client(it))
                    if it.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) =>
                {
                    return Ok(Search::Unknown);
                }
                fetched => fetched?,
            };
            if !fetched.records.is_empty() {
                let letters = fetched.records.iter().filter_map(letter_offset);
                return Ok(Search::Found(letters.collect()));
            }
            offset = fetched.next_offset.max(offset + 1);
            end = end.min(fetched.high_watermark);
            // A long search must not let the lock expire.
            self.lock.commit(self.client, progress).await?;
        }
        match start > intent.end_offset || target.is_compacted != Some(false) {
            true => Ok(Search::Unknown),
            false => Ok(Search::Absent),
        }
    }

    /// Names the letter that a topic has refused, and the ways to continue.
    fn refusal(
        &self,
        index: i32,
        intent: &Intent,
        copy: &Record,
        error: ClientError,
    ) -> AdminError {
        let raise = |config| {
            let (topic, bytes) = (&intent.topic, HEADER_BYTES + size_bytes(copy));
            format!("Run `ottla topic alter {topic} --set {config}={bytes}`")
        };
        let fix = match error.code() {
            Some(ErrorCode::MESSAGE_TOO_LARGE) => raise("max.message.bytes"),
            Some(ErrorCode::RECORD_LIST_TOO_LARGE) => raise("segment.bytes"),
            Some(ErrorCode::INVALID_RECORD) => "Change the topic's configs".to_owned(),
            _ => return error.into(),
        };
        let (name, offset) = (&self.plan.dead_letters.name, copy.offset);
        AdminError::Rejected(format!(
            "cannot send the dead letter from offset {offset} of {name} partition {index}: {}. \
             {fix} and redrive again, or pass `--skip {index}:{offset}` to `ottla queue redrive`",
            error.to_string().trim_end_matches('.')
        ))
    }
}

fn build_batch(intent: &Intent, copies: &mut [Record]) -> Bytes {
    // The batch is uncompressed, so that other groups recognize it cheaply.
    let mut batch = BatchBuilder::new(Compression::None).producer(Producer {
        id: intent.producer_id,
        epoch: 0,
        base_sequence: intent.sequence,
    });
    let now = now_ms();
    for copy in copies {
        // With its old timestamp, the record could expire again at once.
        copy.timestamp = now;
        batch.push_record(copy);
    }
    batch.build()
}
