//! `ottla migrate check`.

mod access;
mod brokers;
mod findings;
mod format;
mod groups;
mod listeners;
mod output;
mod schemas;
mod size;
mod topics;

use std::time::Duration;

use findings::{Check, Findings};
use ottla_admin_client::http_registry;
use ottla_cli_common::connect::{self, Failure, Format};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::login::Login;
use ottla_cli_common::output::{print_json, print_text};
use ottla_cli_common::registry_login::RegistryLogin;
use ottla_notation::quantity;
use reqwest::Url;

use super::inventory::Inventory;
use super::source::{self, SourceFlags};

/// Report what would differ or is unsupported if a Kafka cluster moved to Ottla.
///
/// Reads a running Apache Kafka cluster and changes nothing. It needs no Ottla broker, and compares
/// with Ottla's default configuration. Each finding is a blocker, a difference or a note, and says
/// what to do. Whatever could not be read is reported as unchecked.
///
/// The TLS and authentication flags apply to the source. A complete check needs Describe and
/// DescribeConfigs on the cluster and on all topics and groups, Read on all topics, and Describe on all
/// transactional ids.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla migrate check --source kafka-1:9092\n  ottla migrate check \
                  --source-profile kafka.properties --source-registry http://registry:8081\n  \
                  ottla migrate check --source kafka-1 --accept plugins --format \
                  json\n\nExit codes: 0 no blockers, 1 blockers or rejected credentials, 2 invalid \
                  arguments, 3 no broker responded, 5 no blockers but something is unchecked."
)]
#[command(mut_arg("source_profile", |it| it.conflicts_with("Login")))]
pub struct Args {
    #[command(flatten)]
    source: SourceFlags,
    /// Also check the schemas of the registry at this URL, which must have Confluent's API.
    #[arg(long = "source-registry", value_name = "URL", value_parser = http_registry::url)]
    registry_url: Option<Url>,
    /// Checks whose findings you have dealt with. They are still reported, but do not affect the
    /// exit code.
    #[arg(
        long,
        value_name = "CHECK,...",
        value_parser = ottla_cli_common::arguments::keyword::<Check>(),
        value_delimiter = ',',
        hide_possible_values = true
    )]
    accept: Vec<Check>,
    /// How much the network and the disks can copy per second, for the estimate of the time.
    #[arg(long, value_name = "SIZE", default_value = "100MiB", value_parser = quantity::size(10_000_u64, 1 << 40))]
    rate: u64,
    /// The output format. JSON lists every affected name.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    /// Seconds to wait for a broker's response.
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = connect::seconds)]
    timeout: Duration,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    registry_login: RegistryLogin,
}

pub(super) fn run(args: &Args) -> Exit {
    let mut verdict = Exit::Done;
    match connect::run(Box::pin(check(args, &mut verdict))) {
        Exit::Done => verdict,
        failed => failed,
    }
}

async fn check(args: &Args, verdict: &mut Exit) -> Result<(), Failure> {
    let registry = args.registry_url.as_ref();
    let registry = registry.map(|url| args.registry_login.open(url, args.timeout));
    let mut registry = registry.transpose()?;
    let mut client = args.source.client(args.login.clone(), args.timeout).await?;
    let inventory = source::read(&mut client).await?;

    let mut findings = evaluate(&inventory);
    size::check(&inventory, args.rate, &mut findings);
    Box::pin(format::check_records(&mut client, &mut findings)).await?;
    match &mut registry {
        Some(registry) => schemas::check(registry, &mut findings).await,
        None => schemas::check_topic(&inventory, &mut findings),
    }
    findings.accept(&args.accept);

    *verdict = findings.exit();
    match args.format {
        Format::Table => print_text(&output::text(&inventory, &findings)),
        Format::Json => {
            let (mut report, copy) = (
                output::json(&inventory, &findings),
                size::estimate(&inventory, args.rate),
            );
            report["disk_bytes"] = copy.as_ref().map(|it| it.disk_bytes).into();
            report["copy_seconds"] = copy.map(|it| it.seconds).into();
            print_json(&report)
        }
    }
}

fn evaluate(inventory: &Inventory) -> Findings {
    let mut findings = Findings::default();
    topics::check(inventory, &mut findings);
    format::check_configs(inventory, &mut findings);
    for broker in &inventory.brokers {
        brokers::check(broker, &mut findings);
        listeners::check(broker, &mut findings);
    }
    groups::check(inventory, &mut findings);
    access::check(inventory, &mut findings);

    for (unread, names) in &inventory.unread {
        let (part, permission) = unread.part.name_and_permission();
        let fix = match unread.is_denied {
            true => format!("Run the check as a user that has {permission}."),
            false => "Run the check again, or inspect these with Kafka's tools.".to_owned(),
        };
        let message = format!(
            "Could not read all {part}: {}.",
            unread.reason.trim_end_matches('.')
        );
        findings
            .unchecked(Check::Unread, message, fix)
            .extend(names.iter().cloned());
    }
    findings
}

#[cfg(test)]
mod tests;
