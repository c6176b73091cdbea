//! The loop that turns the input of `ottla produce` into records.

use std::time::Duration;

use bytes::Bytes;
use ottla_admin_client::serdes::{Part, RecordParts};
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_cli_common::output::stream::ignore_closed;
use ottla_notation::units::now_ms;
use ottla_protocol::record::{Header, Record};
use ottla_record_input::Converter;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::args::Args;
use super::encoding::encode;
use super::files::{SizeLimit, ValueFile};
use super::input::{self, LineFormat};
use super::lines::Lines;
use super::sink::{Sink, TopicSink};
use super::structured::input_error;
use super::times::TimestampWarnings;
use crate::progress::Progress;
use crate::record_json::ParsedRecord;
use crate::stop::StopSignals;

/// After this long without input, the records read so far are sent.
const LINGER: Duration = Duration::from_millis(5);

/// Splits lines at `--key-separator`, and counts the lines that have a key.
struct KeySplitter {
    separator: Vec<u8>,
    records: u64,
    with_key: u64,
}

impl KeySplitter {
    fn split<'a>(&mut self, line: &'a [u8]) -> (Option<&'a [u8]>, &'a [u8]) {
        let (key, value) = split(line, &self.separator);
        self.records += 1;
        self.with_key += u64::from(key.is_some());
        (key, value)
    }

    /// Returns an error if no line contained the separator, so that the user notices the missing
    /// keys immediately.
    fn missing_separator_error(&self, written: i64) -> Option<Failure> {
        let without = self.records > 0 && self.with_key == 0;
        let written = if written > 0 {
            "all records were written without a key"
        } else {
            "nothing was written"
        };
        let separator = self.separator.escape_ascii();
        without.then(|| {
            Failure::Usage(format!(
                "no line has the separator `{separator}` of --key-separator: {written}"
            ))
        })
    }
}

/// Converts the input into records and passes them to a sink.
pub(super) struct RecordLoader<'a, S> {
    args: &'a Args,
    pub(super) files: Vec<ValueFile>,
    pub(super) file_limit: SizeLimit,
    keys: Option<KeySplitter>,
    /// The key that `--key` sets for every record.
    pub(super) key: Option<Bytes>,
    converter: Converter,
    /// The number of plain lines read so far.
    lines: u64,
    headers: Vec<Header>,
    pub(super) times: TimestampWarnings,
    pub(super) sink: S,
    pub(super) progress: Progress,
}

impl RecordLoader<'_, TopicSink<'_>> {
    /// Writes all input in one transaction. If the transaction does not commit, prints its outcome
    /// to stderr.
    pub(super) async fn transact(&mut self) -> Result<(), Failure> {
        let mut stop = StopSignals::new()?;
        let mut outcome = tokio::select! {
            biased;
            () = stop.requested() => Err(Failure::Stopped),
            written = self.read_all() => written,
        };
        self.progress.erase();
        // Ctrl-C also stops the upstream program in a pipeline, so EOF may arrive just before the
        // signal. Wait briefly for the signal.
        if outcome.is_ok() && timeout(LINGER, stop.requested()).await.is_ok() {
            outcome = Err(Failure::Stopped);
        }

        let sender = &mut self.sink.batcher.sender;
        let ended = if outcome.is_ok() {
            sender.commit().await
        } else {
            sender.abort().await
        };
        match (&outcome, &ended) {
            (Ok(()), Ok(())) => {}
            (Err(_), Ok(())) => notice!("ottla: the transaction is aborted"),
            (Err(_), Err(_)) => {
                notice!(
                    "ottla: the transaction is not committed: the broker will abort it, or \
                     already has"
                )
            }
            // Even an error response may belong to a retry of a commit that succeeded.
            (Ok(()), Err(_)) => notice!(
                "ottla: the commit is not confirmed: either all records are committed, or none"
            ),
        }
        if ended.is_ok() {
            sender.wait_for_markers().await;
        }
        outcome.and(ended.map_err(Failure::from))
    }
}

impl<'a, S: Sink> RecordLoader<'a, S> {
    pub(super) fn new(
        args: &'a Args,
        separator: Option<Vec<u8>>,
        converter: Converter,
        sink: S,
    ) -> Self {
        let header = |(name, value): &(String, String)| Header {
            key: name.clone().into(),
            value: Some(value.clone().into()),
        };
        Self {
            args,
            files: Vec::new(),
            file_limit: SizeLimit::new(usize::MAX, true),
            keys: separator.map(|separator| KeySplitter {
                separator,
                records: 0,
                with_key: 0,
            }),
            key: None,
            converter,
            lines: 0,
            headers: args.header.iter().map(header).collect(),
            times: TimestampWarnings::default(),
            sink,
            progress: Progress::hidden(),
        }
    }

    pub(super) async fn read_all(&mut self) -> Result<(), Failure> {
        if !self.files.is_empty() {
            Box::pin(self.read_files()).await?;
        } else if self.args.shape.is_structured() {
            self.read_records().await?;
        } else {
            self.read_lines().await?;
        }
        for note in self.converter.finish() {
            self.progress.note(&note);
        }
        Ok(())
    }

    async fn read_files(&mut self) -> Result<(), Failure> {
        for (number, file) in (1..).zip(std::mem::take(&mut self.files)) {
            self.converter.notes.place = Some(("file", number));
            let record = file.read(self.file_limit).await.and_then(|value| {
                let record = ParsedRecord {
                    value: Some(value),
                    ..ParsedRecord::default()
                };
                encode(&mut self.converter, record).map_err(|why| file.error(why))
            });
            match record {
                Ok(record) => self.add(record).await?,
                Err(failure) => return self.flush_and_fail(failure).await,
            }
        }
        self.sink.flush().await
    }

