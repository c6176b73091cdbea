//! Where the records of `ottla produce` go: to the topic, or to standard output in a dry run.

use std::io::{BufWriter, Stdout, Write};

use ottla_cli_common::connect::Failure;
use ottla_client::ClientError;
use ottla_client::partitioner::Partitioner;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record::Record;
use ottla_record_input::{Converter, preview};
use ottla_schema::DECODED_BYTES_MAX;

use super::args::Args;
use super::batcher::Batcher;
use super::target::check_kept_partition;

pub(super) trait Sink {
    /// Fails if a record cannot go to this partition.
    fn check(&self, partition: i32) -> Result<(), Failure>;
    /// Returns the number of records that stay written if the command fails now, unless that is
    /// always none.
    fn written(&self) -> Option<i64>;
    async fn add(&mut self, partition: Option<i32>, record: &Record) -> Result<(), Failure>;
    async fn flush(&mut self) -> Result<(), Failure>;
}

pub(super) struct TopicSink<'a> {
    pub(super) args: &'a Args,
    pub(super) partitioner: Partitioner,
    pub(super) batcher: Batcher,
}

impl Sink for TopicSink<'_> {
    fn check(&self, partition: i32) -> Result<(), Failure> {
        check_kept_partition(&self.partitioner, &self.args.topic, partition)
    }

    fn written(&self) -> Option<i64> {
        // A failure aborts the transaction.
        self.args
            .transactional_id
            .is_none()
            .then(|| self.batcher.sender.records())
    }

    async fn add(&mut self, partition: Option<i32>, record: &Record) -> Result<(), Failure> {
        let partition =
            partition.unwrap_or_else(|| self.partitioner.partition(record.key.as_deref()));
        if !self.batcher.fits(partition, self.args.compression, record) {
            self.flush().await?;
        }
        match self.batcher.push(partition, self.args.compression, record) {
            true => self.flush().await,
            false => Ok(()),
        }
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        if self.batcher.is_empty() {
            return Ok(());
        }
        self.partitioner.advance();
        self.batcher.flush().await.map_err(|mut error| {
            if let ClientError::Refused {
                code: ErrorCode::MESSAGE_TOO_LARGE,
                message,
                ..
            } = &mut error
            {
                message.get_or_insert_default().push_str(
                    " Raise the topic's max.message.bytes, or try --compression or a lower \
                     --batch-bytes.",
                );
            }
            error.into()
        })
    }
}

pub(super) struct PreviewSink {
    pub(super) converter: Converter,
    pub(super) out: BufWriter<Stdout>,
}

impl Sink for PreviewSink {
    fn check(&self, _: i32) -> Result<(), Failure> {
        Ok(())
    }

    fn written(&self) -> Option<i64> {
        None
    }

    async fn add(&mut self, _: Option<i32>, record: &Record) -> Result<(), Failure> {
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        let line = preview(&self.converter, key, value, DECODED_BYTES_MAX);
        writeln!(self.out, "{line}").map_err(Failure::stdout)
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        self.out.flush().map_err(Failure::stdout)
    }
}
