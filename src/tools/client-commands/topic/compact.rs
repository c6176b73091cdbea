//! `ottla topic compact`.

use ottla_admin_client::impact;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::notice;
use ottla_cli_common::outcome::{Outcome, check};
use ottla_cli_common::output::print_json;
use ottla_client::Client;
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaCompactTopicRequest;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use serde_json::json;
use tokio::time::{Duration, Instant, sleep};

use super::compaction::{self, Statuses};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Compact a topic now, including its active segments.
///
/// The topic must have compaction enabled. The command waits until the leaders have finished.
/// min.compaction.lag.ms, delete.retention.ms and open transactions are still respected.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla topic compact accounts\n  ottla topic compact accounts \
                  --no-wait"
)]
pub struct Args {
    /// The topic.
    #[arg(value_parser = value::topic)]
    topic: String,
    /// Exit as soon as compaction has been requested.
    #[arg(long)]
    no_wait: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.consent.connect(&args.connect).await?;
    client.topic(&args.topic, false).await?;
    let assess = async |client: &mut Client| impact::of_compaction(client, &args.topic).await;
    let reviewed = args.consent.review(&mut client, assess).await?;
    if args.consent.dry_run {
        return reviewed.finish_dry_run(args.format, false);
    }

    let (mut asked, mut told, mut heard) = (Vec::new(), Instant::now(), Instant::now());
    loop {
        let topic = client.topic(&args.topic, false).await?;
        // Repeat the request after a leader change, because the new leader does not know about it.
        let epochs: Vec<_> = topic
            .partitions
            .iter()
            .map(|it| (it.leader_id, it.leader_epoch))
            .collect();
        if asked != epochs {
            request(&mut client, &args.topic, &topic).await?;
            asked = epochs;
        }

        let statuses = compaction::fetch_statuses(&mut client, &topic).await?;
        let silent = topic.partitions.len().saturating_sub(statuses.len());
        let left = silent
            + statuses
                .values()
                .filter(|status| status.requests > 0 && !status.is_blocked)
                .count();
        if silent == 0 {
            heard = Instant::now();
        }
        if left == 0 || args.no_wait || heard.elapsed() > client.timeout() {
            return report(args, &topic, &statuses);
        }

        if told.elapsed() >= PROGRESS_INTERVAL {
            told = Instant::now();
            notice!(
                "{left} of {} partitions remaining; compaction continues even if this command \
                 exits",
                asked.len()
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn request(
    client: &mut Client,
    name: &str,
    topic: &MetadataResponseTopic,
) -> Result<(), Failure> {
    let request = OttlaCompactTopicRequest { topic: name.into() };
    for leader in compaction::leaders(topic) {
        let response = client.call_broker(leader, &request).await?;
        let outcome = Outcome::new(name, response.error_code, response.error_message.as_deref());
        check("compacting topic", &[outcome])?;
    }
    Ok(())
}

fn report(args: &Args, topic: &MetadataResponseTopic, statuses: &Statuses) -> Result<(), Failure> {
    match args.format {
        Format::Table => compaction::print(statuses)?,
        Format::Json => {
            let partitions: Vec<_> = statuses
                .iter()
                .map(|(index, it)| json!({"partition": index, "compaction": it}))
                .collect();
            print_json(&json!({"topic": args.topic, "partitions": partitions}))?;
        }
    }

    let outcome = |index: i32| {
        let (code, why) = match statuses.get(&index) {
            None => (ErrorCode::LEADER_NOT_AVAILABLE, None),
            Some(it) if it.is_blocked => (
                ErrorCode::KAFKA_STORAGE_ERROR,
                it.waits_for
                    .as_ref()
                    .map(|what| format!("compaction is waiting for {what}")),
            ),
            Some(_) => (ErrorCode::NONE, None),
        };
        Outcome::new(
            &format!("{} partition {index}", args.topic),
            code,
            why.as_deref(),
        )
    };
    check(
        "compacting topic",
        &topic
            .partitions
            .iter()
            .map(|it| outcome(it.partition_index))
            .collect::<Vec<_>>(),
    )
}
