//! `ottla bench transactions`: runs producers that each commit transactions back to back.
//!
//! The producers send like `ottla produce`, with at most one batch in flight per partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_client::TransactionManager;
use ottla_client::sender::Sender;
use ottla_notation::units::now_ms;
use ottla_notation::value;
use ottla_protocol::compression::Compression;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::record::NewRecord;
use serde_json::json;

use crate::meter::{Meter, TimingArgs, histogram, record, watch};
use crate::noise::Noise;
use crate::produce::seed;
use crate::setup::{TopicArgs, runtime, start, threads};

/// The size at which a batch is considered full.
const BATCH_BYTES: usize = 256 << 10;
/// The default transaction timeout of Kafka clients.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Measure transaction throughput and commit latency.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla bench transactions --records 100 --producers 8\n  ottla \
                  bench transactions --records 1 --producers 1 --transaction-version 1\n\nEach \
                  response is one committed transaction. Latency is measured for EndTxn, after \
                  all records are acknowledged.\nThe transactional ids are ottla-bench/TOPIC/0, \
                  ottla-bench/TOPIC/1 and so on."
)]
pub struct Args {
    #[command(flatten)]
    topic: TopicArgs,
    /// The number of records per transaction. They are spread evenly over the partitions.
    #[arg(long, default_value_t = 100, value_parser = value::number(1, 10_000_000_u32))]
    records: u32,
    /// The size of each record's value.
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = value::number(1, 512_usize << 10))]
    record_size: usize,
    /// The number of producers, each with its own transactional id and connections.
    #[arg(long, default_value_t = 8, value_parser = value::number(1, 1000_u16))]
    producers: u16,
    /// The highest transaction protocol version to use, if the cluster supports it: 1 or 2
    /// (KIP-890).
    #[arg(long, value_name = "VERSION", default_value_t = 2, value_parser = value::number(1, 2_u8))]
    transaction_version: u8,
    #[command(flatten)]
    timing: TimingArgs,
    #[command(flatten)]
    connect: Connect,
}

impl Args {
    fn id(&self, producer: u16) -> String {
        format!("ottla-bench/{}/{producer}", self.topic.topic)
    }
}

/// The state shared by all producers.
struct TransactionBench {
    args: Args,
    topic: MetadataResponseTopic,
    is_v2: bool,
    meter: Arc<Meter>,
}

pub(super) fn run(args: &Args) -> Result<(), Failure> {
    if !args.topic.confirm(&args.connect)? {
        return Ok(());
    }
    let load = Arc::new(runtime()?.block_on(prepare(args))?);
    let jobs = (0..args.producers)
        .map(|number| (Arc::clone(&load), number))
        .collect();
    let workers = start(threads(None, args.producers.into()), jobs, drive)?;
    let measured = watch(&load.meter, workers, &args.timing, &args.connect)?;
    let settings = json!({
        "records": args.records, "record_size": args.record_size, "producers": args.producers,
        "partitions": args.topic.partitions, "transaction_version": if load.is_v2 { 2 } else { 1 },
    });
    measured.print("transactions", &settings, args.timing.format)
}

async fn prepare(args: &Args) -> Result<TransactionBench, Failure> {
    let mut client = args.connect.client().await?;
    let topic = args.topic.ready(&mut client).await?;
    let is_v2 = args.transaction_version == 2 && client.any().await?.has_transactions_v2();
    // The cluster creates its transaction coordinators for the first producer. Trigger that now, so
    // that it is not measured.
    TransactionManager::start(&mut client, &args.id(0), TRANSACTION_TIMEOUT, is_v2).await?;
    Ok(TransactionBench {
        args: args.clone(),
        topic,
        is_v2,
        meter: Arc::default(),
    })
}

async fn drive((load, number): (Arc<TransactionBench>, u16)) -> Result<Histogram<u64>, Failure> {
    let TransactionBench {
        args,
        topic,
        is_v2,
        meter,
    } = &*load;
    let mut sender = Sender::new(args.connect.client().await?, topic.clone(), -1);
    sender
        .become_transactional(&args.id(number), TRANSACTION_TIMEOUT, *is_v2)
        .await?;
    let (noise, value) = (
        Noise::new(seed() ^ u64::from(number)),
        vec![0; args.record_size],
    );
    let mut writer = Writer {
        sender,
        noise,
        value,
        partition: number.into(),
    };

    let mut times = histogram();
    while meter.is_running() {
        let bytes = writer.write(args.records, args.topic.partitions).await?;
        let (asked, counts) = (Instant::now(), meter.is_measuring());
        writer.sender.commit().await?;
        if counts {
            record(&mut times, asked.elapsed());
        }
        meter.count(args.records.into(), bytes);
    }
    Ok(times)
}

/// Generates and sends one producer's records.
struct Writer {
    sender: Sender,
    noise: Noise,
    value: Vec<u8>,
    /// The partition of the last record.
    partition: i32,
}

impl Writer {
    /// Writes records to the partitions round-robin, and waits until all are acknowledged. Returns
    /// the total size of the batches.
    async fn write(&mut self, records: u32, partitions: i32) -> Result<u64, Failure> {
        let (mut batches, mut bytes, timestamp) = (BTreeMap::new(), 0, now_ms());
        for left in (0..records).rev() {
            self.partition = (self.partition + 1) % partitions;
            self.noise.fill(&mut self.value);
            let batch = batches
                .entry(self.partition)
                .or_insert_with_key(|at| self.sender.batch(*at, Compression::None));
            batch.push(&NewRecord {
                timestamp,
                value: Some(&self.value),
                ..NewRecord::default()
            });
            if left == 0 || batch.size_bytes() >= BATCH_BYTES {
                bytes += batches
                    .values()
                    .map(|batch| batch.size_bytes() as u64)
                    .sum::<u64>();
                self.sender.send(std::mem::take(&mut batches)).await?;
            }
        }
        Ok(bytes)
    }
}
