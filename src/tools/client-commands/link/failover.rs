//! `ottla link failover`.

use std::time::Duration;

use ottla_admin_client::impact::counted;
use ottla_admin_client::links::{Action, FailoverOptions, Outcome};
use ottla_cli_common::connect::{Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_notation::times::format_span;
use ottla_notation::value;
use ottla_notation::value::shown;
use ottla_state::links::FailoverPlan;
use serde_json::json;

use super::common::{Target, is_promoted, pattern, selection, warn};

/// Make mirrors writable although the source is gone, and report what may be lost.
///
/// Open transactions are aborted. New records follow a gap in the offsets, so that no consumer skips
/// them. A failover continues without this command, and repeating the command prints its report.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("what").required(true).multiple(true).args(["topics", "all", "schemas"])))]
#[command(
    after_help = "Examples:\n  ottla link failover east --all\n  ottla link failover east --all --apply"
)]
pub(super) struct Args {
    /// The mirrors to fail over. Must match whole names. May be repeated.
    #[arg(long, value_name = "REGEX", value_parser = pattern, conflicts_with = "all")]
    topics: Vec<String>,
    /// Fail over all mirrors and the schema registry.
    #[arg(long)]
    all: bool,
    /// Stop syncing schemas, and let this cluster's registry accept new ones.
    #[arg(long)]
    schemas: bool,
    /// Fail over. Without this flag, the command only reports what would be lost.
    #[arg(long)]
    apply: bool,
    /// The offsets to skip after the source's last known end (default: 2^30 or more). With 0, offsets stay consecutive, and consumers may skip new records.
    #[arg(long, value_name = "OFFSETS", value_parser = value::number(0_i64, 1 << 40))]
    gap: Option<i64>,
    /// Confirm that the source's producers restart before they write here, if their ids collide.
    #[arg(long)]
    restart_producers: bool,
    /// How long --apply waits for all partitions.
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = ottla_cli_common::connect::seconds)]
    wait: Duration,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let (consent, target) = (args.consent.with_apply(args.apply), &args.target);
    let (mut client, schemas) = (
        consent.connect(&target.connect).await?,
        args.all || args.schemas,
    );
    let action = Action::Failover(FailoverOptions {
        topics: selection(args.all, &args.topics),
        schemas,
        gap: args.gap,
        restart_producers: args.restart_producers,
    });
    let mut outcome = target.change(&mut client, action.clone(), true).await?;
    target.refuse_if_blocked("fail over", &outcome, consent.dry_run)?;
    warn(&outcome.warnings);

    let link = if consent.dry_run {
        target.status(&mut client).await?
    } else {
        let effects = outcome.plans.iter().map(|(topic, plans)| {
            let [_, unmirrored, behind, aborted] = row(topic, plans);
            format!("make topic {topic} writable (unmirrored offsets: {unmirrored}; behind: {behind}; aborted transactions: {aborted})")
        });
        consent.review_effects(&mut client, effects).await?;
        outcome = target.change(&mut client, action, false).await?;
        target.refuse_if_blocked("fail over", &outcome, false)?;
        outcome.plans.clear();
        target
            .follow(
                &mut client,
                ("failover", &outcome.topics),
                args.wait,
                |it| is_promoted(it, schemas),
            )
            .await?
    };
    let heading = match (consent.dry_run, outcome.topics.len()) {
        (true, _) => format!(
            "--apply would fail over {}.",
            counted(outcome.plans.len(), "topic")
        ),
        (false, 0) if schemas => "The schema registry accepts new schemas.".to_owned(),
        (false, count) => format!(
            "Failed over {}. Point their consumers at this cluster, and then their producers.",
            counted(count, "topic")
        ),
    };
    let done = outcome
        .topics
        .iter()
        .filter_map(|it| link.mirror(it))
        .filter(|it| !it.failover.is_empty());
    outcome
        .plans
        .extend(done.map(|it| (it.topic.clone(), it.failover.clone())));
    let printed = print(target, &heading, &outcome, consent.dry_run);
    check_complete(&outcome).and(printed)
}

/// Fails if the failover leaves out a topic that it was asked for.
fn check_complete(outcome: &Outcome) -> Result<(), Failure> {
    let left_out = [
        (
            "these topics are still becoming mirrors, so repeat this command once their open transactions have ended",
            &outcome.demoting,
        ),
        (
            "these topics of the source have no mirror, and cannot fail over",
            &outcome.without_mirror,
        ),
    ];
    let problems = left_out.iter().filter(|(_, topics)| !topics.is_empty());
    let problems = problems.map(|(why, topics)| format!("{why}: {}", shown(&topics.join(", "))));
    match Vec::from_iter(problems).join("; ") {
        text if text.is_empty() => Ok(()),
        text => Err(Failure::Rejected(text)),
    }
}

fn row(topic: &str, plans: &[FailoverPlan]) -> [String; 4] {
    let lags: Option<Vec<i64>> = plans.iter().map(|it| it.lag_ms).collect();
    let behind = lags.and_then(|it| it.into_iter().max());
    let unmirrored = plans
        .iter()
        .map(|it| it.lag_offsets)
        .fold(0, i64::saturating_add);
    [
        topic.to_owned(),
        format!("{unmirrored} or more"),
        behind.map_or_else(|| "unknown".to_owned(), format_span),
        plans.iter().flat_map(|it| &it.aborted).count().to_string(),
    ]
}

fn print(target: &Target, heading: &str, outcome: &Outcome, dry_run: bool) -> Result<(), Failure> {
    if target.format == Format::Json {
        let mut value = json!(outcome);
        (value["link"], value["dry_run"]) = (json!(target.link), json!(dry_run));
        return print_json(&value);
    }
    print_text(&format!("{heading}\n"))?;
    if outcome.plans.is_empty() {
        return Ok(());
    }
    print_text(
        "The UNMIRRORED offsets are missing here, as may be what the source accepted in the time under BEHIND.\n\n",
    )?;
    let rows = Vec::from_iter(outcome.plans.iter().map(|(topic, plans)| row(topic, plans)));
    print_table(["TOPIC", "UNMIRRORED", "BEHIND", "ABORTED"], &rows)?;
    for (topic, plans) in &outcome.plans {
        for plan in plans {
            let place = format!("Partition {} of topic {}", plan.partition, shown(topic));
            if plan.is_incomplete {
                print_text(&format!(
                    "{place} had diverged from the source, or missed earlier records, or held records that the source deleted.\n"
                ))?;
            }
            for it in &plan.aborted {
                print_text(&format!(
                    "{place} aborts the transaction of producer {} from offset {}, which other partitions may have committed.\n",
                    it.producer_id, it.first_offset
                ))?;
            }
        }
    }
    Ok(())
}
