//! The consumers of `ottla bench latency --end-to-end`, one per producer connection. They measure
//! each record's latency from its scheduled send time.
//!
//! A producer connection writes to its partitions round-robin, so a record's offset identifies its
//! place in the schedule. No other client may write to those partitions.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_client::{Connection, RETRY_PAUSE};
use ottla_protocol::error_code::ErrorCode;

use crate::consume;
use crate::consume::{Cursor, FetchTarget, LAST};
use crate::fetch_session::FetchSession;
use crate::meter::{Meter, Worker, histogram, record};
use crate::schedule::Schedule;
use crate::setup::runtime;

/// The maximum fetch size. The records in this benchmark are small.
const FETCH_BYTES: i32 = 1 << 20;
/// A grace period: a record scheduled less than this long before the end of the run may not have
/// been sent.
const SEND_GRACE_PERIOD: Duration = Duration::from_millis(100);

/// A consumer that reads the partitions of one producer connection.
pub(super) struct LatencyConsumer {
    pub(super) reading: FetchTarget,
    /// The index of the producer connection.
    pub(super) lane: u64,
    /// The end offsets of the partitions before the run, in the order in which the producer writes
    /// to them.
    pub(super) from: Vec<i64>,
}

impl LatencyConsumer {
    /// Creates the consumer for connection `lane`. Call this before the connection starts
    /// producing.
    ///
    /// # Errors
    /// Fails if the end offsets of the partitions cannot be fetched.
    pub(super) async fn open(reading: FetchTarget, lane: u64) -> Result<Self, Failure> {
        let mut connection = Connection::open(&reading.share.broker, reading.timeout).await?;
        let mut from = Vec::new();
        for partition in &reading.share.partitions {
            from.push(consume::offset_of(&mut connection, &reading, *partition, LAST).await?);
        }
        Ok(Self {
            reading,
            lane,
            from,
        })
    }

    /// Starts a thread that consumes until the meter stops.
    pub(super) fn start(self, schedule: Schedule, meter: &Arc<Meter>) -> Result<Worker, Failure> {
        let meter = Arc::clone(meter);
        let thread = thread::Builder::new().name("arrivals".to_owned());
        let worker = thread.spawn(move || runtime()?.block_on(self.run(schedule, &meter)));
        worker.map_err(|source| Failure::Io {
            what: "starting a thread",
            source,
        })
    }

    async fn run(self, schedule: Schedule, meter: &Meter) -> Result<Histogram<u64>, Failure> {
        let Self {
            reading,
            lane,
            from,
        } = self;
        let mut connection = Connection::open(&reading.share.broker, reading.timeout).await?;
        let partitions = reading.share.partitions.iter().zip(&from);
        let mut cursors: Vec<Cursor> = partitions
            .map(|(partition, next)| Cursor::new(*partition, *next))
            .collect();
        let mut times = histogram();
        let due = |at: usize, offset: i64| {
            let number = |size: usize| u64::try_from(size).expect("a number of partitions");
            let round =
                u64::try_from(offset - from[at]).expect("reading starts at the initial end offset");
            schedule.due(lane, round * number(from.len()) + number(at))
        };

        let mut session = FetchSession::default();
        while meter.is_running() {
            let request = session.next_request(consume::request(&reading, &cursors, FETCH_BYTES));
            let response = connection.call(&request, reading.timeout).await?;
            let now = Instant::now();
            session
                .advance(response.error_code, response.session_id)
                .map_err(|code| connection.refused("Fetch", code, None))?;

            let mut must_back_off = false;
            for data in response
                .responses
                .into_iter()
                .flat_map(|topic| topic.partitions)
            {
                // Consumers retry this error, and the delay counts as latency. If leadership has
                // really moved, the producer fails the run.
                if data.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER {
                    let (partition, code) = (data.partition_index, data.error_code);
                    notice!("ottla: retrying a fetch from partition {partition}: {code}");
                    must_back_off = true;
                    continue;
                }
                if data.error_code.is_error() {
                    return Err(connection.refused("Fetch", data.error_code, None).into());
                }
                let Some(at) = cursors
                    .iter()
                    .position(|cursor| cursor.is_of(data.partition_index))
                else {
                    continue;
                };
                // Nothing has been written to this partition yet, which is normal early in a slow
                // run.
                if data.high_watermark <= data.log_start_offset.max(0) {
                    continue;
                }
                let before = cursors[at].next();
                cursors[at].check(data, &mut 0, &mut 0)?;
                for offset in before..cursors[at].next() {
                    let latency = now
                        .checked_duration_since(due(at, offset))
                        .ok_or_else(|| other_producer(&reading.topic))?;
                    if meter.is_measuring() {
                        record(&mut times, latency);
                    }
                }
            }
            if must_back_off {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }

        // Count each record that has not arrived with the time since it was scheduled, unless it
        // was scheduled just before the end.
        let stopped = meter.stopped().unwrap_or_else(Instant::now);
        for (at, cursor) in cursors.iter().enumerate() {
            let late =
                (cursor.next()..).map(|offset| stopped.saturating_duration_since(due(at, offset)));
            late.take_while(|late| *late > SEND_GRACE_PERIOD)
                .for_each(|late| record(&mut times, late));
        }
        Ok(times)
    }
}

/// The error for a record that arrives before its scheduled send time.
fn other_producer(topic: &str) -> Failure {
    Failure::Data {
        what: format!("topic {topic}"),
        problem: "another client writes to it, so latencies would be wrong: choose another --topic"
            .to_owned(),
    }
}
