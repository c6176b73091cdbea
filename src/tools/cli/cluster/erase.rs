//! `ottla cluster erase`.

use clap::ArgGroup;
use ottla_admin_client::backups::{BackupCatalog, describe_topics};
use ottla_admin_client::storage_operation::{ALL_SCOPES, OperationReport, StorageOperation};
use ottla_cli_common::connect::{Connect, Failure, Format};
use ottla_cli_common::consent::Consent;
use ottla_cli_common::output::print_json;
use ottla_client::Client;
use ottla_notation::value;
use ottla_protocol::error_code::ErrorCode;
use serde_json::json;

use super::operation_output::{check_problems, print_progress, print_results};

/// Permanently erase deleted data or unknown objects from the object store.
///
/// On a terminal, the command counts the objects and asks for confirmation. Otherwise it requires
/// --yes or --dry-run.
#[derive(Debug, clap::Args)]
#[command(
    group = ArgGroup::new("objects").required(true),
    after_help = "Examples:\n  ottla cluster erase --unknown --dry-run\n  ottla cluster erase \
                  --deleted --topic orders --yes\n\nExit codes: 0 success, 1 rejected, not \
                  confirmed or incomplete, 2 invalid arguments, 3 no broker responded, 4 the \
                  topic does not exist."
)]
pub struct Args {
    /// Erase what storage.keep_deleted keeps: deleted topics and records, and earlier restore
    /// points.
    #[arg(long, group = "objects")]
    deleted: bool,
    /// Erase the objects that this cluster has no record of. They may be the only copy of records
    /// that another cluster wrote.
    #[arg(long, group = "objects")]
    unknown: bool,
    /// Erase only this topic's objects. With --deleted, it may be a deleted topic.
    #[arg(long, value_name = "TOPIC", value_parser = value::topic)]
    topic: Option<String>,
    #[command(flatten)]
    consent: Consent,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    let needs_confirmation = !args.consent.yes && !args.consent.dry_run;
    if needs_confirmation && !args.consent.is_interactive() {
        let why = "erasing cannot be undone: pass --dry-run to see the objects, or --yes to erase \
                   them";
        return Err(Failure::Usage(why.to_owned()));
    }

    let mut client = args.consent.connect(&args.connect).await?;
    if let (true, Some(topic)) = (args.deleted, &args.topic) {
        check_live_or_deleted(&mut client, topic).await?;
    }
    let mut objects = "the objects".to_owned();
    if needs_confirmation {
        let preview = erase(&mut client, args, true).await?;
        preview.problems().iter().for_each(|it| print_progress(it));
        objects = counted_objects(&preview);
    }
    let kind = match args.unknown {
        true => "of unknown origin, which may be the only copy of another cluster's records",
        false => "from which deleted topics, records and restore points can be restored",
    };
    let scope = args
        .topic
        .as_ref()
        .map(|it| format!(" (only of topic {it})"));
    let effect = format!(
        "permanently erase {objects} {kind}{}",
        scope.unwrap_or_default()
    );
    args.consent.review_effects(&mut client, [effect]).await?;

    let report = erase(&mut client, args, args.consent.dry_run).await?;
    let printed = if args.format == Format::Json {
        let mut json = report.json();
        json["objects"] = json!(report.objects());
        json["dry_run"] = json!(args.consent.dry_run);
        print_json(&json)
    } else {
        let verb = if args.consent.dry_run {
            "Would erase"
        } else {
            "Erased"
        };
        print_results(&report, &format!("{verb} {}.\n", counted_objects(&report)))
    };
    check_problems("there may be more objects to erase", &report.problems()).and(printed)
}

async fn erase(
    client: &mut Client,
    args: &Args,
    is_dry_run: bool,
) -> Result<OperationReport, Failure> {
    let operation = match args.unknown {
        true => StorageOperation::EraseUnknown { is_dry_run },
        false => StorageOperation::EraseDeleted { is_dry_run },
    };
    let topic = args.topic.as_deref();
    Ok(operation
        .run(client, topic, ALL_SCOPES, print_progress)
        .await?)
}

/// A misspelled name must not look like a successful erasure.
async fn check_live_or_deleted(client: &mut Client, topic: &str) -> Result<(), Failure> {
    let Err(error) = describe_topics(client, Some(topic)).await else {
        return Ok(());
    };
    if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
        let catalog = BackupCatalog::fetch(client).await?;
        if catalog.deleted.iter().any(|it| it.name == topic) {
            return Ok(());
        }
    }
    Err(error.into())
}

fn counted_objects(report: &OperationReport) -> String {
    match report.objects() {
        1 => "1 object".to_owned(),
        count => format!("{count} objects"),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn exactly_one_kind_of_object_is_required() {
        let is_unknown = |line: &str| {
            let parsed = Line::try_parse_from(line.split(' '));
            parsed.ok().map(|it| it.args.unknown)
        };
        assert_eq!(is_unknown("erase --yes"), None);
        assert_eq!(is_unknown("erase --deleted --unknown"), None);
        assert_eq!(is_unknown("erase --deleted"), Some(false));
        assert_eq!(is_unknown("erase --unknown"), Some(true));
    }
}
