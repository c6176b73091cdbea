//! `ottla cluster accept-loss`: gives up the data directories that partitions wait for.

use std::path::PathBuf;

use ottla_admin_client::impact::counted;
use ottla_broker::directory::fork::discard_history;
use ottla_cli_common::connect::{self, Connect, Failure, Format, finish};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::exit::Exit;
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_client::{Client, ClientError};
use ottla_notation::value;
use ottla_protocol::messages::OttlaAcceptLossRequest;
use ottla_protocol::messages::admin::WaitingPartition;
use serde_json::json;

use crate::data_dir;

/// Let partitions continue without a data directory that they wait for (loses data).
///
/// A partition waits if a broker has started with an empty, another or an older data directory, and
/// the other replicas may lack acknowledged records. If the right directory still exists, start the
/// broker with it instead, and nothing is lost.
///
/// Each partition continues from the longest log that remains, and reuses the offsets of the records
/// that it loses. A directory that was given up is refused if it returns. Nothing is changed without
/// --apply.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla cluster accept-loss\n  ottla cluster accept-loss 2 --apply\n  ottla \
                  cluster accept-loss --data-dir /var/lib/ottla --apply\n\nExit codes: 0 success, also \
                  if no partition waits; 1 rejected; 2 invalid arguments; 3 no broker responded."
)]
pub struct Args {
    /// Give up only these brokers' directories. Defaults to all.
    #[arg(value_name = "BROKER", value_delimiter = ',', value_parser = value::number(0, i32::MAX))]
    ids: Vec<i32>,
    /// Work on a stopped broker whose log says that the other brokers have continued from an older
    /// state: set its replicas aside, so that it copies theirs.
    #[arg(long, value_name = "DIR", conflicts_with = "ids")]
    data_dir: Option<PathBuf>,
    /// Accept the loss. Without this flag, only print the partitions.
    #[arg(long)]
    apply: bool,
    /// Change nothing, which is the default.
    #[arg(long = "dry-run", conflicts_with = "apply")]
    _dry_run: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) fn run(args: &Args) -> Exit {
    let Some(directory) = &args.data_dir else {
        return connect::run(in_cluster(args));
    };
    let disk = match data_dir::open(None, Some(&directory.to_string_lossy())) {
        Ok(disk) => disk,
        Err(exit) => return exit,
    };
    let plan = match discard_history(&disk, args.apply) {
        Ok(plan) => plan,
        Err(error) => return finish(Err(Failure::Rejected(error.to_string()))),
    };
    finish(match args.format {
        Format::Json => print_json(&json!({
            "applied": args.apply, "broker": plan.broker.0, "replicas": plan.replicas,
        })),
        _ => print_text(&format!(
            "Broker {} has {}. At its next start, it sets aside those that other brokers have too, and \
             copies theirs.\n{}\n",
            plan.broker,
            counted(plan.replicas, "replica"),
            match args.apply {
                true =>
                    "Done. Start the broker. If `ottla cluster status` then names partitions that wait, run `ottla cluster accept-loss`.",
                false =>
                    "Nothing was changed. With --apply, the records that only this directory has are no longer served.",
            }
        )),
    })
}

async fn in_cluster(args: &Args) -> Result<(), Failure> {
    let consent = Consent::given(!args.apply);
    let mut client = consent.connect(&args.connect).await?;
    let mut partitions = request(&mut client, args, true).await?;
    if !partitions.is_empty() {
        let effect = format!(
            "give up the records of {} that only a missing data directory has",
            counted(partitions.len(), "partition")
        );
        consent.review_effects(&mut client, [effect]).await?;
        if args.apply {
            partitions = request(&mut client, args, false).await?;
        }
    }

    if args.format == Format::Json {
        let entry = |it: &WaitingPartition| {
            json!({"topic": it.topic.as_deref(), "partition": it.partition_index,
                   "replaced": it.replaced, "reverted": it.reverted, "intact": it.intact})
        };
        let partitions = Vec::from_iter(partitions.iter().map(entry));
        return print_json(&json!({"applied": args.apply, "partitions": partitions}));
    }
    if partitions.is_empty() {
        return print_text(match args.ids.is_empty() {
            true => "No partition waits for a data directory.\n",
            false => "No partition waits only for these brokers' data directories.\n",
        });
    }
    let rows = Vec::from_iter(partitions.iter().map(row));
    print_table(
        [
            "TOPIC",
            "PARTITION",
            "REPLACED",
            "REVERTED",
            "INTACT",
            "OUTCOME",
        ],
        &rows,
    )?;
    print_text(match args.apply {
        true => "\nDone. These partitions will be available in a few seconds.\n",
        false => {
            "\nNothing was changed. If the directories still exist, start the brokers with them, and \
             nothing is lost. --apply cannot be undone.\n"
        }
    })
}

async fn request(
    client: &mut Client,
    args: &Args,
    validate_only: bool,
) -> Result<Vec<WaitingPartition>, ClientError> {
    let request = OttlaAcceptLossRequest {
        broker_ids: Some(args.ids.clone()).filter(|it| !it.is_empty()),
        validate_only,
    };
    let response = client.call_any(&request).await?;
    ClientError::check(
        "accepting the loss",
        response.error_code,
        response.error_message.as_deref(),
    )?;
    Ok(response.partitions)
}

fn row(partition: &WaitingPartition) -> [String; 6] {
    let list = |brokers: &[i32]| match brokers {
        [] => "-".to_owned(),
        _ => Vec::from_iter(brokers.iter().map(i32::to_string)).join(","),
    };
    let outcome = match partition.reverted.is_empty() && partition.intact.is_empty() {
        true => "starts empty",
        false => "continues from the longest log",
    };
    [
        partition
            .topic
            .as_deref()
            .unwrap_or("(not authorized)")
            .to_owned(),
        partition.partition_index.to_string(),
        list(&partition.replaced),
        list(&partition.reverted),
        list(&partition.intact),
        outcome.to_owned(),
    ]
}
