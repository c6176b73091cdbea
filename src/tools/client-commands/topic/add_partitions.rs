//! `ottla topic add-partitions`.

use ottla_admin_client::topics::check_keeps_groups;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::outcome::{Outcome, check};
use ottla_notation::value;
use ottla_protocol::messages::CreatePartitionsRequest;
use ottla_protocol::messages::create_partitions::CreatePartitionsTopic;

/// Add partitions to topics.
///
/// This changes which partition a key maps to.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla topic add-partitions orders --add 4\n  ottla topic \
                  add-partitions orders --total 12"
)]
#[command(group(clap::ArgGroup::new("count").required(true).args(["add", "total"])))]
pub struct Args {
    /// The topics.
    #[arg(required = true, value_name = "TOPIC", value_parser = value::topic)]
    topics: Vec<String>,
    /// The number of partitions to add.
    #[arg(short = 'n', long, value_parser = value::number(1, i32::MAX))]
    add: Option<i32>,
    /// The new total number of partitions.
    #[arg(short, long, value_parser = value::number(1, i32::MAX))]
    total: Option<i32>,
    /// Validate the request without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client_for_change().await?;
    let mut topics = Vec::new();
    for name in &args.topics {
        check_keeps_groups(name)?;
        let topic = client.topic_with_leaders(name, false, Some(&[])).await?;
        let now = topic.partitions.len();
        let now = i32::try_from(now).expect("protocol array lengths fit in an i32");
        let count = args
            .total
            .unwrap_or_else(|| now.saturating_add(args.add.unwrap_or(0)));
        topics.push(CreatePartitionsTopic {
            name: name.as_str().into(),
            count,
            assignments: None,
        });
    }

    let request = CreatePartitionsRequest {
        topics,
        timeout_ms: i32::try_from(client.timeout().as_millis()).unwrap_or(i32::MAX),
        validate_only: args.dry_run,
    };
    let response = client.call_within_quota(&request).await?;
    let outcomes: Vec<_> = response
        .results
        .iter()
        .map(|result| {
            Outcome::new(
                &result.name,
                result.error_code,
                result.error_message.as_deref(),
            )
        })
        .collect();
    check("adding partitions to topic", &outcomes)
}
