//! `ottla apply`: makes a cluster's topics, users, ACLs, quotas, tenants and views match a file (decision 47).

mod access;
mod file;
mod json;
mod tenants;
mod topics;

use std::path::PathBuf;

use ottla_admin_client::quotas;
use ottla_cli_common::connect::{self, Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::exit::Exit;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_text};
use ottla_client::Client;
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::ListPartitionReassignmentsRequest;

use self::file::{Definitions, Kind};
use crate::plan::{self, Plan};

/// Make the topics, users, ACLs, quotas, tenants and views match a file.
///
/// Prints a plan, and then makes its changes. Nothing is changed if a step is refused. Nothing is
/// deleted without --prune, and no topic keeps fewer records than before without --allow-loss.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla apply -f cluster.toml --dry-run\n  ottla apply -f cluster.toml \
                  --prune acls,quotas\n\nExit codes: 0 the cluster matches the file, 1 a step was \
                  refused or failed, 2 the file is invalid, 3 no broker responded, 6 a dry run found \
                  differences."
)]
pub struct Args {
    /// The definitions, as TOML or JSON.
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
    /// Delete what the file does not list, of these kinds. `configs` are the overrides of its topics.
    #[arg(long, value_name = "KIND,...", value_delimiter = ',', value_parser = ottla_cli_common::arguments::keyword::<Kind>())]
    prune: Vec<Kind>,
    /// Allow config changes that delete records of these topics, such as a shorter retention.
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',', value_parser = value::topic)]
    allow_loss: Vec<String>,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    connect: Connect,
}

/// Runs `ottla apply`.
#[must_use]
pub fn run(args: &Args) -> Exit {
    let mut has_drift = false;
    match connect::run(async { apply(args).await.map(|it| has_drift = it) }) {
        Exit::Done if has_drift => Exit::Drift,
        exit => exit,
    }
}

/// Fails unless the broker's metadata is current. A broker catches up before it answers this request.
async fn check_current(client: &mut Client) -> Result<(), Failure> {
    let request = ListPartitionReassignmentsRequest {
        topics: Some(Vec::new()),
        ..Default::default()
    };
    match client.call_controller(&request).await?.error_code {
        ErrorCode::NOT_CONTROLLER | ErrorCode::REQUEST_TIMED_OUT => Err(Failure::Unavailable(
            "the broker cannot reach the controller, so its metadata may be outdated".to_owned(),
        )),
        _ => Ok(()),
    }
}

async fn make_plan(client: &mut Client, file: &Definitions, args: &Args) -> Result<Plan, Failure> {
    Box::pin(check_current(client)).await?;
    let mut plan = Plan::default();
    let prunes = |kind| args.prune.contains(&kind);
    if let Some(wanted) = &file.topics {
        let options = topics::Options {
            prunes: prunes(Kind::Topics),
            prunes_configs: prunes(Kind::Configs),
            allow_loss: &args.allow_loss,
        };
        Box::pin(topics::plan(client, wanted, &options, &mut plan)).await?;
    }
    if let Some(wanted) = &file.users {
        Box::pin(access::plan_users(
            client,
            wanted,
            prunes(Kind::Users),
            &mut plan,
        ))
        .await?;
    }
    if let Some(wanted) = &file.acls {
        access::plan_acls(client, wanted, prunes(Kind::Acls), &mut plan).await?;
    }
    if let Some(wanted) = &file.quotas {
        let present = plan::quotas::from_entries(&quotas::describe(client, &[]).await?);
        plan::quotas::plan(&present, wanted, prunes(Kind::Quotas), &mut plan);
    }
    if let Some(wanted) = &file.tenants {
        Box::pin(tenants::plan_tenants(
            client,
            wanted,
            prunes(Kind::Tenants),
            &mut plan,
        ))
        .await?;
    }
    if let Some(wanted) = &file.views {
        Box::pin(tenants::plan_views(
            client,
            wanted,
            prunes(Kind::Views),
            &mut plan,
        ))
        .await?;
    }
    Box::pin(plan.validate(client)).await?;
    Ok(plan)
}

/// Returns whether differences remain.
async fn apply(args: &Args) -> Result<bool, Failure> {
    let file = Definitions::read(&args.file).map_err(Failure::Usage)?;
    // An empty or truncated file must not delete everything.
    if let Some(kind) = args.prune.iter().find(|it| !file.has(**it)) {
        let kind = kind.section();
        return Err(Failure::Usage(format!(
            "--prune needs `{kind}` in the file; to delete them all, add an empty one"
        )));
    }
    let mut client = args.consent.connect(&args.connect).await?;
    let plan = Box::pin(make_plan(&mut client, &file, args)).await?;
    match args.format {
        Format::Json => print_json(&plan.json(args.consent.dry_run))?,
        Format::Table => print_text(&plan.text())?,
    }
    if plan.has_refusals() {
        let why = "nothing was changed, because the steps marked with ! are refused";
        return Err(Failure::Rejected(why.to_owned()));
    }
    if args.consent.dry_run {
        for loss in plan.losses.iter().filter(|_| args.format == Format::Table) {
            notice!("ottla: this would {}", value::shown(loss));
        }
        return Ok(plan.has_drift());
    }
    (args
        .consent
        .review_effects(&mut client, plan.losses.clone()))
    .await?;
    // The question may have been open for long.
    if args.consent.is_interactive() {
        let again = Box::pin(make_plan(&mut client, &file, args)).await?;
        if again.text() != plan.text() {
            let why =
                "nothing was changed, because the cluster no longer matches the plan: run it again";
            return Err(Failure::Rejected(why.to_owned()));
        }
    }
    Box::pin(plan.carry_out(&mut client)).await?;
    if plan.has_drift() {
        notice!("ottla: applied the plan");
    }
    Ok(false)
}
