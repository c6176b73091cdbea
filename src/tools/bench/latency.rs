//! `ottla bench latency`: sends single records at a fixed rate, and measures latency from each
//! record's scheduled send time.
//!
//! The load is open-loop: each record is scheduled for a fixed time, regardless of when the
//! previous response arrived. A broker that stalls for a second therefore delays all records of
//! that second, not just one. One thread sends, and one thread per connection receives. All threads
//! use blocking I/O, because the runtime's timers are too coarse for these latencies.

use std::collections::BTreeSet;
use std::io::{BufReader, ErrorKind, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use bytes::Bytes;
use hdrhistogram::Histogram;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::notice;
use ottla_client::{ClientError, Connection};
use ottla_notation::units::now_ms;
use ottla_notation::value;
use ottla_notation::value::acks;
use ottla_protocol::frame::{SIZE_BYTES, response_size};
use ottla_protocol::messages::ProduceRequest;
use serde_json::json;

use crate::blocking::BlockingStream;
use crate::consume::FetchTarget;
use crate::end_to_end::LatencyConsumer;
use crate::frame::{ProduceFrames, ProduceParams};
use crate::meter::{Meter, TimingArgs, Worker, histogram, record, watch};
use crate::noise::Noise;
use crate::produce::{check_produced, seed};
use crate::schedule::Schedule;
use crate::setup::{TopicArgs, assign_partitions, runtime};

/// An upper bound on the size of a Produce response.
const RESPONSE_MAX_BYTES: usize = 1 << 20;
/// How long acknowledgments accumulate between reads when only the consumers measure latency.
/// Waking a thread for each one would take CPU time from brokers on the same machine.
const UNTIMED_READ_INTERVAL: Duration = Duration::from_millis(20);
/// With this many unread or outstanding acknowledgments, the receiver reads without pausing, so
/// that a full socket buffer never slows the broker down.
const UNTIMED_BACKLOG_MAX: u64 = 256;

/// Measure produce latency at a fixed rate.
///
/// Sends single records, and measures each record's latency from its scheduled send time.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla bench latency --rate 5000 --connections 4 --broker-pid \
                  $(pidof ottla)\n  ottla bench echo --rate 5000 --connections 4      # the \
                  baseline latency of the machine"
)]
pub struct Args {
    #[command(flatten)]
    topic: TopicArgs,
    #[command(flatten)]
    pace: FixedRateArgs,
    /// The required acknowledgments: all, or 1 (the leader only).
    #[arg(long, default_value = "all", value_parser = acks, allow_hyphen_values = true)]
    acks: i16,
    /// Measure latency until a consumer receives each record, instead of until it is acknowledged.
    /// No other client may write to the topic.
    #[arg(long)]
    end_to_end: bool,
    #[command(flatten)]
    timing: TimingArgs,
    #[command(flatten)]
    connect: Connect,
}

/// The record rate, record size and connection count of a fixed-rate benchmark.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct FixedRateArgs {
    /// The number of records per second, across all connections.
    #[arg(long, default_value_t = 1000, value_parser = value::number(1, 10_000_000_u32))]
    pub(super) rate: u32,
    /// The number of connections. Records are sent on them round-robin.
    #[arg(long, default_value_t = 4, value_parser = value::number(1, 1000_u32))]
    pub(super) connections: u32,
    /// The size of each record's value.
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = value::number(1, 1_u32 << 20))]
    pub(super) record_size: u32,
}

/// One producer connection of a fixed-rate benchmark.
pub(super) struct ProducerConnection {
    pub(super) broker: String,
    pub(super) stream: BlockingStream,
    pub(super) frames: ProduceFrames,
    pub(super) version: i16,
}

/// A function that validates a response. Its arguments are the frame, the API version, the expected
/// correlation id and the broker address.
pub(super) type ResponseCheck = fn(Bytes, i16, i32, &str) -> Result<(), Failure>;

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    if !args.topic.confirm(&args.connect)? {
        return Ok(());
    }
    if args.acks == 0 {
        return Err(Failure::Usage(
            "--acks 0 gets no responses, so there is no latency to measure".to_owned(),
        ));
    }

    let (lanes, arrivals) = runtime()?.block_on(open(args))?;
    let meter = Arc::new(Meter::default());
    let connections = lanes.len();
    let schedule = Schedule::new(args.pace.rate, connections);
    let consumers = arrivals
        .into_iter()
        .map(|arrivals| arrivals.start(schedule, &meter));
    let mut workers = consumers.collect::<Result<Vec<_>, _>>()?;
    let times_answers = workers.is_empty();
    workers.extend(start(
        lanes,
        schedule,
        &meter,
        check_produced,
        times_answers,
    )?);

    let measured = watch(&meter, workers, &args.timing, &args.connect)?;
    let settings = json!({
        "rate": args.pace.rate, "connections": connections, "record_size": args.pace.record_size,
        "partitions": args.topic.partitions, "acks": args.acks, "end_to_end": args.end_to_end,
    });
    measured.print("latency", &settings, args.timing.format)
}

