//! `ottla bench produce`: produces as fast as the broker allows, with a fixed number of batches in
//! flight per connection.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::{Bytes, BytesMut};
use hdrhistogram::Histogram;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_client::{ClientError, Connection, Stream, take_frame};
use ottla_notation::units::now_ms;
use ottla_notation::value;
use ottla_notation::value::acks;
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame::decode_response;
use ottla_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::frame::{ProduceFrames, ProduceParams};
use crate::meter::{Meter, TimingArgs, histogram, record, watch};
use crate::noise::Noise;
use crate::setup::{PartitionAssignment, TopicArgs, assign_partitions, runtime, start, threads};

/// The size of the read buffer. Produce responses are small.
const READ_BYTES: usize = 16 << 10;

/// Measure produce throughput.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla bench produce --broker-pid $(pidof ottla)\n  ottla bench \
                  produce --record-size 100 --batch-bytes 16384 --partitions 100 --connections 20 \
                  --in-flight 8\n  ottla bench produce --fresh --config retention.bytes=100663296 \
                  --config segment.bytes=25165824 --format json"
)]
pub struct Args {
    #[command(flatten)]
    topic: TopicArgs,
    /// The size of each record's value.
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = value::number(1, 64_u32 << 20))]
    record_size: u32,
    /// The maximum size of each batch.
    #[arg(long, value_name = "BYTES", default_value_t = 65536, value_parser = value::number(100, 64_u32 << 20))]
    batch_bytes: u32,
    /// The number of connections. Each writes to its assigned partitions round-robin.
    #[arg(long, default_value_t = 8, value_parser = value::number(1, 10_000_u32))]
    connections: u32,
    /// The number of in-flight requests per connection, with one batch each.
    #[arg(long, default_value_t = 4, value_parser = value::number(1, 10_000_u32))]
    in_flight: u32,
    /// The required acknowledgments: all, 1 (the leader only) or 0 (none).
    #[arg(long, default_value = "all", value_parser = acks, allow_hyphen_values = true)]
    acks: i16,
    /// Produce idempotently, with one producer id per connection.
    #[arg(long)]
    idempotent: bool,
    /// The number of load generator threads.
    #[arg(long, value_parser = value::number(1, usize::MAX))]
    threads: Option<usize>,
    #[command(flatten)]
    timing: TimingArgs,
    #[command(flatten)]
    connect: Connect,
}

struct Job {
    share: PartitionAssignment,
    settings: Settings,
    seed: u64,
    meter: Arc<Meter>,
}

/// The settings that all connections share.
#[derive(Clone)]
struct Settings {
    topic: String,
    record_bytes: usize,
    batch_bytes: usize,
    in_flight: usize,
    acks: i16,
    idempotent: bool,
    timeout: Duration,
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    if !args.topic.confirm(&args.connect)? {
        return Ok(());
    }
    let connections = args.connections as usize;
    let shares = runtime()?.block_on(async {
        let mut client = args.connect.client().await?;
        let topic = args.topic.ready(&mut client).await?;
        assign_partitions(&client, &topic, args.topic.partitions, connections)
    })?;

    let settings = Settings {
        topic: args.topic.topic.clone(),
        record_bytes: args.record_size as usize,
        batch_bytes: args.batch_bytes as usize,
        in_flight: args.in_flight as usize,
        acks: args.acks,
        idempotent: args.idempotent,
        timeout: args.connect.timeout,
    };
    let meter = Arc::new(Meter::default());
    let seed = seed();
    let job = |(at, share)| Job {
        share,
        settings: settings.clone(),
        seed: seed ^ u64::try_from(at).expect("a connection index fits in u64"),
        meter: Arc::clone(&meter),
    };
    let jobs = shares.into_iter().enumerate().map(job).collect();
    let threads = threads(args.threads, connections);
    let workers = start(threads, jobs, drive)?;

    let measured = watch(&meter, workers, &args.timing, &args.connect)?;
    let settings = json!({
        "record_size": args.record_size, "batch_bytes": args.batch_bytes, "connections": args.connections,
        "partitions": args.topic.partitions, "in_flight": args.in_flight, "acks": args.acks,
        "idempotent": args.idempotent, "threads": threads,
    });
    measured.print("produce", &settings, args.timing.format)
}

/// Returns a seed derived from the current time, so that each run gets a different one.
pub(super) fn seed() -> u64 {
    let since = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since.as_nanos() & u128::from(u64::MAX)).expect("masked to 64 bits") << 16
}

async fn drive(job: Job) -> Result<Histogram<u64>, Failure> {
    let settings = &job.settings;
    let mut connection = Connection::open(&job.share.broker, settings.timeout).await?;
    let producer = if settings.idempotent {
        Some(producer_id(&mut connection, settings.timeout).await?)
    } else {
        None
    };
    let (stream, version) = connection.into_stream::<ProduceRequest>()?;
    let shape = ProduceParams {
        topic: &settings.topic,
        version,
        acks: settings.acks,
        timeout_ms: i32::try_from(settings.timeout.as_millis()).unwrap_or(i32::MAX),
        record_bytes: settings.record_bytes,
        batch_bytes: settings.batch_bytes,
        producer,
    };
    let frames = ProduceFrames::new(&shape, &job.share.partitions, Noise::new(job.seed)).map_err(
        |source| ClientError::Encode {
            broker: job.share.broker.address.clone(),
            source,
        },
    )?;

    let (times, sent, buffer) = (
        histogram(),
        VecDeque::new(),
        BytesMut::with_capacity(READ_BYTES),
    );
    let mut load = ProduceLoop {
        job: &job,
        stream,
        version,
        frames,
        sent,
        buffer,
        next_answer: 0,
        times,
    };
    load.run().await?;
    Ok(load.times)
}

