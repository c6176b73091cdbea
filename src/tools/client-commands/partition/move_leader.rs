//! `ottla partition move-leader`.

use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::outcome::check;
use ottla_cli_common::output::print_text;
use ottla_client::{Client, RETRY_PAUSE};
use ottla_notation::value;
use tokio::time::{Duration, Instant, sleep};

use super::elect::elect_preferred;
use super::layout::{Brokers, Partitions, alter_reassignments, list_reassignments};
use super::selection::{Assignment, TopicPartition, id_list};

/// Move the leadership of a partition to another of its replicas.
///
/// The broker becomes the first replica, which is the preferred leader, so that leader balancing
/// does not move the leadership back. No data is copied.
#[derive(Debug, clap::Args)]
#[command(
    override_usage = "ottla partition move-leader [OPTIONS] <TOPIC> <PARTITION> --to <BROKER>",
    after_help = "Examples:\n  ottla partition move-leader orders 0 --to 2\n  ottla partition \
                  move-leader orders -p 0:2"
)]
pub struct Args {
    /// The topic.
    #[arg(value_parser = value::topic)]
    topic: String,
    /// The partition.
    #[arg(value_name = "PARTITION", value_parser = value::number(0, i32::MAX))]
    index: Option<i32>,
    /// The new leader. It must have an in-sync replica of the partition.
    #[arg(long, value_name = "BROKER", value_parser = value::number(0, i32::MAX))]
    to: Option<i32>,
    /// The partition and its new leader, as in rpk.
    #[arg(short, long, value_name = "PARTITION:BROKER", conflicts_with_all = ["index", "to"],
          value_parser = Assignment::parse)]
    partition: Option<Assignment>,
    /// Validate the move without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: Connect,
}

impl Args {
    /// Returns the partition index and the new leader.
    fn target(&self) -> Option<(i32, i32)> {
        match &self.partition {
            Some(it) if it.topic.is_none() && it.brokers.len() == 1 => {
                Some((it.partition, it.brokers[0]))
            }
            Some(_) => None,
            None => self.index.zip(self.to),
        }
    }
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let topic = &*args.topic;
    let (index, to) = args.target().ok_or_else(|| {
        Failure::Usage(format!(
            "name one partition and its new leader, as in `ottla partition move-leader {topic} 0 --to 2`"
        ))
    })?;
    let partition = TopicPartition::new(topic, index);
    let mut client = args.connect.client().await?;
    let brokers = Brokers::fetch(&mut client).await?;
    // A new order of the replicas would replace the reassignment's target.
    if list_reassignments(&mut client)
        .await?
        .contains_key(&partition)
    {
        return Err(Failure::Rejected(format!(
            "{partition} is being reassigned: wait with `ottla partition reassignments --watch`, or cancel it"
        )));
    }
    let state = Partitions::fetch(&mut client, [topic])
        .await?
        .get(&partition)?
        .clone();

    brokers.check_available(to)?;
    if !state.replicas.contains(&to) {
        let mut suggested = state.replicas.clone();
        suggested.splice(..suggested.len().min(1), [to]);
        return Err(Failure::Rejected(format!(
            "broker {to} is not a replica of {partition}: choose one of {}, or copy the partition \
             with `ottla partition reassign {topic}:{index} --to {}`",
            id_list(&state.replicas),
            id_list(&suggested)
        )));
    }
    if !state.in_sync.contains(&to) {
        return Err(Failure::Rejected(format!(
            "the replica of {partition} on broker {to} is not in sync: try again when it has caught up"
        )));
    }
    let mut replicas = state.replicas.clone();
    replicas.sort_by_key(|it| *it != to);
    if state.leader == to && replicas == state.replicas {
        return print_text(&format!("Broker {to} already leads {partition}.\n"));
    }
    let (old, new) = (id_list(&state.replicas), id_list(&replicas));
    if args.dry_run {
        return print_text(&format!(
            "Dry run: broker {to} would lead {partition}, with the replicas {new}.\n"
        ));
    }

    let altered = alter_reassignments(&mut client, vec![(&partition, Some(replicas))]).await?;
    check("reordering the replicas of", &altered.outcomes)?;
    wait_for_leader(&mut client, &partition, to).await?;
    print_text(&format!(
        "Broker {to} now leads {partition}. Its replicas are {new} (before: {old}).\n"
    ))
}

/// Repeats the election until it succeeds, because the old leader may not know the new order yet.
async fn wait_for_leader(
    client: &mut Client,
    partition: &TopicPartition,
    to: i32,
) -> Result<(), Failure> {
    let mut deadline = Instant::now() + client.timeout();
    let mut longest_election = Duration::ZERO;
    while Instant::now() < deadline {
        let started = Instant::now();
        elect_preferred(client, Some(vec![partition])).await?;
        // One election may wait for the workers of a queue, which does not count as a timeout.
        let elapsed = started.elapsed();
        deadline += elapsed.saturating_sub(longest_election);
        longest_election = longest_election.max(elapsed);

        let partitions = Partitions::fetch(client, [&*partition.topic]).await?;
        if partitions.get(partition)?.leader == to {
            return Ok(());
        }
        sleep(RETRY_PAUSE).await;
    }
    Err(Failure::Rejected(format!(
        "broker {to} is now the preferred leader of {partition}, but has not taken over yet; it will \
         as soon as it can (see `ottla cluster status`)"
    )))
}
