//! `ottla schema import`: its arguments, its three kinds of source, and its report.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use ottla_admin_client::AdminError;
use ottla_admin_client::http_registry;
use ottla_admin_client::impact::counted;
use ottla_admin_client::schema_import::apply::{self, Changes};
use ottla_admin_client::schema_import::catalog::{Catalog, Problem, context_scope, describe_scope};
use ottla_admin_client::schema_import::download;
use ottla_admin_client::schema_import::plan::Plan;
use ottla_cli_common::connect::{self, Brokers, Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::login::Login;
use ottla_cli_common::notice;
use ottla_cli_common::output::{print_json, print_table};
use ottla_cli_common::registry_login::RegistryLogin;
use ottla_notation::value;
use ottla_notation::value::shown;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::record::Record;
use reqwest::Url;
use serde_json::json;

use super::common;
use super::records::Replay;
use crate::progress::Progress;
use crate::record_json;
use crate::stop::StopSignals;
use crate::topic::archive::decompressed;
use crate::topic::scan::{self, Scan};

/// The maximum length of a line. A schema of the maximum size fits, even if it is escaped twice.
const LINE_BYTES_MAX: u64 = 32 << 20;

/// Import schemas with their ids from another registry, a `_schemas` topic or an export.
///
/// Keeps every id, version, GUID, soft deletion, context, config and mode, and each schema's exact
/// text. New schemas get ids above all that the source has used. The source is not changed.
///
/// During the import, the affected contexts are in IMPORT mode and reject new schemas. The import
/// can be repeated, to continue after an interruption or to copy what was added since. It changes
/// nothing if the target has conflicting content, unless you pass --force.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla schema import --from-registry http://registry:8081\n  ottla \
                  schema import --from-registry https://registry:8081 --registry-user ann \
                  --registry-password-file ann.password\n  ottla schema import --from-topic \
                  _schemas --source-brokers kafka-1\n  ottla schema import schemas.jsonl \
                  --dry-run\n\nExit codes: 0 everything is imported, 1 there are conflicts or \
                  something could not be imported, 2 invalid arguments, 3 a broker or the source \
                  is unavailable, 4 no such topic."
)]
#[command(group(clap::ArgGroup::new("source").required(true).args(["file", "registry_url", "from_topic"])))]
pub struct Args {
    /// A file from `ottla schema export`, or - for standard input.
    file: Option<PathBuf>,
    /// Import from the running registry at this URL, which must have Confluent's API.
    #[arg(long = "from-registry", value_name = "URL", value_parser = http_registry::url)]
    registry_url: Option<Url>,
    /// Import from the topic of Confluent's registry, Karapace or Redpanda, usually `_schemas`.
    #[arg(long, value_name = "TOPIC", value_parser = value::topic)]
    from_topic: Option<String>,
    /// With --from-topic: the brokers of the cluster that has the topic (default: this cluster).
    #[arg(long, value_name = "HOST:PORT,...", value_parser = connect::brokers, conflicts_with_all = ["file", "registry_url"])]
    source_brokers: Vec<Brokers>,
    /// With --from-topic: a client properties file for that cluster. The TLS and authentication
    /// flags apply only to the target.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["file", "registry_url"])]
    source_profile: Option<PathBuf>,
    /// Import in spite of conflicts. The source's configs and modes replace the target's, and a
    /// read-only target is written to. Conflicting versions are reported and never overwritten.
    #[arg(long)]
    force: bool,
    /// Report what would be imported and what conflicts, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
    #[command(flatten)]
    registry_login: RegistryLogin,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let consent = Consent::given(args.dry_run);
    let mut registry = common::open_for_change(&args.connect, consent).await?;
    let (source, mut problems) = match (&args.file, &args.registry_url, &args.from_topic) {
        (Some(path), ..) => read_file(path)?,
        (_, Some(url), _) => (read_registry(args, url).await?, Vec::new()),
        (.., topic) => Box::pin(read_topic(args, topic.as_deref().unwrap_or_default())).await?,
    };
    if source.versions.is_empty() {
        notice!("ottla: the source has no schemas");
    }
    let target = download::catalog(&mut registry).await?;
    let plan = Plan::new(&source, &target);

    problems.extend_from_slice(&plan.skipped);
    let conflicts = plan.skipped.len() + plan.overridden.len();
    let is_refused = conflicts > 0 && !args.force;
    if !is_refused {
        let overridden = plan.overridden.iter();
        let mut effects: Vec<_> = overridden
            .map(|it| format!("override {}: {}", it.what, it.reason))
            .collect();
        if !plan.deletions.is_empty() {
            let versions = counted(plan.deletions.len(), "version");
            effects.push(format!("soft-delete {versions}, as in the source"));
        }
        consent.review_effects(&mut registry.inner, effects).await?;
    }
    let changes = if is_refused {
        problems.extend_from_slice(&plan.overridden);
        Ok(Changes::default())
    } else if args.dry_run {
        Ok(Changes::planned(&plan, &target))
    } else {
        let steps = plan.additions.len() + plan.deletions.len() + plan.configs.len();
        let mut terminal = Terminal {
            stop: StopSignals::new()?,
            progress: Progress::count("importing", steps as u64),
        };
        let changes = apply::run(
            &mut registry,
            &plan,
            (&source, &target),
            &mut problems,
            &mut terminal,
        )
        .await;
        terminal.progress.erase();
        changes
    };
    for Problem { what, reason } in &problems {
        notice!("ottla: cannot import {}: {}", shown(what), shown(reason));
    }

