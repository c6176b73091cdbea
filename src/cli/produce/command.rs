//! The loop that turns the input of `ottla produce` into batches.

use std::time::Duration;

use bytes::Bytes;
use ottla_client::ClientError;
use ottla_client::partitioner::Partitioner;
use ottla_client::sender::Sender;
use ottla_command::connect::{self, Failure, Format, print_json, print_table};
use ottla_command::escape::unescape;
use ottla_command::exit::Exit;
use ottla_command::host::units::now_ms;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record::{Header, Record};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::args::Args;
use super::batcher::Batcher;
use super::denial::Access;
use super::encoding::Encoders;
use super::files::{SizeLimit, ValueFile};
use super::input::{self, Input};
use super::lines::Lines;
use super::structured::input_error;
use super::target::{batch_limit, find_or_create};
use super::text::LineNormalizer;
use super::times::TimestampWarnings;
use crate::progress::Progress;
use crate::record_json::ParsedRecord;
use crate::stop::StopSignals;

/// After this long without input, the records read so far are sent.
const LINGER: Duration = Duration::from_millis(5);

/// Runs `ottla produce`.
pub fn run(args: &Args) -> Exit {
    connect::run(produce(args))
}

pub(super) async fn produce(args: &Args) -> Result<(), Failure> {
    let separator = args.key_separator.as_deref().map(separator).transpose()?;
    if args.transactional_id.is_some() && args.acks != -1 {
        return Err(Failure::Usage(
            "--transactional-id needs --acks all".to_owned(),
        ));
    }
    args.shape.check()?;
    if args.shape.dry_run {
        return input::preview(&args.shape, args.key.as_deref());
    }

    let files = args.file.iter().map(|path| ValueFile::new(path));
    let files = files.collect::<Result<Vec<_>, _>>()?;
    let input = Input::new()?;
    let profile = args.connect.profile()?;
    let client = args.connect.client_with_profile(&profile).await?;
    let access = Access {
        user: args.connect.login.user_name(&profile),
        topic: &args.topic,
    };
    let explain = |failure: Failure| access.explain("write to", failure);
    let (mut client, encoders) = Box::pin(args.schemas.encoders(
        client,
        &args.shape,
        args.connect.timeout,
    ))
    .await?;
    let key = args.key.clone().map(|key| encoders.encode_key(key.into()));
    let key = key
        .transpose()
        .map_err(|why| Failure::Usage(format!("--key: {why}")))?;
    let highest = if args.shape.is_structured() {
        input.check(&args.shape, &encoders)?
    } else {
        None
    };
    let topic = find_or_create(&mut client, &access).await?;
    let has_times = args.shape.json && !args.shape.new_timestamps;
    let times = if has_times {
        TimestampWarnings::of(&mut client, &args.topic).await
    } else {
        TimestampWarnings::default()
    };
    let partitioner = Partitioner::new(&topic, args.partition)?;
    highest.map_or(Ok(()), |partition| {
        partitioner.check(&args.topic, partition)
    })?;

    let limit_bytes = batch_limit(&mut client, &args.topic).await;
    let may_shrink = args.compression != Compression::None || encoders.encodes_values();
    let file_limit = SizeLimit::new(limit_bytes, may_shrink);
    files.iter().try_for_each(|file| file.check(file_limit))?;

    let mut sender = Sender::new(client, topic, args.acks);
    if let Some(id) = &args.transactional_id {
        sender
            .become_transactional(id, args.transaction_timeout, true)
            .await?;
    } else if args.acks == -1 && !args.no_idempotence {
        let initialized = sender.become_idempotent().await;
        initialized.map_err(|error| explain(error.into()))?;
    }

    let keys = separator.map(|separator| KeySplitter {
        separator,
        records: 0,
        with_key: 0,
    });
    let header = |(name, value): &(String, String)| Header {
        key: name.clone().into(),
        value: Some(value.clone().into()),
    };
    let mut load = RecordLoader {
        args,
        files,
        file_limit,
        keys,
        key,
        encoders,
        lines: 0,
        headers: args.header.iter().map(header).collect(),
        times,
        partitioner,
        batcher: Batcher::new(sender, args.batch_bytes as usize).limited_to(limit_bytes),
        progress: if args.file.is_empty() {
            input.progress("producing")
        } else {
            Progress::hidden()
        },
    };

    if args.transactional_id.is_some() {
        Box::pin(load.transact()).await.map_err(explain)?;
        return report(args, &load.batcher.sender);
    }
    let result = Box::pin(load.read_all()).await.map_err(explain);
    load.progress.erase();
    let report = report(args, &load.batcher.sender);
    result.and(report)
}

/// Splits lines at `--key-separator`, and counts the lines that have a key.
struct KeySplitter {
    separator: Vec<u8>,
    pub(super) records: u64,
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

/// Converts the input into records and sends them in batches.
struct RecordLoader<'a> {
    args: &'a Args,
    files: Vec<ValueFile>,
    file_limit: SizeLimit,
    keys: Option<KeySplitter>,
    /// The key that `--key` sets for every record.
    key: Option<Bytes>,
    encoders: Encoders,
    /// The number of plain lines read so far.
    lines: u64,
    headers: Vec<Header>,
    times: TimestampWarnings,
    partitioner: Partitioner,
    batcher: Batcher,
    progress: Progress,
}

