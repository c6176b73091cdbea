//! `ottla partition elect-leaders`.

use std::time::Duration;

use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::outcome::{Outcome, check};
use ottla_cli_common::output::print_text;
use ottla_client::{Client, ClientError};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ElectLeadersRequest;
use ottla_protocol::messages::elect_leaders::TopicPartitions;

use super::layout::Partitions;
use super::selection::{Selection, TopicPartition, by_topic, partition_count};

const PREFERRED: i8 = 0;
/// How much longer than other requests an election may take. A leader first waits for the workers
/// of its queues, and this exceeds the highest `queues.drain_timeout_ms`.
const DRAIN_ALLOWANCE: Duration = Duration::from_secs(60);

/// Run a preferred leader election: make the first replica of each partition its leader.
///
/// Brokers also do this automatically, a few partitions at a time, after a broker has restarted.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla partition elect-leaders\n  ottla partition elect-leaders \
                  orders:0,1"
)]
pub struct Args {
    /// The topics, each optionally with a list of partitions (default: all topics).
    #[arg(value_name = "TOPIC[:PARTITION,...]", value_parser = Selection::parse)]
    topics: Vec<Selection>,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.connect.client().await?;
    let topics = args.topics.iter().map(|it| &*it.topic);
    let selected = Partitions::fetch(&mut client, topics)
        .await?
        .select(&args.topics)?;
    let selected = (!args.topics.is_empty()).then(|| selected.iter().collect());
    let results = elect_preferred(&mut client, selected).await?;
    if results.is_empty() {
        return print_text("All partitions already have their preferred leader.\n");
    }

    let elected = results.iter().filter(|(_, code)| !code.is_error()).count();
    let count = partition_count(elected);
    print_text(&format!("Elected the preferred leader of {count}.\n"))?;
    let outcome = |(partition, code): &(TopicPartition, _)| {
        let reason = (*code == ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE)
            .then_some("its first replica is offline or not in sync");
        Outcome::new(&partition.to_string(), *code, reason)
    };
    let outcomes: Vec<_> = results.iter().map(outcome).collect();
    check("electing the leader of", &outcomes)
}

/// Elects the preferred leaders of the given partitions, or of all. Returns the result for each
/// partition that had another leader.
pub(super) async fn elect_preferred(
    client: &mut Client,
    partitions: Option<Vec<&TopicPartition>>,
) -> Result<Vec<(TopicPartition, ErrorCode)>, ClientError> {
    let topics = partitions.map(|partitions| {
        let topics = by_topic(partitions.into_iter().map(|it| (it, it.index)));
        let topics = topics.map(|(topic, partitions)| TopicPartitions {
            topic: topic.into(),
            partitions,
        });
        topics.collect()
    });
    let request = ElectLeadersRequest {
        election_type: PREFERRED,
        topic_partitions: topics,
        ..Default::default()
    };
    let timeout = client.timeout().saturating_add(DRAIN_ALLOWANCE);
    let response = client.any().await?.call(&request, timeout).await?;
    ClientError::check("electing leaders", response.error_code, None)?;

    let mut results = Vec::new();
    for topic in response.replica_election_results {
        for it in topic.partition_result {
            if it.error_code != ErrorCode::ELECTION_NOT_NEEDED {
                results.push((
                    TopicPartition::new(&topic.topic, it.partition_id),
                    it.error_code,
                ));
            }
        }
    }
    Ok(results)
}
