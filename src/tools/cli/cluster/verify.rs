//! `ottla cluster verify`.

use ottla_admin_client::backups::describe_topics;
use ottla_admin_client::storage_operation::{ALL_SCOPES, StorageOperation};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::output::print_json;
use ottla_notation::value;

use super::operation_output::{
    check_problems, print_progress, print_results, uncovered_line, uncovered_topic,
};

/// Verify the backup in the object store, and repair it.
///
/// Checks that every object exists and has the right size. Uploads missing or damaged data again if
/// the partition's leader still has it, and otherwise names the lost offsets.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla cluster verify\n  ottla cluster verify --topic orders \
                  --deep\n  ottla cluster verify --topic orders --accept-loss\n\nExit codes: 0 \
                  intact or repaired, 1 rejected, the backup is damaged, or --topic has no \
                  backup, 2 invalid arguments, 3 no broker responded, 4 the topic does not exist."
)]
pub struct Args {
    /// Verify only this topic's records and the metadata.
    #[arg(long, value_name = "TOPIC", value_parser = value::topic)]
    topic: Option<String>,
    /// Also download every object and check its CRCs.
    #[arg(long)]
    deep: bool,
    /// Permanently skip the offsets that exist nowhere, so that consumers get past them.
    #[arg(long)]
    accept_loss: bool,
    /// Show what --accept-loss would apply to, without verifying or changing anything.
    #[arg(long, requires = "accept_loss")]
    dry_run: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let consent = Consent::given(args.dry_run);
    let mut client = match args.accept_loss {
        true => consent.connect(&args.connect).await?,
        false => args.connect.client().await?,
    };
    let topic = args.topic.as_deref();
    if args.accept_loss {
        let effect = format!(
            "permanently skip the lost offsets of {}, which `ottla cluster verify` lists",
            topic.unwrap_or("all topics")
        );
        let reviewed = consent.review_effects(&mut client, [effect]).await?;
        if args.dry_run {
            // Fails without an object store.
            describe_topics(&mut client, topic).await?;
            return reviewed.finish_dry_run(args.format, false);
        }
    }

    let operation = StorageOperation::Verify {
        is_deep: args.deep,
        accepts_loss: args.accept_loss,
    };
    let report = operation
        .run(&mut client, topic, ALL_SCOPES, print_progress)
        .await?;
    let partitions = report.partitions();
    let outcome = match topic {
        Some(topic) if partitions == 0 => Err(uncovered_topic(topic)),
        _ => check_problems("the verification failed", &report.problems()),
    };

    let printed = if args.format == Format::Json {
        print_json(&report.json())
    } else if outcome.is_ok() {
        let plural = if partitions == 1 { "" } else { "s" };
        let summary = format!("Verified the metadata and {partitions} partition{plural}.\n");
        print_results(&report, &(summary + &uncovered_line(&report)))
    } else {
        print_results(&report, &uncovered_line(&report))
    };
    outcome.and(printed)
}