impl RecordLoader<'_> {
    /// Writes all input in one transaction. If the transaction does not commit, prints its outcome
    /// to stderr.
    async fn transact(&mut self) -> Result<(), Failure> {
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

        let sender = &mut self.batcher.sender;
        let ended = if outcome.is_ok() {
            sender.commit().await
        } else {
            sender.abort().await
        };
        match (&outcome, &ended) {
            (Ok(()), Ok(())) => {}
            (Err(_), Ok(())) => eprintln!("ottla: the transaction is aborted"),
            (Err(_), Err(_)) => {
                eprintln!(
                    "ottla: the transaction is not committed: the broker will abort it, or \
                     already has"
                )
            }
            // Even an error response may belong to a retry of a commit that succeeded.
            (Ok(()), Err(_)) => eprintln!(
                "ottla: the commit is not confirmed: either all records are committed, or none"
            ),
        }
        if ended.is_ok() {
            sender.wait_for_markers().await;
        }
        outcome.and(ended.map_err(Failure::from))
    }

    async fn read_all(&mut self) -> Result<(), Failure> {
        if !self.files.is_empty() {
            Box::pin(self.read_files()).await
        } else if self.args.shape.is_structured() {
            self.read_records().await
        } else {
            self.read_lines().await
        }
    }

    async fn read_files(&mut self) -> Result<(), Failure> {
        for file in std::mem::take(&mut self.files) {
            let record = file.read(self.file_limit).await.and_then(|value| {
                let record = ParsedRecord {
                    value: Some(value),
                    ..ParsedRecord::default()
                };
                self.encoders.encode(record).map_err(|why| file.error(why))
            });
            match record {
                Ok(record) => self.add(record).await?,
                Err(failure) => return self.flush_and_fail(failure).await,
            }
        }
        self.flush().await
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
        self.flush().await?;
        Ok(input.recv().await)
    }

    async fn read_records(&mut self) -> Result<(), Failure> {
        let mut input = input::records(
            self.args.shape.clone(),
            self.encoders.clone(),
            self.progress.clone(),
        );
        while let Some(read) = self.receive(&mut input).await? {
            let checked = read.and_then(|(line, given)| {
                given.partition.map_or(Ok(()), |partition| {
                    self.partitioner.check(&self.args.topic, partition)
                })?;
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
        self.flush().await
    }

    /// Flushes the records that precede an input error, so that the user knows where to resume, and
    /// returns the error.
    async fn flush_and_fail(&mut self, failure: Failure) -> Result<(), Failure> {
        if self.args.transactional_id.is_none() {
            self.flush().await?;
            let written = self.batcher.sender.records();
            self.progress.note(&format!(
                "records written before the error: {written}; none were written after it"
            ));
        }
        Err(failure)
    }

    async fn read_lines(&mut self) -> Result<(), Failure> {
        let mut input = input::chunks();
        let mut lines = Lines::default();
        let mut text = (!self.args.raw).then(LineNormalizer::default);
        let mut content = |line: Bytes, is_ended| match &mut text {
            Some(text) => text.line(line, is_ended),
            None => Ok(line),
        };
        while let Some(chunk) = self.receive(&mut input).await?.transpose()? {
            lines.push(&chunk)?;
            while let Some(line) = lines.next_line() {
                self.add_line(&content(line, true)?).await?;
            }
            self.progress.advance(chunk.len() as u64);
        }
        if let Some(line) = lines.rest() {
            self.add_line(&content(line, false)?).await?;
        }

        // A missing separator aborts the transaction, so none of its records count as written.
        let written = if self.args.transactional_id.is_some() {
            0
        } else {
            self.batcher.sender.records()
        };
        let missed = self
            .keys
            .as_ref()
            .and_then(|keys| keys.missing_separator_error(written));
        if missed.is_none() || written > 0 {
            self.flush().await?;
        }
        missed.map_or(Ok(()), Err)
    }

    async fn add_line(&mut self, line: &Bytes) -> Result<(), Failure> {
        self.lines += 1;
        // As in other JSON input, a blank line is not a value.
        if self.encoders.encodes_values() && !self.args.tombstone && line.trim_ascii().is_empty() {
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
        match self.encoders.encode(record) {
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
        let partition =
            partition.unwrap_or_else(|| self.partitioner.partition(record.key.as_deref()));
        if !self.batcher.fits(partition, self.args.compression, &record) {
            self.flush().await?;
        }
        match self.batcher.push(partition, self.args.compression, &record) {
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

fn report(args: &Args, sender: &Sender) -> Result<(), Failure> {
    let records = sender.records();
    let rows = sender.written().iter();
    if args.format == Format::Json {
        let partitions: Vec<_> = rows
            .map(|(partition, written)| {
                json!({"partition": partition, "records": written.records, "first_offset": written.first_offset,
                       "last_offset": written.last_offset})
            })
            .collect();
        return print_json(
            &json!({"topic": args.topic, "records": records, "partitions": partitions}),
        );
    }
    let offset = |offset: Option<i64>| offset.map_or("-".to_owned(), |offset| offset.to_string());
    let rows: Vec<_> = rows
        .map(|(partition, written)| {
            let (first, last) = (offset(written.first_offset), offset(written.last_offset));
            [
                partition.to_string(),
                written.records.to_string(),
                first,
                last,
            ]
        })
        .collect();
    print_table(
        ["PARTITION", "RECORDS", "FIRST-OFFSET", "LAST-OFFSET"],
        &rows,
    )
}

fn separator(text: &str) -> Result<Vec<u8>, Failure> {
    let separator = unescape(text);
    let problem = match &separator {
        empty if empty.is_empty() => "must not be empty",
        ended if ended.contains(&b'\n') => "must not contain a line feed: each line is a record",
        _ => return Ok(separator),
    };
    Err(Failure::Usage(format!("--key-separator {problem}")))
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
