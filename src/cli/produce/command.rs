//! The arguments of `ottla produce`, and the loop from lines to batches.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::lines::Lines;
use super::partitioner::Partitioner;
use super::sender::{Batch, Sender};
use super::text::Text;
use crate::cli::connect::{self, Connect, Failure, Format, print_json, print_table, seconds, setting};
use crate::cli::escape::unescape;
use crate::cli::exit::Exit;
use crate::cli::stop::Stop;
use crate::cli::value;
use crate::config::lenient;
use crate::protocol::compression::Compression;
use crate::protocol::record::NewRecord;

/// What is read from standard input at once, and how many such pieces may wait.
const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_WAITING: usize = 8;
/// After this long without input, the records read so far are sent.
const LINGER: Duration = Duration::from_millis(5);

/// Write records to a topic, one for each line of standard input.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  echo hello | ottla produce greetings\n  \
ottla produce orders --key-separator : --compression zstd < orders.txt\n  \
ottla produce orders -K '\\t' < orders.tsv\n  \
echo | ottla produce orders --key 4711 --tombstone\n  \
ottla produce orders --transactional-id import < orders.txt\n  \
ottla produce orders --header source=import --partition 3 < orders.txt\n\n\
Records without a key go to one partition after another, a batch each; those with a key go where the Java client sends them.\n\
Exit codes: 0 all acknowledged, 1 refused, 2 wrong arguments, 3 no broker answered, 4 no such topic or partition.")]
// Here --key is the records' key, so the certificate's is only --tls-key.
#[command(mut_arg("tls_key", |argument| argument.alias(None)))]
pub struct Args {
    /// The topic.
    #[arg(value_parser = value::topic)]
    topic: String,
    /// Write to this partition only.
    #[arg(short, long, value_parser = value::number(0, i32::MAX))]
    partition: Option<i32>,
    /// What stands between key and value in a line, \t \n \r \0 \\ \xHH in it being escapes; a line without it has no
    /// key, and some line must have it.
    #[arg(short = 'K', long, value_name = "SEPARATOR", conflicts_with = "key")]
    key_separator: Option<String>,
    /// The key of every record.
    #[arg(short, long)]
    key: Option<String>,
    /// A header of every record; may be repeated.
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = setting)]
    header: Vec<(String, String)>,
    /// An empty value is a tombstone: null.
    #[arg(short = 'Z', long)]
    tombstone: bool,
    /// Write every byte as it comes: a byte-order mark at the beginning, and the CR of lines that end in CR LF.
    #[arg(long)]
    raw: bool,
    /// How batches are compressed: none, gzip, snappy, lz4 or zstd.
    #[arg(short = 'z', long, default_value = "none", value_parser = codec)]
    compression: Compression,
    /// Who must have a record before it counts: all, 1 (the leader) or 0 (nobody; nothing is known then).
    #[arg(short = 'X', long, default_value = "all", value_parser = acks)]
    acks: i16,
    /// Without a producer id: a repeated request may write twice.
    #[arg(long)]
    no_idempotence: bool,
    /// Write all lines in one transaction: the end of the input commits it; an error, Ctrl-C or SIGTERM aborts it.
    /// Another producer with this id is fenced.
    #[arg(long, value_name = "ID", value_parser = value::transactional_id, conflicts_with = "no_idempotence")]
    transactional_id: Option<String>,
    /// The broker aborts the transaction so many seconds after its first record.
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = seconds, requires = "transactional_id")]
    transaction_timeout: Duration,
    /// How many bytes of records, before compression, make a batch.
    #[arg(long, value_name = "BYTES", default_value_t = 256 << 10, value_parser = value::number(1, 64_u32 << 20))]
    batch_bytes: u32,
    /// How the result is printed.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

/// Runs `ottla produce`.
pub fn run(args: &Args) -> Exit {
    connect::run(produce(args))
}