    /// Returns the next input item. If none arrives within `LINGER`, flushes the buffered records
    /// before waiting further.
    async fn receive<T>(&mut self, input: &mut mpsc::Receiver<T>) -> Result<Option<T>, Failure> {
        if let Ok(ready) = input.try_recv() {
            return Ok(Some(ready));
        }
        if let Ok(soon) = timeout(LINGER, input.recv()).await {
            return Ok(soon);
        }
        self.sink.flush().await?;
        Ok(input.recv().await)
    }

    async fn read_records(&mut self) -> Result<(), Failure> {
        let mut input = input::records(
            self.args.shape.clone(),
            self.converter.clone(),
            self.progress.clone(),
        );
        while let Some(read) = self.receive(&mut input).await? {
            let checked = read.and_then(|(line, given)| {
                given
                    .partition
                    .map_or(Ok(()), |partition| self.sink.check(partition))?;
                Ok((line, given))
            });
            let (line, given) = match checked {
                Ok(read) => read,
                Err(failure) => return self.flush_and_fail(failure).await,
            };
            if let Some(warning) = given
                .timestamp
                .and_then(|time| self.times.warning(line, time, now_ms()))
            {
                self.progress.note(&warning);
            }
            self.add(given).await?;
        }
        self.sink.flush().await
    }

    /// Flushes the records that precede an input error, so that the user knows where to resume, and
    /// returns the error.
    async fn flush_and_fail(&mut self, failure: Failure) -> Result<(), Failure> {
        if self.args.transactional_id.is_none() {
            ignore_closed(self.sink.flush().await)?;
        }
        if let Some(written) = self.sink.written() {
            self.progress.note(&format!(
                "records written before the error: {written}; none were written after it"
            ));
        }
        Err(failure)
    }

    async fn read_lines(&mut self) -> Result<(), Failure> {
        let separator = self.keys.as_ref().map(|it| &*it.separator);
        let format = LineFormat::of(self.args, &self.converter, separator);
        let mut input = input::chunks(format, self.progress.clone());
        let mut lines = Lines::new(self.args.raw);
        while let Some(chunk) = self.receive(&mut input).await? {
            match chunk {
                Ok(chunk) => lines.push(&chunk)?,
                Err(failure) => return Box::pin(self.flush_and_fail(failure)).await,
            }
            while let Some(line) = lines.next_line() {
                self.add_line(&line).await?;
            }
        }
        if let Some(line) = lines.rest() {
            self.add_line(&line).await?;
        }

        let written = self.sink.written().unwrap_or(0);
        let missed = self
            .keys
            .as_ref()
            .and_then(|keys| keys.missing_separator_error(written));
        if missed.is_none() || written > 0 {
            ignore_closed(self.sink.flush().await)?;
        }
        missed.map_or(Ok(()), Err)
    }

    async fn add_line(&mut self, line: &Bytes) -> Result<(), Failure> {
        self.lines += 1;
        self.converter.notes.place = Some(("line", self.lines));
        // As in other JSON input, a blank line is not a value.
        if self.converter.encoder(Part::Value).is_some()
            && !self.args.tombstone
            && line.trim_ascii().is_empty()
        {
            return Ok(());
        }
        let (key, value) = self
            .keys
            .as_mut()
            .map_or((None, &line[..]), |keys| keys.split(line));
        let value = Some(value).filter(|value| !(self.args.tombstone && value.is_empty()));
        let [key, value] = [key, value].map(|part| part.map(|part| line.slice_ref(part)));
        let record = ParsedRecord {
            key,
            value,
            ..ParsedRecord::default()
        };
        match encode(&mut self.converter, record) {
            Ok(record) => self.add(record).await,
            Err(problem) => {
                let failure = input_error(format!("line {}: {problem}", self.lines));
                Box::pin(self.flush_and_fail(failure)).await
            }
        }
    }

    async fn add(&mut self, given: ParsedRecord) -> Result<(), Failure> {
        let ParsedRecord {
            partition,
            timestamp,
            key,
            value,
            mut headers,
            ..
        } = given;
        headers.extend_from_slice(&self.headers);
        let (timestamp, key) = (
            timestamp.unwrap_or_else(now_ms),
            key.or_else(|| self.key.clone()),
        );
        let record = Record {
            offset: 0,
            timestamp,
            key,
            value,
            headers,
        };
        self.converter.check_record(RecordParts::of(&record));
        for note in self.converter.notes.take() {
            self.progress.note(&note);
        }
        self.sink.add(partition, &record).await
    }
}

fn split<'a>(line: &'a [u8], separator: &[u8]) -> (Option<&'a [u8]>, &'a [u8]) {
    let at = line
        .windows(separator.len())
        .position(|window| window == separator);
    at.map_or((None, line), |at| {
        (Some(&line[..at]), &line[at + separator.len()..])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_split_at_the_first_separator() {
        assert_eq!(split(b"k::v::w", b"::"), (Some(&b"k"[..]), &b"v::w"[..]));
        assert_eq!(split(b"no key", b":"), (None, &b"no key"[..]));
        assert_eq!(split(b":", b":"), (Some(&b""[..]), &b""[..]));
        assert_eq!(split(b"", b"::"), (None, &b""[..]));
    }
}
