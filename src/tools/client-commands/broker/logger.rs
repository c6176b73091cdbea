//! `ottla broker logger ...`.

use std::collections::BTreeMap;

use clap::Subcommand;
use ottla_base::printable::shown;
use ottla_cli_common::connect::{Failure, Format, finish};
use ottla_cli_common::output::{print_json, print_table, print_text};
use ottla_client::Client;
use ottla_notation::value;
use serde_json::json;

use super::requests::{self, Change, Target, brokers_cell, id_list};

/// The logger that applies to every target without a level of its own.
pub const ROOT_LOGGER: &str = "root";

/// The resource type of a broker's loggers in DescribeConfigs and IncrementalAlterConfigs.
const LOGGER_RESOURCE: i8 = 8;

/// Show and change the log levels of running brokers.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit codes: 0 success, 1 rejected, 2 invalid arguments, 3 no broker responded, \
                  4 no such broker."
)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the loggers and their levels.
    #[command(
        aliases = ["ls", "get"],
        after_help = "Examples:\n  ottla broker logger list\n  ottla broker logger list --id 2 \
                      --format json"
    )]
    List {
        /// The output format.
        #[arg(long, value_enum, default_value_t)]
        format: Format,
        #[command(flatten)]
        target: Target,
    },
    /// Set log levels until the broker restarts.
    ///
    /// A logger is `root`, a crate such as `ottla_raft`, or a module such as
    /// `ottla_raft::transport`. The levels are trace, debug, info, warn, error and off.
    #[command(
        after_help = "Examples:\n  ottla broker logger set debug\n  ottla broker logger set \
                      ottla_raft=debug --id 2"
    )]
    Set {
        /// The loggers with their new levels. A level alone applies to the root logger.
        #[arg(required = true, value_name = "LOGGER=LEVEL", value_parser = requests::word)]
        levels: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Restore the levels that `log.level` configures.
    #[command(
        alias = "delete",
        after_help = "Examples:\n  ottla broker logger reset\n  ottla broker logger reset \
                      ottla_raft --id 2"
    )]
    Reset {
        /// The loggers to reset. The default is all of them.
        #[arg(value_name = "LOGGER", value_parser = value::name)]
        loggers: Vec<String>,
        #[command(flatten)]
        target: Target,
    },
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    match &args.command {
        Command::List { format, target } => list(*format, target).await,
        Command::Set { levels, target } => set(levels, target).await,
        Command::Reset { loggers, target } => reset(loggers, target).await,
    }
}

async fn list(format: Format, target: &Target) -> Result<(), Failure> {
    let (mut client, brokers) = target.connect().await?;
    let described = requests::describe(&mut client, LOGGER_RESOURCE, &brokers).await?;
    let mut levels: BTreeMap<(&str, &str), Vec<i32>> = BTreeMap::new();
    for (broker, entries) in &described {
        for entry in entries {
            let key = (&*entry.name, entry.value.as_deref().unwrap_or("-"));
            levels.entry(key).or_default().push(*broker);
        }
    }
    let mut levels: Vec<_> = levels.into_iter().collect();
    levels.sort_by_key(|((name, _), _)| *name != ROOT_LOGGER);

    if format == Format::Json {
        let all = levels
            .iter()
            .map(|((name, level), ids)| json!({"name": name, "level": level, "brokers": ids}));
        return print_json(&json!({ "loggers": all.collect::<Vec<_>>() }));
    }
    let rows = levels.iter().map(|((name, level), ids)| {
        let brokers = brokers_cell(ids, described.len());
        [(*name).to_owned(), (*level).to_owned(), brokers]
    });
    print_table(["LOGGER", "LEVEL", "BROKERS"], &rows.collect::<Vec<_>>())
}

async fn set(words: &[String], target: &Target) -> Result<(), Failure> {
    let levels = match words {
        [level] if !level.contains('=') => vec![(ROOT_LOGGER.to_owned(), level.clone())],
        _ => requests::pairs(words, "LOGGER=LEVEL")?,
    };
    let levels = levels.iter().map(|(name, it)| (name, it.to_uppercase()));
    let (summary, changes): (Vec<String>, Vec<Change>) = levels
        .map(|(name, level)| (format!("{name}={level}"), (name.clone(), Some(level))))
        .unzip();

    let (mut client, brokers) = target.connect().await?;
    let changes = brokers.iter().map(|id| (*id, changes.clone())).collect();
    alter_each(&mut client, changes, &format!("set {}", summary.join(" "))).await
}

async fn reset(loggers: &[String], target: &Target) -> Result<(), Failure> {
    let (mut client, brokers) = target.connect().await?;
    let changes = if loggers.is_empty() {
        let described = requests::describe(&mut client, LOGGER_RESOURCE, &brokers).await?;
        let all = described.into_iter().map(|(id, entries)| {
            let changes = entries.iter().map(|it| (it.name.to_string(), None));
            (id, changes.collect())
        });
        all.collect()
    } else {
        let changes: Vec<Change> = loggers.iter().map(|it| (it.clone(), None)).collect();
        brokers.iter().map(|id| (*id, changes.clone())).collect()
    };
    alter_each(&mut client, changes, "reset the log levels").await
}

/// Applies each broker's changes, and prints `summary` for those that accepted them.
async fn alter_each(
    client: &mut Client,
    changes: BTreeMap<i32, Vec<Change>>,
    summary: &str,
) -> Result<(), Failure> {
    let (mut changed, mut failures) = (Vec::new(), Vec::new());
    for (id, changes) in &changes {
        match requests::alter(client, (LOGGER_RESOURCE, Some(*id)), changes, false).await {
            Ok(()) => changed.push(*id),
            Err(failure) => failures.push(failure),
        }
    }
    // Every broker rejects a misspelled name or level in the same words.
    if changed.is_empty() {
        return failures.into_iter().next().map_or(Ok(()), Err);
    }

    let noun = if changed.len() == 1 {
        "broker"
    } else {
        "brokers"
    };
    print_text(&format!(
        "{} on {noun} {}\n",
        shown(summary),
        id_list(&changed)
    ))?;
    let (failed, of) = (failures.len(), changes.len());
    for failure in failures {
        finish(Err(failure));
    }
    match failed {
        0 => Ok(()),
        _ => Err(Failure::Partial { failed, of }),
    }
}
