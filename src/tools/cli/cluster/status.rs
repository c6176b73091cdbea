//! `ottla cluster status`.

use std::time::Duration;

use ottla_admin_client::cluster_status::{add_storage, fetch_detailed_health};
use ottla_admin_client::health::{Health, Partition, Reassignment};
use ottla_admin_client::queues::survey::add_queue_warnings;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table, print_text, stream};
use ottla_client::Client;
use ottla_notation::value;
use ottla_state::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use tokio::time::sleep;

/// The polling interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// Show cluster health.
///
/// Lists the brokers, leaderless and under-replicated partitions, and ongoing reassignments.
#[derive(Debug, clap::Args)]
#[command(
    visible_alias = "health",
    after_help = "Examples:\n  ottla cluster status\n  ottla cluster status --watch\n  ottla \
                  cluster status --watch --exit-when-healthy\n  ottla cluster status --format \
                  json\n\nExit codes: 0 healthy, 1 not healthy, 2 invalid arguments, 3 no broker \
                  responded. With --watch and --format json, each update is printed as one line."
)]
pub struct Args {
    /// Refresh every two seconds until Ctrl-C.
    #[arg(short, long)]
    watch: bool,
    /// Watch until the cluster is healthy, and then exit with code 0.
    #[arg(short, long)]
    exit_when_healthy: bool,
    /// The maximum number of partitions to show in each list. The totals include all partitions.
    #[arg(long, value_name = "PARTITIONS", default_value_t = 20, value_parser = value::number(0, usize::MAX))]
    limit: usize,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

impl Args {
    fn is_watching(&self) -> bool {
        self.watch || self.exit_when_healthy
    }

    /// A closed pipe ends an endless watch, but not the wait for a healthy cluster.
    fn print_update(&self, text: &str) -> Result<(), Failure> {
        match self.exit_when_healthy {
            true => print_text(text),
            false => stream::print_text(text),
        }
    }
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    if args.is_watching() {
        return watch(args).await;
    }
    let mut client = args.connect.client().await?;
    let health = fetch(&mut client, args.limit).await?;
    print(&health, args)?;
    if health.is_healthy() {
        Ok(())
    } else {
        Err(Failure::Unhealthy)
    }
}

/// Prints the cluster's health periodically. Continues after retriable errors.
async fn watch(args: &Args) -> Result<(), Failure> {
    let mut client = None;
    loop {
        match poll_health(&mut client, args).await {
            Ok(health) => {
                print(&health, args)?;
                if args.exit_when_healthy && health.is_healthy() {
                    return Ok(());
                }
            }
            Err(Failure::Client(error)) if error.is_retriable() => notice!("ottla: {error}"),
            Err(failure) => return Err(failure),
        }
        sleep(WATCH_INTERVAL).await;
        if args.format == Format::Table {
            args.print_update("\n")?;
        }
    }
}

async fn poll_health(kept: &mut Option<Client>, args: &Args) -> Result<Health, Failure> {
    let mut client = match kept.take() {
        Some(client) => client,
        None => args.connect.client().await?,
    };
    let health = fetch(&mut client, args.limit).await?;
    *kept = Some(client);
    Ok(health)
}

async fn fetch(client: &mut Client, limit: usize) -> Result<Health, Failure> {
    let mut health = fetch_detailed_health(client, limit).await?;
    add_storage(client, &mut health).await;
    add_queue_warnings(client, &mut health).await;
    health.internal = count_internal(client).await;
    Ok(health)
}

/// Returns the number of internal topics and of their partitions, which `ottla topic list` hides.
async fn count_internal(client: &mut Client) -> (usize, usize) {
    let names = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, "__share_group_state"];
    let topics = client
        .metadata(Some(&names), false)
        .await
        .map(|it| it.topics);
    let counts = topics
        .iter()
        .flatten()
        .filter(|it| it.is_internal)
        .map(|it| it.partitions.len());
    (
        counts.clone().filter(|count| *count > 0).count(),
        counts.sum(),
    )
}

fn print(health: &Health, args: &Args) -> Result<(), Failure> {
    if args.format == Format::Json {
        let json = health.json(args.limit);
        return if args.is_watching() {
            args.print_update(&format!("{json}\n"))
        } else {
            print_json(&json)
        };
    }

    print_text(&health.summary())?;
    print_table(
        ["BROKER", "ADDRESS", "RACK", "LEADERS", "REPLICAS", "STATE"],
        &health.broker_rows(),
    )?;
    for (what, all) in [
        ("Without a leader", &health.leaderless),
        ("Under-replicated", &health.under_replicated),
    ] {
        if all.is_empty() {
            continue;
        }
        print_text(&format!(
            "\n{what}: {} of {} partitions\n",
            all.len(),
            health.partitions
        ))?;
        let rows: Vec<_> = all.iter().take(args.limit).map(Partition::row).collect();
        print_table(
            [
                "TOPIC",
                "PARTITION",
                "LEADER",
                "REPLICAS",
                "IN-SYNC",
                "MISSING",
            ],
            &rows,
        )?;
        if all.len() > args.limit {
            print_text(&format!(
                "and {} more (--limit shows more)\n",
                all.len() - args.limit
            ))?;
        }
    }
    if !health.moving.is_empty() {
        print_text(&format!(
            "\nReassigning: {} of {} partitions\n",
            health.moving.len(),
            health.partitions
        ))?;
        let rows: Vec<_> = health
            .moving
            .iter()
            .take(args.limit)
            .map(Reassignment::row)
            .collect();
        print_table(["TOPIC", "PARTITION", "TO", "FROM"], &rows)?;
    }
    if let Some(warning) = health.warning(args.limit) {
        print_text(&format!("\n{warning}"))?;
    }
    Ok(())
}
