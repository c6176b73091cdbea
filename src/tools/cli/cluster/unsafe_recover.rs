//! `ottla cluster unsafe-recover`: forces a cluster that has lost its majority to continue with the
//! surviving brokers.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ottla_admin_client::impact::counted;
use ottla_base::ids::BrokerId;
use ottla_broker::unsafe_recover::{NamedPartition, RecoveryPlan, recover_without};
use ottla_cli_common::connect::{Connect, Failure, Format, finish};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::exit::Exit;
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_cli_common::{connect, notice};
use ottla_client::{Client, ClientError};
use ottla_notation::value;
use ottla_protocol::messages::OttlaDeclareBrokerLostRequest;
use ottla_protocol::messages::admin::EndangeredPartition;
use ottla_state::metadata::loss_preview::LossOutcome;
use serde_json::json;

use crate::data_dir;

/// The partitions that may lose their majority, each with its outcome and its surviving brokers.
type Outcomes = BTreeMap<NamedPartition, (LossOutcome, Vec<BrokerId>)>;

const fn describe(outcome: LossOutcome) -> &'static str {
    match outcome {
        LossOutcome::Recovered => "recovered from the longest surviving log",
        LossOutcome::AtRisk => "may lose records if it had already switched to its new replicas",
        LossOutcome::Incomplete => "INCOMPLETE: only unfinished copies survive, which may be empty",
        LossOutcome::Lost => "LOST: no surviving replica",
    }
}

