//! `ottla support bundle`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use ottla_base::ids::Timestamp;
use ottla_cli_common::connect::{Connect, Failure};
use ottla_cli_common::output::print_text;
use ottla_client::Client;
use ottla_notation::units::now_ms;
use ottla_notation::value;
use ottla_security::audit::rfc_3339;

use super::archive::Archive;
use super::configuration::{Configuration, describe_location};
use super::redact::Redactor;
use super::{listing, logs, scrape, states, system};
use crate::doctor;
use crate::doctor::{Check, examine};
use crate::host::{BrokerSelector, LocalBroker, NoContact, contact};

const NOTICE: &str = "The bundle contains no records, and no password, token or private key that \
                      Ottla can detect.\nIt does contain the names of hosts, topics, groups and \
                      users: review it before you send it.\n";

/// Collect a broker's logs, metrics, state and configuration into one archive.
///
/// The archive contains no secrets and no records.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Run this command on the broker's host, as root or as the broker's user. The \
                  broker may be down: anything that cannot be collected is listed. Without \
                  --brokers it queries the local broker, like `ottla doctor`.\n\nExamples:\n  \
                  sudo ottla support bundle\n  ottla support bundle --config broker-1.toml --log \
                  broker-1.log --output trouble.tar.gz\n\nExit codes: 0 written, even if parts \
                  are missing; 1 the bundle could not be written; 2 invalid arguments."
)]
pub struct Args {
    #[command(flatten)]
    which: BrokerSelector,
    /// The file to create (default: ottla-support-TIME.tar.gz). An existing file is never
    /// overwritten.
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// A broker log file to include; may be repeated.
    #[arg(long, value_name = "FILE")]
    log: Vec<PathBuf>,
    /// The systemd unit whose journal to include.
    #[arg(long, value_name = "NAME", default_value = "ottla", value_parser = value::name)]
    unit: String,
    /// The number of MiB to include from the end of each log.
    #[arg(long, value_name = "MIB", default_value_t = 16, value_parser = value::number(1, 512_usize))]
    log_mebibytes: usize,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let time = rfc_3339(Timestamp(now_ms())).replace(['-', ':'], "");
    let name = format!(
        "ottla-support-{}Z",
        time.split('.').next().unwrap_or_default()
    );
    let output = args
        .output
        .clone()
        .unwrap_or_else(|| format!("{name}.tar.gz").into());
    check_paths(&output, &args.log).map_err(Failure::Usage)?;

    let broker = args.which.find()?;
    let mut client = Box::pin(contact(&broker, &args.connect)).await?;
    let configuration = Configuration::of(&broker);
    let mut secrets = configuration.secrets(&broker);
    secrets.extend(args.connect.login.secrets());
    let mut archive = Archive::new(Redactor::new(secrets));

    // Scrape the metrics first, so that they do not include this command's other requests.
    let metrics = Box::pin(scrape::metrics(&broker, args.connect.timeout)).await;
    Box::pin(add_findings(
        &mut archive,
        &broker,
        &mut client,
        &args.connect,
    ))
    .await;
    archive.text(
        "config.txt",
        "the configured keys",
        Ok(configuration.text()),
    );
    configuration
        .unreadable
        .iter()
        .for_each(|why| archive.record_missing("part of config.txt", why));
    add_logs(&mut archive, args);
    archive.text("metrics.txt", "the broker's metrics", metrics);
    match &mut client {
        Ok(client) => Box::pin(add_states(&mut archive, client)).await,
        Err(why) => archive.record_missing("the cluster state", &why.to_string()),
    }
    archive.text(
        "system.txt",
        "the host and the broker's process",
        Ok(system::facts(&broker)),
    );
    let data_dir = broker
        .data_dir
        .as_deref()
        .ok_or("the configuration is invalid: pass --data-dir".to_owned());
    archive.text(
        "data-dir.txt",
        "names and sizes of the broker's files",
        data_dir.and_then(listing::listing),
    );

    let written = write(&archive, &name, &output);
    written.map_err(|error| Failure::Data {
        what: output.display().to_string(),
        problem: error.to_string(),
    })?;
    print_text(&format!(
        "{}\nWritten to {}\n{NOTICE}",
        archive.contents(),
        output.display()
    ))
}

/// Validates the output and log paths before any data is collected.
fn check_paths(output: &Path, logs: &[PathBuf]) -> Result<(), String> {
    if fs::symlink_metadata(output).is_ok() {
        return Err(format!(
            "{} already exists: specify a new file with --output",
            output.display()
        ));
    }
    if let Some(parent) = output
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty() && !parent.is_dir())
    {
        return Err(format!(
            "--output: there is no directory {}",
            parent.display()
        ));
    }
    let missing = logs.iter().find(|log| !log.is_file());
    missing.map_or(Ok(()), |log| {
        Err(format!("--log: there is no file {}", log.display()))
    })
}

async fn add_findings(
    archive: &mut Archive,
    broker: &LocalBroker,
    client: &mut Result<Client, NoContact>,
    connect: &Connect,
) {
    let mut findings = Box::pin(examine(broker, client, &[], connect.timeout)).await;
    // A configuration error quotes the invalid value, which may be a secret, so report only its
    // location.
    let problems = broker
        .config
        .as_ref()
        .err()
        .into_iter()
        .flat_map(|problems| &problems.0);
    for (finding, problem) in findings
        .iter_mut()
        .filter(|finding| finding.check == Check::Config)
        .zip(problems)
    {
        finding.message = describe_location(problem);
    }
    archive.text(
        "doctor.txt",
        "the findings of `ottla doctor`",
        Ok(doctor::text(broker, &findings)),
    );
    archive.json(
        "doctor.json",
        "the findings as JSON",
        Ok(doctor::json(broker, &findings)),
    );
}

fn add_logs(archive: &mut Archive, args: &Args) {
    let bytes_max = args.log_mebibytes << 20;
    let journal = logs::journal(&args.unit, bytes_max, args.connect.timeout);
    archive.log(
        "journal.log",
        &format!("the journal of the service {}", args.unit),
        journal,
    );
    for (number, path) in (1..).zip(&args.log) {
        archive.log(
            &format!("file-{number}.log"),
            &path.display().to_string(),
            logs::file(path, bytes_max),
        );
    }
}

async fn add_states(archive: &mut Archive, client: &mut Client) {
    let cluster = states::cluster(client)
        .await
        .map_err(|error| error.to_string());
    archive.json("cluster.json", "the cluster's health", cluster);
    archive.json(
        "brokers.json",
        "versions, rates, slow requests and disks",
        Ok(states::reports(client).await),
    );
    let topics = states::topics(client)
        .await
        .map_err(|error| error.to_string());
    archive.json(
        "topics.json",
        "topics with their replicas and configs",
        topics,
    );
    archive.json(
        "groups.json",
        "groups with their members and lag",
        Ok(states::groups(client).await),
    );
    archive.json(
        "transactions.json",
        "transactions, including hanging ones",
        Ok(states::transactions(client).await),
    );
}

fn write(archive: &Archive, directory: &str, output: &Path) -> io::Result<()> {
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(output)?;
    // Remove the partial file on failure, and report the write error rather than any removal error.
    archive
        .write(directory, &file)
        .inspect_err(|_| drop(fs::remove_file(output)))
}
