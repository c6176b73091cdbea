//! `ottla partition reassign`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::ArgGroup;
use ottla_admin_client::balance::call_balancer;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::notice;
use ottla_cli_common::outcome::check;
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_client::Client;
use ottla_notation::units::in_units;
use ottla_notation::value;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::OttlaBalanceRequest;
use ottla_protocol::value::Text;

use super::layout::{Brokers, Partitions, Reassignments, alter_reassignments, list_reassignments};
use super::placement::{Placement, Placer};
use super::plan::{Change, Targets, rollback_text, to_json};
use super::progress::{summary, watch};
use super::selection::{
    Assignment, BrokerList, Selection, TopicPartition, by_topic, id_list, partition_count,
};
use super::throttle::{self, set_throttle};
use crate::stop::StopSignals;

/// Move partitions to other brokers, or change their replication factor.
///
/// Prints the old and new replicas, and the command that rolls the change back. The partitions stay
/// available while they are copied. Replicas on brokers that you chose stay
/// there until `ottla cluster balance --release`.
#[derive(Debug, clap::Args)]
#[command(
    group = ArgGroup::new("target").required(true).multiple(true),
    after_help = "Examples:\n  ottla partition reassign orders --to 4,5,6 --dry-run\n  ottla \
                  partition reassign orders:0,1 --to 4,5,6 --throttle 10MiB --watch\n  ottla \
                  partition reassign orders --replication-factor 3\n  ottla partition reassign \
                  orders -p 0:3,1,2 -p 1:2,3,4\n  ottla partition reassign --file plan.json"
)]
pub struct Args {
    /// The topics, each optionally with a list of partitions (default: all partitions).
    #[arg(value_name = "TOPIC[:PARTITION,...]", value_parser = Selection::parse)]
    topics: Vec<Selection>,
    /// Spread the replicas and leaders over these brokers. For a single partition, the order is
    /// kept, and the first broker becomes the preferred leader.
    #[arg(long, value_name = "BROKER,...", group = "target", requires = "topics",
          alias = "broker-list", value_parser = BrokerList::parse)]
    to: Option<BrokerList>,
    /// The new number of replicas. Defaults to the current one.
    #[arg(short, long, value_name = "COUNT", group = "target", requires = "topics",
          alias = "replicas", value_parser = value::number(1, 1000_usize))]
    replication_factor: Option<usize>,
    /// The exact replicas of one partition, with the preferred leader first; may be repeated.
    #[arg(short, long, value_name = "[TOPIC/]PARTITION:BROKERS", group = "target",
          conflicts_with_all = ["to", "replication_factor"], value_parser = Assignment::parse)]
    partition: Vec<Assignment>,
    /// A JSON file in the format of kafka-reassign-partitions.sh, or - for standard input.
    #[arg(short, long, value_name = "FILE", group = "target", alias = "reassignment-json-file",
          conflicts_with_all = ["topics", "to", "replication_factor", "partition"])]
    file: Option<PathBuf>,
    /// Print the plan without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Limit the bytes per second that each broker sends to new replicas, such as 10MiB. With
    /// --watch, the throttle is removed at the end.
    #[arg(long, value_name = "RATE", value_parser = throttle::rate)]
    throttle: Option<u64>,
    /// Wait until the reassignment is complete, printing progress.
    #[arg(short, long, alias = "wait")]
    watch: bool,
    /// The output format. The JSON is valid for --file, and so is its field `rollback`.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let explicit = match &args.file {
        Some(path) => Targets::read(path)?,
        None => explicit_targets(args).map_err(Failure::Usage)?,
    };
    let mut client = args.connect.client().await?;
    let mut changes = plan(&mut client, args, explicit).await?;
    if changes.is_empty() || args.dry_run {
        return print_plan(args, &changes);
    }

    let involved = changes.iter().flat_map(|it| it.from.iter().chain(&it.to));
    let involved = Vec::from_iter(involved.copied().collect::<BTreeSet<i32>>());
    if args.throttle.is_some() {
        set_throttle(&mut client, &involved, args.throttle).await?;
    }
    let mut outcome = execute(&mut client, args, &mut changes).await;
    if let Some(rate) = args.throttle {
        // Reassignments that are still running, perhaps those of another user, keep the throttle.
        let left = list_reassignments(&mut client).await;
        if left.is_ok_and(|it| it.is_empty()) {
            let removed = set_throttle(&mut client, &involved, None).await;
            outcome = outcome.and(removed.map_err(Failure::from));
        } else {
            notice!(
                "ottla: brokers {} are throttled to {}/s until they restart, or you run `ottla partition throttle off`",
                id_list(&involved),
                in_units(rate)
            );
        }
    }
    outcome
}

