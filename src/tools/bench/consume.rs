//! `ottla bench consume`: reads a topic repeatedly and validates every batch.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use ottla_base::ids::TopicId;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_client::{Batches, Connection};
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::{FetchRequest, ListOffsetsRequest};
use ottla_protocol::value::Records;
use serde_json::json;

use crate::meter::{Meter, TimingArgs, histogram, record, watch};
use crate::setup::{PartitionAssignment, assign_partitions, runtime, start, threads};

/// The ListOffsets timestamp that selects the start of a partition.
const START: i64 = -2;
/// The ListOffsets timestamp that selects the end of a partition.
pub(super) const LAST: i64 = -1;
const MAX_WAIT_MS: i32 = 500;

/// Measure consume throughput.
///
/// Reads as fast as the broker allows, and restarts from the beginning at the end of each
/// partition.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Checks the CRC and the offset order of every batch. Use `ottla bench produce` \
                  to fill the topic.\n\nExamples:\n  ottla bench produce --seconds 5 && ottla \
                  bench consume --broker-pid $(pidof ottla)\n  ottla bench consume --topic orders \
                  --fetch-bytes 65536 --connections 64 --format json"
)]
pub struct Args {
    /// The topic to read.
    #[arg(long, default_value = "ottla-bench", value_parser = value::topic)]
    topic: String,
    /// The number of partitions to read. Defaults to all.
    #[arg(short, long, value_parser = value::number(1, i32::MAX))]
    partitions: Option<i32>,
    /// The number of connections. The partitions are divided among them.
    #[arg(long, default_value_t = 8, value_parser = value::number(1, 10_000_u32))]
    connections: u32,
    /// The maximum fetch size, both per request and per partition.
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 20, value_parser = value::number(1, 1 << 28))]
    fetch_bytes: i32,
    /// The number of load generator threads.
    #[arg(long, value_parser = value::number(1, usize::MAX))]
    threads: Option<usize>,
    #[command(flatten)]
    timing: TimingArgs,
    #[command(flatten)]
    connect: Connect,
}

/// The topic and partitions that one connection reads.
pub(super) struct FetchTarget {
    pub(super) share: PartitionAssignment,
    pub(super) topic: String,
    pub(super) topic_id: TopicId,
    pub(super) timeout: Duration,
}

struct Job {
    reading: FetchTarget,
    fetch_bytes: i32,
    meter: Arc<Meter>,
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    let connections = args.connections as usize;
    let (topic, shares) = runtime()?.block_on(async {
        let mut client = args.connect.client().await?;
        let topic = client.topic(&args.topic, false).await?;
        let shares = assign_partitions(
            &client,
            &topic,
            args.partitions.unwrap_or(i32::MAX),
            connections,
        )?;
        Ok::<_, Failure>((topic, shares))
    })?;

    let meter = Arc::new(Meter::default());
    let job = |share| Job {
        reading: FetchTarget {
            share,
            topic: args.topic.clone(),
            topic_id: topic.topic_id,
            timeout: args.connect.timeout,
        },
        fetch_bytes: args.fetch_bytes,
        meter: Arc::clone(&meter),
    };
    let jobs = shares.into_iter().map(job).collect();
    let threads = threads(args.threads, connections);
    let workers = start(threads, jobs, drive)?;

    let measured = watch(&meter, workers, &args.timing, &args.connect)?;
    let settings = json!({
        "connections": args.connections, "partitions": topic.partitions.len(), "fetch_bytes": args.fetch_bytes,
        "threads": threads,
    });
    measured.print("consume", &settings, args.timing.format)
}