async fn open(args: &Args) -> Result<(Vec<ProducerConnection>, Vec<LatencyConsumer>), Failure> {
    let mut client = args.connect.client().await?;
    let topic = args.topic.ready(&mut client).await?;
    let timeout = args.connect.timeout;

    let (mut lanes, mut arrivals) = (Vec::new(), Vec::new());
    let mut shares = assign_partitions(
        &client,
        &topic,
        args.topic.partitions,
        args.pace.connections as usize,
    )?;
    if args.end_to_end {
        // An offset identifies a record's send time only if its partition has one producer.
        let mut written = BTreeSet::new();
        shares.retain(|share| share.partitions.iter().all(|it| written.insert(*it)));
        let (used, requested) = (shares.len(), args.pace.connections as usize);
        if used < requested {
            notice!(
                "ottla: using {used} of {requested} connections, because --end-to-end allows \
                 only one per partition"
            );
        }
    }
    for (at, share) in shares.into_iter().enumerate() {
        let connection = Connection::open(&share.broker, timeout).await?;
        let (stream, version) = connection.into_stream::<ProduceRequest>()?;
        let shape = ProduceParams {
            topic: &args.topic.topic,
            version,
            acks: args.acks,
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            record_bytes: args.pace.record_size as usize,
            batch_bytes: 0,
            producer: None,
        };
        let noise = Noise::new(seed() ^ u64::try_from(at).expect("a connection index fits in u64"));
        let frames = ProduceFrames::new(&shape, &share.partitions, noise).map_err(|source| {
            ClientError::Encode {
                broker: share.broker.address.clone(),
                source,
            }
        })?;
        lanes.push(ProducerConnection {
            stream: BlockingStream::new(stream)?,
            broker: share.broker.address.clone(),
            frames,
            version,
        });
        if args.end_to_end {
            let reading = FetchTarget {
                share,
                topic: args.topic.topic.clone(),
                topic_id: topic.topic_id,
                timeout,
            };
            let lane = u64::try_from(at).expect("a connection index fits in u64");
            arrivals.push(LatencyConsumer::open(reading, lane).await?);
        }
    }
    Ok((lanes, arrivals))
}

/// Starts one sender thread for all connections, and one receiver thread per connection.
pub(super) fn start(
    lanes: Vec<ProducerConnection>,
    schedule: Schedule,
    meter: &Arc<Meter>,
    check: ResponseCheck,
    times_answers: bool,
) -> Result<Vec<Worker>, Failure> {
    let io = |source| Failure::Io {
        what: "starting a thread",
        source,
    };
    let mut workers = Vec::new();
    let mut outgoing = Vec::new();
    for (mut lane, at) in lanes.into_iter().zip(0..) {
        let sent = Arc::new(AtomicU64::new(0));
        let receiver = Receiver {
            stream: BufReader::new(lane.stream.reader().map_err(io)?),
            broker: lane.broker.clone(),
            version: lane.version,
            lane: at,
            schedule,
            sent: Arc::clone(&sent),
            bytes: u64::try_from(lane.frames.batch_bytes()).expect("a size fits 64 bits"),
            meter: Arc::clone(meter),
            check,
            times_answers,
        };
        workers.push(
            thread::Builder::new()
                .spawn(move || receiver.run())
                .map_err(io)?,
        );
        outgoing.push((lane, sent));
    }

    let meter = Arc::clone(meter);
    workers.push(
        thread::Builder::new()
            .spawn(move || send_all(outgoing, schedule, &meter))
            .map_err(io)?,
    );
    Ok(workers)
}