/// Returns the targets of `--partition`.
fn explicit_targets(args: &Args) -> Result<Targets, String> {
    let mut targets = Targets::default();
    for assignment in &args.partition {
        let topic = match (&assignment.topic, &args.topics[..]) {
            (Some(topic), []) => topic,
            (None, [only]) if only.partitions.is_empty() => &only.topic,
            _ => {
                return Err("--partition needs one topic: write `orders -p 0:1,2,3` or \
                            `-p orders/0:1,2,3`"
                    .to_owned());
            }
        };
        let partition = TopicPartition::new(topic, assignment.partition);
        targets.add(partition, assignment.brokers.clone())?;
    }
    Ok(targets)
}

/// Returns the validated changes, without the partitions that already have their target replicas.
async fn plan(client: &mut Client, args: &Args, explicit: Targets) -> Result<Vec<Change>, Failure> {
    let brokers = Brokers::fetch(client).await?;
    let ongoing = list_reassignments(client).await?;
    let topics = args.topics.iter().map(|it| &*it.topic);
    let topics = topics.chain(explicit.0.keys().map(|it| &*it.topic));
    let partitions = Partitions::fetch(client, topics).await?;
    let targets = match explicit.0.is_empty() {
        true => place(args, &brokers, &partitions, &ongoing)?,
        false => explicit,
    };

    let mut changes = Vec::new();
    for (partition, to) in targets.0 {
        let current = &partitions.get(&partition)?.replicas;
        let ongoing = ongoing.get(&partition);
        let from = ongoing.map_or_else(|| current.clone(), |it| it.source());
        if from != to || ongoing.is_some() {
            let change = Change {
                partition,
                from,
                to,
            };
            change
                .adding()
                .try_for_each(|it| brokers.check_available(*it))?;
            changes.push(change);
        }
    }
    Ok(changes)
}

/// Chooses the targets for `--to` and `--replication-factor`.
fn place(
    args: &Args,
    brokers: &Brokers,
    partitions: &Partitions,
    ongoing: &Reassignments,
) -> Result<Targets, Failure> {
    let pool = args
        .to
        .as_ref()
        .map_or_else(|| brokers.available(), |it| it.0.clone());
    pool.iter().try_for_each(|it| brokers.get(*it).map(drop))?;
    let selected = partitions.select(&args.topics)?;

    let mut placements = Vec::new();
    for partition in &selected {
        let state = partitions.get(partition)?;
        let replicas = ongoing
            .get(partition)
            .map_or_else(|| state.replicas.clone(), |it| it.target());
        let placement = Placement {
            replication_factor: args.replication_factor.unwrap_or(replicas.len()),
            in_sync: state.in_sync.clone(),
            replicas,
        };
        placements.push((partition, placement));
    }

    let mut placer = Placer::new(&brokers.0, &pool);
    let mut placed = Vec::new();
    for (_, mut topic) in by_topic(placements) {
        match (&args.to, &mut topic[..]) {
            (None, all) => placer.resize(all),
            (Some(to), [only]) if selected.len() == 1 && only.replication_factor == to.0.len() => {
                only.replicas.clone_from(&to.0);
            }
            (Some(_), all) => placer.spread(all),
        }
        placed.extend(topic);
    }

    let mut targets = Targets::default();
    for (partition, placement) in selected.into_iter().zip(placed) {
        let (wanted, found) = (placement.replication_factor, placement.replicas.len());
        if found < wanted {
            return Err(Failure::Usage(match args.to {
                Some(_) => format!(
                    "{partition} needs {wanted} brokers, but --to lists {found}: list more, or pass \
                     --replication-factor {found}"
                ),
                None => format!(
                    "{partition} cannot have {wanted} replicas: the available brokers are {}",
                    id_list(&pool)
                ),
            }));
        }
        targets.0.insert(partition, placement.replicas);
    }
    Ok(targets)
}