pub(super) async fn produce(args: &Args) -> Result<(), Failure> {
    let separator = args.key_separator.as_deref().map(separator).transpose()?;
    if args.transactional_id.is_some() && args.acks != -1 {
        return Err(Failure::Usage("--transactional-id needs --acks all".to_owned()));
    }
    let mut client = args.connect.client().await?;
    let topic = client.topic(&args.topic, true).await?;
    let partitioner = Partitioner::new(&topic, args.partition)?;
    let mut sender = Sender::new(client, topic, args.acks);
    if let Some(id) = &args.transactional_id {
        sender.become_transactional(id, args.transaction_timeout, true).await?;
    } else if args.acks == -1 && !args.no_idempotence {
        sender.become_idempotent().await?;
    }
    let keys = separator.map(|separator| Keys { separator, records: 0, with_key: 0 });
    let mut load = Load { args, keys, partitioner, sender, batches: BTreeMap::new() };
    if args.transactional_id.is_some() {
        load.transact().await?;
        return report(args, &load.sender);
    }
    let result = load.read_all(read_stdin()).await;
    let report = report(args, &load.sender);
    result.and(report)
}

/// Splits lines as `--key-separator` asks, and counts those that have a key.
struct Keys {
    separator: Vec<u8>,
    pub(super) records: u64,
    with_key: u64,
}

impl Keys {
    fn split<'a>(&mut self, line: &'a [u8]) -> (Option<&'a [u8]>, &'a [u8]) {
        let (key, value) = split(line, &self.separator);
        self.records += 1;
        self.with_key += u64::from(key.is_some());
        (key, value)
    }

    /// Returns an error if no line had the separator. Otherwise the user would miss the keys only much later.
    fn missed(&self, written: i64) -> Option<Failure> {
        let without = self.records > 0 && self.with_key == 0;
        let written = if written > 0 { "all records are written without a key" } else { "nothing is written" };
        let separator = self.separator.escape_ascii();
        without
            .then(|| Failure::Usage(format!("no line has the separator `{separator}` of --key-separator: {written}")))
    }
}

/// Makes records of lines, and batches of records.
struct Load<'a> {
    args: &'a Args,
    keys: Option<Keys>,
    partitioner: Partitioner,
    sender: Sender,
    batches: BTreeMap<i32, Batch>,
}

impl Load<'_> {
    /// Writes all input in one transaction. Unless that commits, it says on stderr what became of it.
    async fn transact(&mut self) -> Result<(), Failure> {
        let mut stop = Stop::new()?;
        let mut outcome = tokio::select! {
            biased;
            () = stop.asked() => Err(Failure::Stopped),
            written = self.read_all(read_stdin()) => written,
        };
        // Ctrl-C also ends the program before this one in a pipeline, and the end of its output may come first.
        if outcome.is_ok() && timeout(LINGER, stop.asked()).await.is_ok() {
            outcome = Err(Failure::Stopped);
        }
        let ended = if outcome.is_ok() { self.sender.commit().await } else { self.sender.abort().await };
        match (&outcome, &ended) {
            (Ok(()), Ok(())) => {}
            (Err(_), Ok(())) => eprintln!("ottla: the transaction is aborted"),
            (Err(_), Err(_)) => {
                eprintln!("ottla: the transaction is not committed: the broker aborts it, or has done so")
            }
            // Even a refusal may be the answer to a retry of a commit that went through.
            (Ok(()), Err(_)) => eprintln!("ottla: the commit is not confirmed: all records count, or none"),
        }
        if ended.is_ok() {
            self.sender.wait_for_markers().await;
        }
        outcome.and(ended.map_err(Failure::from))
    }

    async fn read_all(&mut self, mut input: mpsc::Receiver<io::Result<Bytes>>) -> Result<(), Failure> {
        let mut lines = Lines::default();
        let mut text = (!self.args.raw).then(Text::default);
        let mut content = |line: Bytes, is_ended| match &mut text {
            Some(text) => text.line(line, is_ended),
            None => Ok(line),
        };
        loop {
            let chunk = match timeout(LINGER, input.recv()).await {
                Ok(Some(chunk)) => chunk.map_err(|source| Failure::Io { what: "standard input", source })?,
                Ok(None) => break,
                Err(_) => {
                    self.flush().await?;
                    match input.recv().await {
                        Some(chunk) => chunk.map_err(|source| Failure::Io { what: "standard input", source })?,
                        None => break,
                    }
                }
            };
            lines.push(&chunk)?;
            while let Some(line) = lines.next_line() {
                self.add(&content(line, true)?).await?;
            }
        }
        if let Some(line) = lines.rest() {
            self.add(&content(line, false)?).await?;
        }
        // The error aborts a transaction, so none of its records stay.
        let written = if self.args.transactional_id.is_some() { 0 } else { self.sender.records() };
        let missed = self.keys.as_ref().and_then(|keys| keys.missed(written));
        if missed.is_none() || written > 0 {
            self.flush().await?;
        }
        missed.map_or(Ok(()), Err)
    }

    async fn add(&mut self, line: &Bytes) -> Result<(), Failure> {
        let args = self.args;
        let (key, value) = match &mut self.keys {
            Some(keys) => keys.split(line),
            None => (args.key.as_deref().map(str::as_bytes), &line[..]),
        };
        let value = Some(value).filter(|value| !(args.tombstone && value.is_empty()));
        let headers: Vec<_> = args.header.iter().map(|(name, v)| (name.as_str(), Some(v.as_bytes()))).collect();
        let record = NewRecord { timestamp: now_ms(), key, value, headers: &headers };
        let partition = self.partitioner.partition(key);
        let batch = self.batches.entry(partition).or_insert_with(|| self.sender.batch(partition, args.compression));
        batch.push(&record);
        match batch.size_bytes() >= args.batch_bytes as usize {
            true => self.flush().await,
            false => Ok(()),
        }
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        if self.batches.is_empty() {
            return Ok(());
        }
        self.partitioner.turn();
        Ok(self.sender.send(std::mem::take(&mut self.batches)).await?)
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
        return print_json(&json!({"topic": args.topic, "records": records, "partitions": partitions}));
    }
    let offset = |offset: Option<i64>| offset.map_or("-".to_owned(), |offset| offset.to_string());
    let rows: Vec<_> = rows
        .map(|(partition, written)| {
            let (first, last) = (offset(written.first_offset), offset(written.last_offset));
            [partition.to_string(), written.records.to_string(), first, last]
        })
        .collect();
    print_table(["PARTITION", "RECORDS", "FIRST-OFFSET", "LAST-OFFSET"], &rows)
}

