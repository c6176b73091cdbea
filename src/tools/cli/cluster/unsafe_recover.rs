//! `ottla cluster unsafe-recover`: forces a cluster that has lost its majority to continue with the
//! surviving brokers.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ottla_admin_client::cluster_status::{
    BROKER_RESOURCE, fetch_health, list_reassignments, partitions,
};
use ottla_admin_client::configs::SET;
use ottla_admin_client::consent::Consent;
use ottla_admin_client::impact::counted;
use ottla_base::ids::BrokerId;
use ottla_broker::unsafe_recover::{NamedPartition, RecoveryPlan, unsafe_recover};
use ottla_cli_common::connect::{Connect, Failure, Format, finish};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::json::with_deprecated_keys;
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_cli_common::{connect, notice, value};
use ottla_client::{Client, ClientError};
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::{IncrementalAlterConfigsRequest, OttlaDeclareBrokerLostRequest};
use ottla_state::metadata::configs::DECLARE_LOST;
use serde_json::json;

use crate::data_dir;

const RECOVERED: &str = "recovered from the longest surviving log";
const INCOMPLETE: &str = "INCOMPLETE: only unfinished copies survive, which may be empty";
const AT_RISK: &str = "may lose records if it had already switched to its new replicas";

/// The outcomes that replace [`RECOVERED`] for partitions that are being reassigned.
type Warnings = BTreeMap<NamedPartition, &'static str>;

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
    #[arg(long, value_name = "ID,...", value_delimiter = ',', required = true, value_parser = value::number(0, i32::MAX))]
    lost: Vec<i32>,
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
    let lost: Vec<BrokerId> = args.lost.iter().copied().map(BrokerId).collect();
    match unsafe_recover(&disk, &lost, args.apply) {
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
    declare_lost(&mut client, args, true).await?;
    let health = fetch_health(&mut client).await?;
    // The health report omits the reassignments if its broker lags behind the controller.
    let moving = list_reassignments(&mut client).await?;
    let mut all = health.leaderless;
    all.extend(health.under_replicated);
    if !moving.is_empty() {
        // A partition that has lost only new replicas counts as healthy.
        all.extend(partitions(&mut client).await?);
    }
    let effect = format!("discard the records that only brokers {:?} have", args.lost);
    consent.review_effects(&mut client, [effect]).await?;
    if args.apply {
        declare_lost(&mut client, args, false).await?;
    }

    let all: BTreeMap<_, _> = all
        .into_iter()
        .map(|it| ((it.topic, it.partition), it.replicas))
        .collect();
    let mut moving: BTreeMap<_, _> = moving
        .into_iter()
        .map(|it| ((it.topic, it.partition), (it.adding, it.removing)))
        .collect();
    let (mut refounded, mut gone, mut warnings) = (Vec::new(), Vec::new(), Warnings::new());
    for (named, replicas) in all {
        let (adding, removing) = moving.remove(&named).unwrap_or_default();
        let left = without(&replicas, &args.lost);
        if left.is_empty() {
            gone.push(named);
        } else if let Some(outcome) = outcome(&replicas, &adding, &removing, &args.lost) {
            if outcome != RECOVERED {
                warnings.insert(named.clone(), outcome);
            }
            refounded.push((named, left.into_iter().map(BrokerId).collect::<Vec<_>>()));
        }
    }

    if args.format == Format::Json {
        let (refounded, gone) = partitions_as_json(&refounded, &gone, &warnings);
        return print_json(&with_deprecated_keys(
            json!({"applied": args.apply, "lost": args.lost, "recovered": refounded, "unrecoverable": gone}),
            &[("recovered", "refounded"), ("unrecoverable", "gone")],
        ));
    }
    print_partition_outcomes(&refounded, &gone, &warnings)?;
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

/// Returns the outcome for a partition that has a surviving replica, or `None` if both its old and
/// its new replica set keep a majority. `replicas` is the union of the two sets.
fn outcome(
    replicas: &[i32],
    adding: &[i32],
    removing: &[i32],
    lost: &[i32],
) -> Option<&'static str> {
    let lacks_majority = |set: &[i32]| 2 * without(set, lost).len() <= set.len();
    let old = without(replicas, adding);
    if without(&old, lost).is_empty() {
        Some(INCOMPLETE)
    } else if lacks_majority(&old) {
        Some(RECOVERED)
    } else {
        // The metadata does not show how far the membership change got.
        lacks_majority(&without(replicas, removing)).then_some(AT_RISK)
    }
}

fn without(brokers: &[i32], others: &[i32]) -> Vec<i32> {
    let brokers = brokers.iter().copied();
    brokers.filter(|it| !others.contains(it)).collect()
}

async fn declare_lost(
    client: &mut Client,
    args: &Args,
    validate_only: bool,
) -> Result<(), Failure> {
    for &broker_id in &args.lost {
        // The controller is the broker best placed to tell whether the lost one is still running.
        let request = OttlaDeclareBrokerLostRequest {
            broker_id,
            validate_only,
        };
        let response = match client.call_controller(&request).await {
            Err(ClientError::Version { .. }) => {
                return declare_lost_by_config(client, args, validate_only).await;
            }
            response => response?,
        };
        let what = format!("declaring broker {broker_id} lost");
        ClientError::check(
            &what,
            response.error_code,
            response.error_message.as_deref(),
        )?;
    }
    Ok(())
}