fn print_plan(args: &Args, changes: &[Change]) -> Result<(), Failure> {
    if changes
        .iter()
        .any(|it| it.to.len() == 2 && it.from.len() != 2)
    {
        notice!("ottla: with two replicas, writes are rejected while either broker is offline");
    }
    if args.format == Format::Json {
        let mut plan = to_json(changes, |it| &it.to);
        plan["rollback"] = to_json(changes, |it| &it.from);
        plan["dry_run"] = args.dry_run.into();
        return print_json(&plan);
    }
    if changes.is_empty() {
        return print_text("The partitions already have these replicas.\n");
    }

    let rows: Vec<_> = changes.iter().map(Change::row).collect();
    print_table(["TOPIC", "PARTITION", "FROM", "TO"], &rows)?;
    if args.dry_run {
        let count = partition_count(changes.len());
        return print_text(&format!("\nDry run: {count} would be reassigned.\n"));
    }
    print_text(&format!("\n{}", rollback_text(changes)))?;
    if args.watch {
        return Ok(());
    }
    print_text("To see the progress, run `ottla partition reassignments --watch`.\n")
}

/// Returns the topics that must not be marked as manual, because the user has chosen no brokers.
async fn automatic_topics(client: &mut Client, args: &Args) -> Result<Vec<Text>, Failure> {
    if args.replication_factor.is_none()
        || args.to.is_some()
        || client.any().await?.version(ApiKey::OttlaBalance).is_err()
    {
        return Ok(Vec::new());
    }
    // During an upgrade, the controller leader may not have this API. It then marks nothing.
    let Ok(report) = Box::pin(call_balancer(client, &OttlaBalanceRequest::default())).await else {
        return Ok(Vec::new());
    };
    let topics = args.topics.iter().map(|it| Text::from(&*it.topic));
    Ok(topics
        .filter(|topic| report.manual_topics.iter().all(|it| it.topic != *topic))
        .collect())
}

/// Starts the reassignments, keeps the accepted ones in `changes`, and watches them if requested.
async fn execute(
    client: &mut Client,
    args: &Args,
    changes: &mut Vec<Change>,
) -> Result<(), Failure> {
    let targets = changes
        .iter()
        .map(|it| (&it.partition, Some(it.to.clone())));
    let release_topics = automatic_topics(client, args).await?;
    let altered = alter_reassignments(client, targets.collect()).await?;
    if !release_topics.is_empty() && !altered.accepted.is_empty() {
        let request = OttlaBalanceRequest {
            release_topics,
            ..Default::default()
        };
        if let Err(error) = Box::pin(call_balancer(client, &request)).await {
            notice!(
                "ottla: these topics are not balanced until you run `ottla cluster balance --release`: {error}"
            );
        }
    }
    // Ctrl-C ends only the watching, and the throttle must still be reported.
    let mut stop = StopSignals::new()?;
    changes.retain(|it| altered.accepted.contains(&it.partition));
    if !changes.is_empty() {
        print_plan(args, changes)?;
    }
    check("reassigning", &altered.outcomes)?;
    if !args.watch {
        return Ok(());
    }

    let say = |line: &str| match args.format {
        Format::Table => print_text(&format!("{line}\n")),
        Format::Json => Ok(()),
    };
    let is_ours = |partition: &TopicPartition| altered.accepted.contains(partition);
    let mut report = |left: &[_]| {
        if left.is_empty() {
            Ok(())
        } else {
            say(&summary(left))
        }
    };
    tokio::select! {
        biased;
        () = stop.requested() => return Err(Failure::Rejected(
            "stopped watching; the reassignment continues unless you run `ottla partition cancel`".to_owned(),
        )),
        watched = watch(client, &is_ours, &mut report) => watched?,
    }

    let now = Partitions::fetch(client, changes.iter().map(|it| &*it.partition.topic)).await?;
    for Change { partition, to, .. } in changes.iter() {
        let replicas = &now.get(partition)?.replicas;
        if replicas != to {
            return Err(Failure::Rejected(format!(
                "{partition} has the replicas {} instead of {}: its reassignment was canceled, or \
                 replaced by another one or by automatic balancing",
                id_list(replicas),
                id_list(to)
            )));
        }
    }
    say(&format!("Reassigned {}.", partition_count(changes.len())))
}
