//! `ottla consume --queue`: prints a share group's records, and accepts them once they are read.
//!
//! A reader such as `head` discards whatever else it finds in its pipe, so a record is written to a
//! pipe only after the previous one has been read.

use std::time::Duration;

use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_cli_common::output::stream::ignore_closed;
use ottla_client::{Acknowledge, AcquiredRecord, Client, ShareConsumer};
use tokio::time::{Instant, timeout};

use super::args::Args;
use super::decoder::Decoder;
use super::output::Output;
use super::queue_end::EndCheck;
use super::template::{RecordContext, Template};
use crate::stop::StopSignals;

const RECORDS_PER_FETCH: usize = 500;
/// How often a consumer whose output is blocked checks for signals and heartbeats.
const TICK: Duration = Duration::from_millis(100);
/// A write to a pipe grows by one record for this many that were read, so long streams stay fast.
const RECORDS_PER_WRITE_STEP: usize = 1_000;
/// Fetches shrink while the reader of a pipe takes longer than this for their records.
const SLOW_READER: Duration = Duration::from_secs(1);
/// How long `--num` and `--exit-at-end` wait for the first read. The parent process may
/// read the pipe only after the exit.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn run(
    args: &Args,
    client: Client,
    (group, topic): (&str, &str),
    decoder: Decoder,
    out: Output,
) -> Result<(), Failure> {
    // This is no error, because scripts drain queues into /dev/null on purpose.
    if out.is_discarded() {
        notice!(
            "ottla: warning: standard output is closed or /dev/null, so records are accepted unread"
        );
    }
    let member = uuid::Uuid::new_v4().to_string();
    let mut printer = QueuePrinter {
        args,
        topic,
        template: args.template(),
        stop: StopSignals::new()?,
        consumer: ShareConsumer::join(client, group, topic, member).await?,
        decoder,
        waits_for_reader: out.is_pipe(),
        out,
        printed: 0,
    };
    let outcome = match printer.consume(group).await {
        Err(Failure::Interrupted) => Ok(()),
        outcome => ignore_closed(outcome),
    };
    let left = printer.consumer.leave().await;
    outcome.and(left.map_err(Failure::from))
}

struct QueuePrinter<'a> {
    args: &'a Args,
    topic: &'a str,
    template: Template,
    stop: StopSignals,
    consumer: ShareConsumer,
    decoder: Decoder,
    out: Output,
    waits_for_reader: bool,
    /// The number of records that have reached the reader.
    printed: usize,
}

impl QueuePrinter<'_> {
    async fn consume(&mut self, group: &str) -> Result<(), Failure> {
        let total = self
            .args
            .num
            .and_then(|it| it.try_into().ok())
            .unwrap_or(usize::MAX);
        let (mut end, mut fetch_size) = (EndCheck::default(), 1);
        while self.printed < total && !self.stop.is_requested() && !self.out.is_closed() {
            if !self.waits_for_reader {
                fetch_size = RECORDS_PER_FETCH;
            }
            let left = total - self.printed;
            let records = self
                .consumer
                .poll(left.min(fetch_size).try_into().unwrap_or(i32::MAX))
                .await?;
            if records.is_empty() {
                if self.args.exit_at_end
                    && end
                        .is_at_end(&mut self.consumer, (group, self.topic))
                        .await?
                {
                    break;
                }
                continue;
            }
            end = EndCheck::default();

            let (before, began) = (self.printed, Instant::now());
            let outcome = self.print(&records[..left.min(records.len())]).await;
            let outcome = outcome.inspect_err(|_| self.out.stop());
            fetch_size = match began.elapsed() < SLOW_READER {
                true => RECORDS_PER_FETCH.min(records.len() * 2),
                false => records.len().div_ceil(2),
            };
            let (printed, unseen) = records.split_at(self.printed - before);
            self.settle(printed, unseen).await;
            outcome?;
        }
        Ok(())
    }

    async fn settle(&mut self, printed: &[AcquiredRecord], unseen: &[AcquiredRecord]) {
        if let Err(error) = self
            .consumer
            .acknowledge(printed, Acknowledge::Accept)
            .await
        {
            notice!("ottla: the last records may be delivered again: {error}");
        }
        if let Err(error) = self.consumer.undo(unseen).await {
            notice!("ottla: the records that were not printed may use up a delivery: {error}");
        }
    }

    async fn print(&mut self, records: &[AcquiredRecord]) -> Result<(), Failure> {
        let per_write = match self.waits_for_reader {
            true => 1 + self.printed / RECORDS_PER_WRITE_STEP,
            false => records.len(),
        };
        for chunk in records.chunks(per_write) {
            for record in chunk {
                self.format(record).await?;
            }
            self.flush(records).await?;
            self.printed += chunk.len();
        }
        Ok(())
    }

    async fn format(&mut self, acquired: &AcquiredRecord) -> Result<(), Failure> {
        let (topic, partition, record) = (self.topic, acquired.partition, &acquired.record);
        let decoded = self
            .decoder
            .decode(self.consumer.client(), (topic, partition), record)
            .await?;
        // ShareFetch does not report the partition's offsets.
        let context = RecordContext {
            topic,
            partition,
            batch: &acquired.batch,
            record,
            decoded: &decoded,
            log_start: -1,
            last_stable: -1,
            high_watermark: -1,
        };
        self.template
            .print(self.out.buffer(), &context)
            .map_err(Failure::stdout)
    }

    /// Waits until the buffer has reached the reader, and keeps the locks of `held` meanwhile.
    async fn flush(&mut self, held: &[AcquiredRecord]) -> Result<(), Failure> {
        let began = Instant::now();
        let may_give_up = self.args.num.is_some() || self.args.exit_at_end;
        while !self.stop.is_requested() {
            if let Err(error) = self.consumer.renew_if_due(held).await {
                notice!("ottla: cannot renew the locks: {error}");
            }
            self.consumer.keep_alive().await?;

            self.waits_for_reader = self.waits_for_reader || self.out.has_been_read();
            self.out.submit_buffer();
            let flushed = match self.waits_for_reader {
                true => timeout(TICK, self.out.drained()).await,
                false => timeout(TICK, self.out.written(0)).await,
            };
            if let Ok(flushed) = flushed {
                return flushed.map_err(Failure::stdout);
            }
            let is_overdue = self.waits_for_reader && began.elapsed() > READ_TIMEOUT;
            if may_give_up && is_overdue && !self.out.has_been_read() {
                notice!(
                    "ottla: warning: the pipe has not been read for {READ_TIMEOUT:?}, so records are \
                     accepted unread; to accept only finished jobs, use `ottla queue work`"
                );
                self.waits_for_reader = false;
            }
        }
        Err(Failure::Interrupted)
    }
}