    let is_applied = !is_refused && !args.dry_run;
    let reported = report(
        args.format,
        is_applied,
        &changes?,
        plan.unchanged,
        &problems,
    );
    if is_applied {
        note_modes(&plan);
    }
    if is_refused {
        return Err(Failure::Rejected(format!(
            "nothing was imported, because of conflicts with the target ({conflicts}): resolve them, or pass --force to import the rest"
        )));
    }
    match problems.len() {
        0 => reported,
        count => Err(Failure::Rejected(format!(
            "not everything could be imported (problems: {count})"
        ))),
    }
}

struct Terminal {
    stop: StopSignals,
    progress: Progress,
}

impl apply::Observer for Terminal {
    fn next_step(&mut self) -> Result<(), AdminError> {
        self.progress.advance(1);
        if self.stop.is_requested() {
            Err(AdminError::Stopped)
        } else {
            Ok(())
        }
    }

    fn warn(&mut self, message: &str) {
        self.progress.erase();
        notice!("ottla: {message}");
    }
}

fn report(
    format: Format,
    is_applied: bool,
    changes: &Changes,
    unchanged: usize,
    problems: &[Problem],
) -> Result<(), Failure> {
    let Changes {
        imported,
        soft_deleted,
        configs,
        modes,
    } = *changes;
    if format == Format::Json {
        return print_json(
            &json!({"applied": is_applied, "imported": imported, "unchanged": unchanged,
                                  "soft_deleted": soft_deleted, "configs": configs, "modes": modes, "problems": problems}),
        );
    }
    let row = [
        imported,
        unchanged,
        soft_deleted,
        configs,
        modes,
        problems.len(),
    ]
    .map(|it| it.to_string());
    print_table(
        [
            "IMPORTED",
            "UNCHANGED",
            "SOFT-DELETED",
            "CONFIGS",
            "MODES",
            "PROBLEMS",
        ],
        &[row],
    )
}

/// Sources are often made read-only for a migration, which is easily forgotten in the copy.
fn note_modes(plan: &Plan<'_>) {
    for (scope, mode) in plan
        .final_modes
        .iter()
        .filter(|it| *it.0 == context_scope(it.0))
    {
        if let Some(mode) = mode.filter(|it| *it != "READWRITE") {
            let command =
                format!("ottla schema config {scope} --mode READWRITE").replace("  ", " ");
            let note = format!(
                "{} is in {mode} mode; to accept new schemas, run `{command}`",
                describe_scope(scope)
            );
            notice!("ottla: {}", shown(&note));
        }
    }
}

async fn read_registry(args: &Args, url: &Url) -> Result<Catalog, Failure> {
    let mut source = args.registry_login.open(url, args.connect.timeout)?;
    download::catalog(&mut source)
        .await
        .map_err(|error| match Failure::from(error) {
            Failure::NotFound(_) => Failure::Usage(
                "--from-registry: no schema registry responds at this URL".to_owned(),
            ),
            Failure::Rejected(why) => Failure::Rejected(format!("cannot read the source: {why}")),
            other => other,
        })
}

fn read_file(path: &Path) -> Result<(Catalog, Vec<Problem>), Failure> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin {
        "standard input".to_owned()
    } else {
        path.display().to_string()
    };
    let read = || -> io::Result<Replay> {
        let input: Box<dyn Read> = if is_stdin {
            Box::new(io::stdin())
        } else {
            Box::new(File::open(path)?)
        };
        let (mut input, mut replay) = (BufReader::new(decompressed(input)?), Replay::default());
        for number in 1_u64.. {
            let mut line = Vec::new();
            if (&mut input)
                .take(LINE_BYTES_MAX)
                .read_until(b'\n', &mut line)?
                == 0
            {
                break;
            }
            let line = line
                .strip_prefix("\u{feff}".as_bytes())
                .unwrap_or(&line)
                .trim_ascii();
            if line.is_empty() {
                continue;
            }
            let record = record_json::parse(line).map_err(|why| {
                io::Error::other(format!(
                    "line {number}: {why}; expected the output of `ottla schema export`"
                ))
            })?;
            replay.apply(
                record.key.as_deref(),
                record.value.as_deref(),
                record.offset,
                || format!("line {number}"),
            );
        }
        Ok(replay)
    };
    let found = read()
        .map_err(|error| error.to_string())
        .and_then(Replay::finish);
    found.map_err(|problem| Failure::Data {
        what: name,
        problem,
    })
}

async fn read_topic(args: &Args, name: &str) -> Result<(Catalog, Vec<Problem>), Failure> {
    let source = match args.source_brokers.is_empty() && args.source_profile.is_none() {
        true => args.connect.clone(),
        false => Connect {
            brokers: args.source_brokers.clone(),
            timeout: args.connect.timeout,
            login: Login::for_other_cluster(args.source_profile.clone()),
        },
    };
    let mut client = source.client().await?;
    let unusable = |problem| Failure::Data {
        what: format!("topic {name}"),
        problem,
    };
    let ranges = scan::ranges(&mut client, name, true).await?;
    if ranges.values().filter(|it| !it.is_empty()).count() > 1 {
        return Err(unusable(
            "a registry's topic has one partition, but this one has records in several".to_owned(),
        ));
    }

    let (topic, mut replay) = (client.topic(name, false).await?, Replay::default());
    let progress = Progress::count("reading", scan::offsets(&ranges));
    let mut take = |_, _: &BatchHeader, record: Record| {
        let place = || format!("the record at offset {}", record.offset);
        replay.apply(
            record.key.as_deref(),
            record.value.as_deref(),
            Some(record.offset),
            place,
        );
        Ok(())
    };
    Scan::new(topic, &progress)
        .read(&mut client, ranges, &mut take)
        .await?;
    progress.erase();
    replay.finish().map_err(unusable)
}