async fn producer_id(
    connection: &mut Connection,
    timeout: Duration,
) -> Result<(i64, i16), ClientError> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        producer_id: -1,
        producer_epoch: -1,
    };
    let response = connection.call(&request, timeout).await?;
    match response.error_code.is_error() {
        true => Err(connection.refused("InitProducerId", response.error_code, None)),
        false => Ok((response.producer_id, response.producer_epoch)),
    }
}

/// The state of one producing connection.
struct ProduceLoop<'a> {
    job: &'a Job,
    stream: Stream,
    version: i16,
    frames: ProduceFrames,
    /// The send time of each in-flight request.
    sent: VecDeque<Instant>,
    buffer: BytesMut,
    next_answer: i32,
    times: Histogram<u64>,
}

impl ProduceLoop<'_> {
    async fn run(&mut self) -> Result<(), Failure> {
        let in_flight = self.job.settings.in_flight;
        while self.job.meter.is_running() {
            self.send().await?;
            if self.job.settings.acks == 0 {
                self.count_responses(1);
            } else if self.sent.len() >= in_flight {
                self.receive().await?;
            }
        }

        // Drain all pending responses, so that the next benchmark starts on an idle broker.
        let (after, broker) = (
            self.job.settings.timeout,
            self.job.share.broker.address.clone(),
        );
        let drained = tokio::time::timeout(after, async {
            while !self.sent.is_empty() {
                self.receive().await?;
            }
            Ok(())
        });
        drained.await.unwrap_or_else(|_| {
            Err(ClientError::Timeout {
                broker,
                api: ApiKey::Produce,
                after,
            }
            .into())
        })
    }

    async fn send(&mut self) -> Result<(), Failure> {
        let frame = self.frames.next(now_ms());
        if self.job.settings.acks != 0 {
            self.sent.push_back(Instant::now());
        }
        self.stream
            .write_all(frame)
            .await
            .map_err(|source| self.io(source))?;
        self.stream.flush().await.map_err(|source| self.io(source))
    }

    /// Waits for data, and processes all complete responses in the buffer.
    async fn receive(&mut self) -> Result<(), Failure> {
        self.buffer.reserve(READ_BYTES);
        if self
            .stream
            .read_buf(&mut self.buffer)
            .await
            .map_err(|source| self.io(source))?
            == 0
        {
            let broker = self.job.share.broker.address.clone();
            return Err(ClientError::Closed {
                broker,
                api: ApiKey::Produce,
            }
            .into());
        }

        let now = Instant::now();
        let mut answers = 0;
        while let Ok(frame) =
            take_frame(&mut self.buffer).map_err(|source| self.frame_error(source))?
        {
            self.check(frame)?;
            answers += 1;
            let Some(sent) = self.sent.pop_front() else {
                break;
            };
            if self.job.meter.is_measuring() {
                record(&mut self.times, now - sent);
            }
        }
        self.count_responses(answers);
        Ok(())
    }

    fn count_responses(&self, answers: u64) {
        let number = |count: usize| u64::try_from(count).expect("a size fits 64 bits");
        for _ in 0..answers {
            self.job.meter.count(
                number(self.frames.records()),
                number(self.frames.batch_bytes()),
            );
        }
    }

    fn check(&mut self, frame: Bytes) -> Result<(), Failure> {
        let expected = self.next_answer;
        self.next_answer = expected.wrapping_add(1);
        check_produced(
            frame,
            self.version,
            expected,
            &self.job.share.broker.address,
        )
    }

    fn io(&self, source: std::io::Error) -> Failure {
        ClientError::Io {
            broker: self.job.share.broker.address.clone(),
            source,
        }
        .into()
    }

    fn frame_error(&self, source: ottla_protocol::frame::FrameError) -> Failure {
        ClientError::Frame {
            broker: self.job.share.broker.address.clone(),
            source,
        }
        .into()
    }
}

/// Checks that a Produce response has the expected correlation id and no partition errors.
pub(super) fn check_produced(
    frame: Bytes,
    version: i16,
    expected: i32,
    broker: &str,
) -> Result<(), Failure> {
    let broker = || broker.to_owned();
    let (got, response): (i32, ProduceResponse) =
        decode_response(frame, version).map_err(|source| ClientError::Malformed {
            broker: broker(),
            source,
        })?;
    if got != expected {
        return Err(ClientError::OutOfOrder {
            broker: broker(),
            expected,
            got,
        }
        .into());
    }
    let mut partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partition_responses);
    match partitions.find(|partition| partition.error_code.is_error()) {
        None => Ok(()),
        Some(partition) => Err(ClientError::Refused {
            what: format!(
                "Produce to partition {} rejected by broker {}",
                partition.index,
                broker()
            ),
            code: partition.error_code,
            message: partition.error_message.as_deref().map(ToOwned::to_owned),
        }
        .into()),
    }
}