async fn declare_lost_by_config(
    client: &mut Client,
    args: &Args,
    validate_only: bool,
) -> Result<(), Failure> {
    // A 0.1.0 broker takes the request as a pseudo-config.
    let resource = |broker: &i32| AlterConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: broker.to_string().into(),
        configs: vec![AlterableConfig {
            name: DECLARE_LOST.into(),
            config_operation: SET,
            value: Some("true".into()),
        }],
    };
    let resources = args.lost.iter().map(resource).collect();
    let response = client
        .call_controller(&IncrementalAlterConfigsRequest {
            resources,
            validate_only,
        })
        .await?;
    for it in response.responses {
        let what = format!("declaring broker {} lost", it.resource_name);
        ClientError::check(&what, it.error_code, it.error_message.as_deref())?;
    }
    Ok(())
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
    print_partition_outcomes(&plan.recovered, &plan.gone, &Warnings::new())?;
    print_text(&format!(
        "Majority intact: {}. Recovered from surviving replicas (records that only the lost \
         brokers had are gone): {}. No surviving replica: {}.\n",
        counted(plan.whole, "partition"),
        counted(plan.recovered.len(), "partition"),
        counted(plan.gone.len(), "partition")
    ))?;
    if !plan.recovered.is_empty() {
        print_text(
            "A surviving replica that was still being added or rebuilt may be incomplete or empty.\n",
        )?;
    }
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

/// Prints the recovery outcome of each partition that has lost its majority.
fn print_partition_outcomes(
    refounded: &[(NamedPartition, Vec<BrokerId>)],
    gone: &[NamedPartition],
    warnings: &Warnings,
) -> Result<(), Failure> {
    let rows = outcome_rows(refounded, gone, warnings);
    if rows.is_empty() {
        return Ok(());
    }
    print_table(["TOPIC", "PARTITION", "OUTCOME", "SURVIVORS"], &rows)?;
    print_text("\n")
}

fn outcome_rows(
    refounded: &[(NamedPartition, Vec<BrokerId>)],
    gone: &[NamedPartition],
    warnings: &Warnings,
) -> Vec<[String; 4]> {
    let recovered = refounded.iter().map(|(named, left)| {
        let what = warnings.get(named).copied().unwrap_or(RECOVERED);
        (named, what, ids(left))
    });
    let lost = gone
        .iter()
        .map(|named| (named, "LOST: no surviving replica", ids(&[])));
    let mut outcomes: Vec<_> = recovered.chain(lost).collect();
    outcomes.sort();
    outcomes
        .into_iter()
        .map(|((topic, index), what, left)| {
            [topic.clone(), index.to_string(), what.to_owned(), left]
        })
        .collect()
}

fn partitions_as_json(
    refounded: &[(NamedPartition, Vec<BrokerId>)],
    gone: &[NamedPartition],
    warnings: &Warnings,
) -> (Vec<serde_json::Value>, Vec<serde_json::Value>) {
    let refounded = refounded.iter().map(|((topic, partition), left)| {
        let mut entry = with_deprecated_keys(
            json!({"topic": topic, "partition": partition, "surviving_replicas": numbers(left)}),
            &[("surviving_replicas", "left_on")],
        );
        if let Some(warning) = warnings.get(&(topic.clone(), *partition)) {
            entry["warning"] = json!(warning);
        }
        entry
    });
    let gone = gone
        .iter()
        .map(|(topic, partition)| json!({"topic": topic, "partition": partition}));
    (refounded.collect(), gone.collect())
}

fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}

fn as_json(plan: &RecoveryPlan, applied: bool) -> serde_json::Value {
    let (refounded, gone) = partitions_as_json(&plan.recovered, &plan.gone, &Warnings::new());
    with_deprecated_keys(
        json!({"applied": applied, "cluster_id": plan.cluster_id, "broker": plan.me.0,
           "last_term": plan.last.map(|last| last.term.0), "last_index": plan.last.map(|last| last.index.0),
           "lost": numbers(&plan.lost), "survivors": numbers(&plan.left), "intact": plan.whole,
           "recovered": refounded, "unrecoverable": gone}),
        &[
            ("recovered", "refounded"),
            ("unrecoverable", "gone"),
            ("survivors", "left"),
            ("intact", "whole"),
        ],
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_and_new_replicas_are_counted_separately() {
        let lost = [4, 5];
        assert_eq!(outcome(&[1, 2, 4], &[], &[], &lost), None);
        assert_eq!(outcome(&[1, 4, 5], &[], &[], &lost), Some(RECOVERED));
        assert_eq!(outcome(&[1, 2, 4], &[1, 2], &[4], &lost), Some(INCOMPLETE));
        assert_eq!(outcome(&[1, 2, 4], &[2], &[4], &lost), Some(RECOVERED));
        assert_eq!(outcome(&[1, 2, 3, 4], &[3], &[4], &lost), None);
        assert_eq!(outcome(&[4, 1, 2], &[4], &[1, 2], &lost), Some(AT_RISK));
    }

    #[test]
    fn partitions_are_listed_in_numeric_order() {
        let named = |partition: i32| ("orders".to_owned(), partition);
        let rows = outcome_rows(
            &[(named(10), vec![BrokerId(1)])],
            &[named(11), named(2)],
            &Warnings::new(),
        );
        let partitions: Vec<_> = rows.iter().map(|row| row[1].as_str()).collect();
        assert_eq!(partitions, ["2", "10", "11"]);
    }
}
