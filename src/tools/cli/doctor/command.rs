//! The arguments of `ottla doctor`, and its exit code.

use clap::ValueEnum as _;
use ottla_cli_common::connect;
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::exit::Exit;
use ottla_cli_common::output::{print_json, print_text};

use super::examine::examine;
use super::finding::{Check, Finding, Severity};
use super::output;
use crate::host::{BrokerSelector, NoContact, contact};

/// Diagnose the host, configuration and cluster.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Run this command on the broker's host, as root or as the broker's user, before \
                  the first start or while the broker is running. It suggests a fix for each \
                  finding and changes nothing. Without --brokers it queries the local broker, and \
                  authenticates as admin if the configuration specifies an admin \
                  password.\n\nExamples:\n  sudo ottla doctor\n  ottla doctor --config \
                  broker-1.toml --format json\n  ottla doctor --strict --skip \
                  disk-speed,sync-latency\n\nExit codes: 0 no problems, 1 a problem was found, 2 \
                  invalid arguments or configuration, 3 no broker responded."
)]
pub struct Args {
    #[command(flatten)]
    which: BrokerSelector,
    /// Skip these checks. Only disk-speed and sync-latency write to the disk, and only object-store
    /// writes to the object store.
    #[arg(long, value_name = "CHECK,...", value_delimiter = ',', value_parser = check)]
    skip: Vec<Check>,
    /// Exit with code 1 on warnings as well as problems.
    #[arg(long)]
    strict: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

fn check(text: &str) -> Result<Check, String> {
    let letters = |text: &str| {
        text.replace(|c: char| !c.is_ascii_alphanumeric(), "")
            .to_ascii_lowercase()
    };
    let all = Check::value_variants();
    let found = all
        .iter()
        .copied()
        .find(|check| letters(&check.name()) == letters(text));
    found.ok_or_else(|| {
        format!(
            "expected one of {}",
            all.iter()
                .map(|it| it.name())
                .collect::<Vec<_>>()
                .join(", ")
        )
    })
}

/// Runs `ottla doctor`.
pub fn run(args: &Args) -> Exit {
    let mut verdict = Exit::Done;
    let ended = connect::run(async {
        let broker = args.which.find()?;
        let mut client = Box::pin(contact(&broker, &args.connect)).await?;
        let findings = Box::pin(examine(
            &broker,
            &mut client,
            &args.skip,
            args.connect.timeout,
        ))
        .await;
        let is_unreachable =
            matches!(&client, Err(NoContact::Failed(Failure::Client(it))) if it.is_unreachable());
        verdict = exit(&findings, is_unreachable, args.strict);
        match args.format {
            Format::Table => print_text(&output::text(&broker, &findings)),
            Format::Json => print_json(&output::json(&broker, &findings)),
        }
    });
    if ended == Exit::Done { verdict } else { ended }
}

fn exit(findings: &[Finding], is_unreachable: bool, is_strict: bool) -> Exit {
    let failing = if is_strict {
        Severity::Warning
    } else {
        Severity::Problem
    };
    let failed: Vec<Check> = findings
        .iter()
        .filter(|it| it.severity >= failing)
        .map(|it| it.check)
        .collect();
    match failed[..] {
        [] => Exit::Done,
        [Check::Config, ..] => Exit::Usage,
        _ if is_unreachable && failed.contains(&Check::BrokerAnswers) => Exit::Unreachable,
        _ => Exit::Failed,
    }
}