async fn drive(job: Job) -> Result<Histogram<u64>, Failure> {
    let reading = &job.reading;
    let mut connection = Connection::open(&reading.share.broker, reading.timeout).await?;
    let mut cursors = Vec::new();
    for partition in &reading.share.partitions {
        cursors.push(Cursor::new(
            *partition,
            offset_of(&mut connection, reading, *partition, START).await?,
        ));
    }

    let mut times = histogram();
    while job.meter.is_running() {
        let request = request(reading, &cursors, job.fetch_bytes);
        let asked = Instant::now();
        let response = connection.call(&request, reading.timeout).await?;
        if job.meter.is_measuring() {
            record(&mut times, asked.elapsed());
        }
        if response.error_code.is_error() {
            return Err(connection
                .refused("Fetch", response.error_code, None)
                .into());
        }

        let (mut records, mut bytes) = (0, 0);
        let mut restart = Vec::new();
        for data in response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
        {
            let Some(cursor) = cursors
                .iter_mut()
                .find(|cursor| cursor.partition == data.partition_index)
            else {
                continue;
            };
            match data.error_code {
                ErrorCode::NONE => {
                    if cursor.check(data, &mut records, &mut bytes)? {
                        restart.push(cursor.partition);
                    }
                }
                ErrorCode::OFFSET_OUT_OF_RANGE => restart.push(cursor.partition),
                code => return Err(connection.refused("Fetch", code, None).into()),
            }
        }
        job.meter.count(records, bytes);

        for partition in restart {
            let next = offset_of(&mut connection, reading, partition, START).await?;
            cursors
                .iter_mut()
                .filter(|cursor| cursor.partition == partition)
                .for_each(|cursor| cursor.next = next);
        }
    }
    Ok(times)
}

/// The read position in one partition.
pub(super) struct Cursor {
    partition: i32,
    next: i64,
}

impl Cursor {
    /// Creates a cursor at offset `next` of a partition.
    pub(super) const fn new(partition: i32, next: i64) -> Self {
        Self { partition, next }
    }

    pub(super) const fn is_of(&self, partition: i32) -> bool {
        self.partition == partition
    }

    pub(super) const fn next(&self) -> i64 {
        self.next
    }

    /// Validates and counts the fetched batches. Returns whether the end of the partition was
    /// reached.
    pub(super) fn check(
        &mut self,
        mut data: PartitionData,
        records: &mut u64,
        bytes: &mut u64,
    ) -> Result<bool, Failure> {
        let partition = self.partition;
        let damaged = |problem: String| Failure::Data {
            what: format!("partition {partition}"),
            problem,
        };
        let fetched = data
            .records
            .take()
            .map(Records::into_bytes)
            .unwrap_or_default();
        let empty = fetched.is_empty();
        let batches = Batches::new(fetched, self.next);
        for batch in batches {
            let (header, batch) = batch.map_err(|error| damaged(error.to_string()))?;

            self.next = header.next_offset();
            *records += u64::try_from(header.record_count).unwrap_or(0);
            *bytes += u64::try_from(batch.len()).expect("a size fits 64 bits");
        }
        if empty && data.high_watermark <= data.log_start_offset.max(0) {
            return Err(damaged("the partition is empty".to_owned()));
        }
        Ok(self.next >= data.high_watermark)
    }
}

pub(super) fn request(reading: &FetchTarget, cursors: &[Cursor], fetch_bytes: i32) -> FetchRequest {
    let partition = |cursor: &Cursor| FetchPartition {
        partition: cursor.partition,
        fetch_offset: cursor.next,
        partition_max_bytes: fetch_bytes,
        ..FetchPartition::default()
    };
    FetchRequest {
        max_wait_ms: MAX_WAIT_MS,
        min_bytes: 1,
        max_bytes: fetch_bytes,
        topics: vec![FetchTopic {
            topic: reading.topic.as_str().into(),
            topic_id: reading.topic_id,
            partitions: cursors.iter().map(partition).collect(),
        }],
        ..FetchRequest::default()
    }
}

/// Returns the start or end offset of a partition, as selected by `timestamp`.
pub(super) async fn offset_of(
    connection: &mut Connection,
    reading: &FetchTarget,
    partition: i32,
    timestamp: i64,
) -> Result<i64, Failure> {
    let wanted = ListOffsetsPartition {
        partition_index: partition,
        current_leader_epoch: -1,
        timestamp,
    };
    let topic = ListOffsetsTopic {
        name: reading.topic.as_str().into(),
        partitions: vec![wanted],
    };
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![topic],
        ..ListOffsetsRequest::default()
    };
    let response = connection.call(&request, reading.timeout).await?;
    match response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .next()
    {
        Some(found) if !found.error_code.is_error() => Ok(found.offset),
        found => {
            let code = found.map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |found| found.error_code);
            Err(connection.refused("ListOffsets", code, None).into())
        }
    }
}