fn separator(text: &str) -> Result<Vec<u8>, Failure> {
    let separator = unescape(text);
    let problem = match &separator {
        empty if empty.is_empty() => "must not be empty",
        ended if ended.contains(&b'\n') => "must have no line feed: each line is a record",
        _ => return Ok(separator),
    };
    Err(Failure::Usage(format!("--key-separator {problem}")))
}

fn split<'a>(line: &'a [u8], separator: &[u8]) -> (Option<&'a [u8]>, &'a [u8]) {
    let at = line.windows(separator.len()).position(|window| window == separator);
    at.map_or((None, line), |at| (Some(&line[..at]), &line[at + separator.len()..]))
}

/// Reads standard input on a thread that ends with the process: a read from a terminal cannot be cancelled.
fn read_stdin() -> mpsc::Receiver<io::Result<Bytes>> {
    let (sender, receiver) = mpsc::channel(CHUNKS_WAITING);
    std::thread::spawn(move || {
        let mut stdin = io::stdin().lock();
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let chunk = match stdin.read(&mut buffer) {
                Ok(0) => return,
                Ok(read) => Ok(Bytes::copy_from_slice(&buffer[..read])),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => Err(error),
            };
            let failed = chunk.is_err();
            if sender.blocking_send(chunk).is_err() || failed {
                return;
            }
        }
    });
    receiver
}

pub(in crate::cli) fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

pub(in crate::cli) fn codec(text: &str) -> Result<Compression, String> {
    Compression::from_name(&lenient::unquoted(text).to_lowercase())
        .ok_or_else(|| "one of none, gzip, snappy, lz4, zstd is wanted".to_owned())
}

/// Reads the number of acknowledgements.
pub(in crate::cli) fn acks(text: &str) -> Result<i16, String> {
    match &*lenient::normalize_dashes(text).to_lowercase() {
        "all" | "-1" => Ok(-1),
        "1" => Ok(1),
        "0" => Ok(0),
        _ => Err("one of all, 1, 0 is wanted".to_owned()),
    }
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
