//! `ottla consume --queue`: prints a share group's records, and accepts them once they are written.

use std::time::Duration;

use ottla_client::{Acknowledge, AcquiredRecord, Client, ShareConsumer};
use ottla_command::connect::Failure;
use tokio::time::timeout;

use super::args::Args;
use super::decoder::Decoder;
use super::output::Output;
use super::template::RecordContext;
use crate::stop::StopSignals;

const RECORDS_PER_FETCH: u64 = 500;
/// How often a consumer whose output is blocked checks for signals and heartbeats.
const TICK: Duration = Duration::from_millis(100);

pub(super) async fn run(
    args: &Args,
    client: Client,
    (group, topic): (&str, &str),
    mut decoder: Decoder,
    mut out: Output,
) -> Result<(), Failure> {
    let (mut stop, member) = (StopSignals::new()?, uuid::Uuid::new_v4().to_string());
    let mut consumer = ShareConsumer::join(client, group, topic, member).await?;
    let outcome = consume(
        args,
        topic,
        &mut consumer,
        &mut decoder,
        &mut out,
        &mut stop,
    )
    .await;
    out.stop();
    let left = consumer.leave().await;
    outcome.and(left.map_err(Failure::from))
}

async fn consume(
    args: &Args,
    topic: &str,
    consumer: &mut ShareConsumer,
    decoder: &mut Decoder,
    out: &mut Output,
    stop: &mut StopSignals,
) -> Result<(), Failure> {
    let template = args.template();
    let mut left = args.num.unwrap_or(u64::MAX);
    while left > 0 && !stop.is_requested() && !out.is_closed() {
        let wanted = left.min(RECORDS_PER_FETCH).try_into().unwrap_or(i32::MAX);
        let mut records = consumer.poll(wanted).await?;
        if records.is_empty() && args.exit_at_end {
            break;
        }
        records.truncate(left.try_into().unwrap_or(usize::MAX));
        left -= records.len() as u64;

        for AcquiredRecord {
            partition,
            batch,
            record,
            ..
        } in &records
        {
            let decoded = decoder
                .decode(consumer.client(), (topic, *partition), record)
                .await?;
            // ShareFetch does not report the partition's offsets.
            let context = RecordContext {
                topic,
                partition: *partition,
                batch,
                record,
                decoded: &decoded,
                log_start: -1,
                last_stable: -1,
                high_watermark: -1,
            };
            template
                .print(out.buffer(), &context)
                .map_err(Failure::stdout)?;
        }
        out.submit_buffer();
        loop {
            match timeout(TICK, out.written(0)).await {
                Ok(written) => break written.map_err(Failure::stdout)?,
                Err(_) if stop.is_requested() => return Ok(()),
                Err(_) => consumer.keep_alive().await?,
            }
            if let Err(error) = consumer.renew_if_due(&records).await {
                eprintln!("ottla: cannot renew the locks: {error}");
            }
        }
        if let Err(error) = consumer.acknowledge(&records, Acknowledge::Accept).await {
            eprintln!("ottla: the last records may be delivered again: {error}");
        }
    }
    Ok(())
}