fn send_all(
    mut lanes: Vec<(ProducerConnection, Arc<AtomicU64>)>,
    schedule: Schedule,
    meter: &Meter,
) -> Result<Histogram<u64>, Failure> {
    reduce_timer_slack();
    let mut number = 0;
    while meter.is_running() {
        for (at, (lane, sent)) in (0..).zip(&mut lanes) {
            let early = schedule
                .due(at, number)
                .saturating_duration_since(Instant::now());
            if !early.is_zero() {
                thread::sleep(early);
            }
            // Count the request before writing it, because the response may arrive before the write
            // returns.
            sent.fetch_add(1, Ordering::Release);
            let frame = lane.frames.next(now_ms());
            if let Err(source) = lane.stream.write_all(frame) {
                return Err(ClientError::Io {
                    broker: lane.broker.clone(),
                    source,
                }
                .into());
            }
        }
        number += 1;
    }

    // Wakes the receivers, which then see that the meter has stopped.
    lanes
        .iter()
        .for_each(|(lane, _)| drop(lane.stream.shutdown()));
    Ok(histogram())
}

/// Reduces this thread's timer slack so that sleeps end on time. By default the kernel may add 50
/// microseconds. Errors are ignored.
fn reduce_timer_slack() {
    let thread = fs::read_link("/proc/thread-self").ok();
    if let Some(id) = thread
        .as_deref()
        .and_then(|path| path.file_name()?.to_str())
    {
        let _ = fs::write(format!("/proc/{id}/timerslack_ns"), "1");
    }
}

/// Receives the responses of one connection.
struct Receiver {
    stream: BufReader<BlockingStream>,
    broker: String,
    version: i16,
    lane: u64,
    schedule: Schedule,
    sent: Arc<AtomicU64>,
    bytes: u64,
    meter: Arc<Meter>,
    check: ResponseCheck,
    /// Whether this receiver records latencies. If false, an end-to-end consumer records them.
    times_answers: bool,
}

impl Receiver {
    fn run(mut self) -> Result<Histogram<u64>, Failure> {
        let mut times = histogram();
        let mut answered = 0;
        while let Some(frame) = self.frame()? {
            let now = Instant::now();
            // Correlation ids increase by one per record, and wrap around.
            let expected = i32::from_be_bytes(
                u32::try_from(answered & 0xffff_ffff)
                    .expect("masked")
                    .to_be_bytes(),
            );
            (self.check)(frame, self.version, expected, &self.broker)?;
            if self.times_answers && self.meter.is_measuring() {
                record(
                    &mut times,
                    now.saturating_duration_since(self.schedule.due(self.lane, answered)),
                );
            }
            self.meter.count(1, self.bytes);
            answered += 1;

            if !self.times_answers
                && self.stream.buffer().is_empty()
                && self.sent.load(Ordering::Acquire) < answered + UNTIMED_BACKLOG_MAX
            {
                thread::sleep(UNTIMED_READ_INTERVAL);
            }
        }

        // Count each unacknowledged record with the time that it has waited so far.
        let now = Instant::now();
        let unanswered = if self.times_answers {
            self.sent.load(Ordering::Acquire)
        } else {
            0
        };
        for number in answered..unanswered {
            record(
                &mut times,
                now.saturating_duration_since(self.schedule.due(self.lane, number)),
            );
        }
        Ok(times)
    }

    /// Reads the next response frame. Returns `None` when the run is over.
    fn frame(&mut self) -> Result<Option<Bytes>, Failure> {
        let mut front = [0; SIZE_BYTES];
        if let Err(source) = self.stream.read_exact(&mut front) {
            return self.ended(source);
        }
        let size = response_size(front).map_err(|source| ClientError::Frame {
            broker: self.broker.clone(),
            source,
        })?;
        if size > RESPONSE_MAX_BYTES {
            let problem = format!("the Produce response is too large: {size} bytes");
            return Err(Failure::Data {
                what: self.broker.clone(),
                problem,
            });
        }
        let mut frame = vec![0; size];
        match self.stream.read_exact(&mut frame) {
            Ok(()) => Ok(Some(Bytes::from(frame))),
            Err(source) => self.ended(source),
        }
    }

    fn ended(&self, source: std::io::Error) -> Result<Option<Bytes>, Failure> {
        match source.kind() {
            _ if !self.meter.is_running() => Ok(None),
            ErrorKind::UnexpectedEof => {
                let api = ottla_protocol::api::ApiKey::Produce;
                Err(ClientError::Closed {
                    broker: self.broker.clone(),
                    api,
                }
                .into())
            }
            _ => Err(ClientError::Io {
                broker: self.broker.clone(),
                source,
            }
            .into()),
        }
    }
}