/// Recover from the permanent loss of a majority of brokers (loses data).
///
/// Use this only if the disks of the lost brokers cannot be recovered. If a majority of brokers can
/// be started with their data, start them instead, and nothing is lost.
///
/// Stop all brokers first. Run this command without --apply on each surviving broker, and choose
/// the broker with the most recent metadata log. On that broker, list the lost brokers with --lost
/// and add --apply. Then start that broker, followed by the other survivors. Nothing is changed
/// without --apply.
///
/// Each partition that has lost its majority continues from the longest surviving log. Records that
/// only the lost brokers had are gone, even if they were acknowledged. A lost broker can rejoin
/// only with an empty data directory; it is rejected with its old one.
///
/// If the controller quorum still has a majority and only partitions have lost theirs, the cluster
/// can keep running: pass --running instead of a data directory.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla cluster unsafe-recover --data-dir /var/lib/ottla --lost \
                  1,3\n  ottla cluster unsafe-recover --config /etc/ottla/ottla.toml --lost 1,3 \
                  --apply\n  ottla cluster unsafe-recover --running --brokers broker-2:9092 \
                  --lost 4,5 --apply\n\nExit codes: 0 recovered, or recovery is possible; 1 \
                  recovery is not possible, or a broker is running; 2 invalid arguments; 3 \
                  (--running) no broker responded."
)]
pub struct Args {
    /// The configuration file to read broker.data_dir from.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The data directory (broker.data_dir).
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Recover a running cluster whose controller quorum has a majority, where only partitions have
    /// lost theirs.
    #[arg(long, conflicts_with_all = ["config", "data_dir"])]
    running: bool,
    /// The ids of the permanently lost brokers.
    #[arg(long, value_name = "ID,...", value_delimiter = ',', required_unless_present = "reverted", value_parser = value::number(0, i32::MAX))]
    lost: Vec<i32>,
    /// The ids of brokers that wait because their data directory was reverted. They keep it, and the
    /// cluster's metadata continues from this broker's log.
    #[arg(long, value_name = "ID,...", value_delimiter = ',', conflicts_with = "running", value_parser = value::number(0, i32::MAX))]
    reverted: Vec<i32>,
    /// Perform the recovery. Without this flag, only print what would be done and what would be
    /// lost.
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

/// Runs `ottla cluster unsafe-recover`.
#[must_use]
pub fn run(args: &Args) -> Exit {
    if args.running {
        return connect::run(recover_running(args));
    }
    let disk = match data_dir::open(args.config.as_deref(), args.data_dir.as_deref()) {
        Ok(disk) => disk,
        Err(exit) => return exit,
    };
    let [lost, reverted] = [&args.lost, &args.reverted].map(|ids| broker_ids(ids));
    match recover_without(&disk, (&lost, &reverted), args.apply) {
        Ok(plan) => match print(&plan, args.apply, args.format) {
            Ok(()) => Exit::Done,
            Err(failure) => finish(Err(failure)),
        },
        Err(error) => {
            notice!("ottla: {error}");
            Exit::Failed
        }
    }
}

/// Declares the brokers lost in a running cluster, after validating that the controller accepts
/// this for all of them.
async fn recover_running(args: &Args) -> Result<(), Failure> {
    let consent = Consent::given(!args.apply);
    let mut client = consent.connect(&args.connect).await?;
    let outcomes = declare_lost(&mut client, args, true).await?;
    let effect = format!("discard the records that only brokers {:?} have", args.lost);
    consent.review_effects(&mut client, [effect]).await?;
    if args.apply {
        declare_lost(&mut client, args, false).await?;
    }

    if args.format == Format::Json {
        let (recovered, gone) = partitions_as_json(&outcomes);
        return print_json(
            &json!({"applied": args.apply, "lost": args.lost, "recovered": recovered, "unrecoverable": gone}),
        );
    }
    print_partition_outcomes(&outcomes)?;
    print_text(match args.apply {
        true => {
            "Done. The recovered partitions will be available in a few seconds. A broker that was \
             declared lost is rejected with its old data directory: start it with an empty one. \
             Topics with no surviving replica must be deleted and re-created.\n"
        }
        false => {
            "Nothing was changed. If these brokers can still be started with their data, start \
             them instead, and nothing is lost. --apply cannot be undone; brokers that are \
             declared lost must never run again with their old data.\n"
        }
    })
}

fn broker_ids(brokers: &[i32]) -> Vec<BrokerId> {
    brokers.iter().copied().map(BrokerId).collect()
}

/// Returns the outcomes if this is a validation.
async fn declare_lost(
    client: &mut Client,
    args: &Args,
    validate_only: bool,
) -> Result<Outcomes, Failure> {
    let mut endangered = None;
    for &broker_id in &args.lost {
        let previews = validate_only && args.lost.last() == Some(&broker_id);
        // The controller is the broker best placed to tell whether the lost one is still running.
        let request = OttlaDeclareBrokerLostRequest {
            broker_id,
            validate_only,
            preview_broker_ids: args.lost.iter().copied().filter(|_| previews).collect(),
        };
        let response = client.call_controller(&request).await?;
        let what = format!("declaring broker {broker_id} lost");
        ClientError::check(
            &what,
            response.error_code,
            response.error_message.as_deref(),
        )?;
        endangered = response.partitions;
    }
    let entry = |it: EndangeredPartition| {
        let named = (it.topic.to_string(), it.partition_index);
        let survivors = it.survivors.into_iter().map(BrokerId).collect();
        (named, (LossOutcome::from_code(it.outcome), survivors))
    };
    Ok(endangered.into_iter().flatten().map(entry).collect())
}

fn ids(brokers: &[BrokerId]) -> String {
    if brokers.is_empty() {
        return "none".to_owned();
    }
    brokers
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(",")
}

fn print(plan: &RecoveryPlan, applied: bool, format: Format) -> Result<(), Failure> {
    if format == Format::Json {
        return print_json(&as_json(plan, applied));
    }
    let last = plan
        .last
        .map_or("before its first entry".to_owned(), |last| {
            format!("at entry {} of term {}", last.index, last.term)
        });
    print_text(&format!(
        "Cluster {}: recovering from broker {}, whose metadata log ends {last}.\nDeclared lost: \
         {}. Other survivors: {}.\n\n",
        plan.cluster_id,
        plan.me,
        ids(&plan.lost),
        ids(&plan.left)
    ))?;
    print_partition_outcomes(&outcomes_of(plan))?;
    print_text(&format!(
        "Majority intact: {}. Recovered from surviving replicas (records that only the lost \
         brokers had are gone): {}. No surviving replica: {}.\n",
        counted(plan.whole, "partition"),
        counted(plan.recovered.len(), "partition"),
        counted(plan.gone.len(), "partition")
    ))?;
    let next = match applied {
        true => {
            "Done. Start this broker, then the other survivors. A broker that was declared lost is \
             rejected with its old data directory: start it with an empty one. Topics with no \
             surviving replica must be deleted and re-created.\n"
        }
        false => {
            "Nothing was changed. If a majority of brokers can still be started with their data, \
             start them instead, and nothing is lost. --apply cannot be undone; all brokers must \
             be stopped, and those declared lost must never run again with their old data.\n"
        }
    };
    print_text(next)
}

fn outcomes_of(plan: &RecoveryPlan) -> Outcomes {
    let gone = plan.gone.iter().map(|named| (named.clone(), Vec::new()));
    let all = plan.recovered.iter().cloned().chain(gone);
    all.map(|(named, left)| (named.clone(), (plan.outcomes[&named], left)))
        .collect()
}

/// Prints the recovery outcome of each partition that has lost its majority.
fn print_partition_outcomes(outcomes: &Outcomes) -> Result<(), Failure> {
    if outcomes.is_empty() {
        return Ok(());
    }
    let rows = outcomes.iter().map(|((topic, index), (outcome, left))| {
        let what = describe(*outcome).to_owned();
        [topic.clone(), index.to_string(), what, ids(left)]
    });
    let rows: Vec<_> = rows.collect();
    print_table(["TOPIC", "PARTITION", "OUTCOME", "SURVIVORS"], &rows)?;
    print_text("\n")
}

/// Returns the partitions with a surviving replica, and those without.
fn partitions_as_json(outcomes: &Outcomes) -> (Vec<serde_json::Value>, Vec<serde_json::Value>) {
    let (mut recovered, mut gone) = (Vec::new(), Vec::new());
    for ((topic, partition), (outcome, left)) in outcomes {
        let mut entry = json!({"topic": topic, "partition": partition});
        if *outcome == LossOutcome::Lost {
            gone.push(entry);
            continue;
        }
        entry["surviving_replicas"] = json!(numbers(left));
        if *outcome != LossOutcome::Recovered {
            entry["warning"] = json!(describe(*outcome));
        }
        recovered.push(entry);
    }
    (recovered, gone)
}

fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

fn as_json(plan: &RecoveryPlan, applied: bool) -> serde_json::Value {
    let (recovered, gone) = partitions_as_json(&outcomes_of(plan));
    json!({"applied": applied, "cluster_id": plan.cluster_id, "broker": plan.me.0,
           "last_term": plan.last.map(|last| last.term.0), "last_index": plan.last.map(|last| last.index.0),
           "lost": numbers(&plan.lost), "survivors": numbers(&plan.left), "intact": plan.whole,
           "recovered": recovered, "unrecoverable": gone})
}
